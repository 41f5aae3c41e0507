"""Sets socket options so that the kernel closes a connection when the machine at the other end is gone."""

from __future__ import annotations

import contextlib
import socket
import struct
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

SHARED_SOCKET = "shared_socket"
"""For `get_extra_info` of a request over HTTP/2: the socket that it shares with other requests."""

_TCP_RXT_CONNDROPTIME = 0x80
"""Of macOS, in seconds."""
_TCP_INFO = struct.Struct("2xB53xI")
"""Of Linux: `tcpi_retransmits` and `tcpi_last_ack_recv`, which is in milliseconds."""

Unanswered = Callable[[], float]
"""Returns for how many seconds a peer has acknowledged nothing, while something is being sent to it again; else 0."""


def expect_acknowledgements(
    get_extra_info: Callable[[str], Any], timeout_s: float
) -> Unanswered | None:
    """Breaks the connection of a transport if what it sends is not acknowledged within this time (RFC 5482).

    Returns a function that tells earlier that the peer does not answer, if the system provides that.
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
    except (OSError, ValueError, struct.error):
        return 0.0  # The connection has just been closed, or does not use TCP.
    return float(silent_ms) / 1000 if retransmissions else 0.0
