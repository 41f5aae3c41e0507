"""Sets socket options so that the kernel closes a connection when the machine at the other end is gone."""

import contextlib
import socket
import struct
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

SHARED_SOCKET = "shared_socket"
"""The `get_extra_info` key for the socket that a request over HTTP/2 shares with other requests."""

_TCP_RXT_CONNDROPTIME = 0x80
"""The macOS counterpart of the option `TCP_USER_TIMEOUT`. Its value is in seconds."""
_TCP_INFO = struct.Struct("2xB53xI")
"""Unpacks `tcpi_retransmits` and `tcpi_last_ack_recv` (in milliseconds) from Linux's `tcp_info`."""

Unanswered = Callable[[], float]
"""Returns the seconds since a peer's last acknowledgement while data is being retransmitted, and 0 otherwise."""


def expect_acknowledgements(
    get_extra_info: Callable[[str], Any], timeout_s: float
) -> Unanswered | None:
    """Makes the kernel close a connection if sent data is not acknowledged within `timeout_s` (RFC 5482).

    Returns a function that detects a silent peer before the timeout, or None if the system does not support that.
    """
    found = get_extra_info("socket") or get_extra_info(SHARED_SOCKET)
    if found is None:
        return None
    if (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
        value = round(1000 * timeout_s)
    else:
        option, value = _TCP_RXT_CONNDROPTIME, max(int(timeout_s), 1)
    # The connection may just have been closed.
    with contextlib.suppress(OSError):
        found.setsockopt(socket.IPPROTO_TCP, option, value)
    return partial(_unanswered_s, found) if sys.platform == "linux" else None


def _unanswered_s(found: socket.socket) -> float:
    try:
        info = found.getsockopt(socket.IPPROTO_TCP, getattr(socket, "TCP_INFO", 0), _TCP_INFO.size)
        retransmissions, silent_ms = _TCP_INFO.unpack(info)
    except OSError, ValueError, struct.error:
        return 0.0  # The connection has just been closed, or does not use TCP.
    return float(silent_ms) / 1000 if retransmissions else 0.0
