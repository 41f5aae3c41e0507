"""Lets the kernel break a connection whose other machine is gone."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable
from typing import Any

SHARED_SOCKET = "shared_socket"
"""For `get_extra_info` of a request over HTTP/2: the socket that it shares with other requests."""

_TCP_RXT_CONNDROPTIME = 0x80
"""Of macOS, in seconds."""


def expect_acknowledgements(get_extra_info: Callable[[str], Any], timeout_s: float) -> None:
    """Breaks the connection of a transport if what it sends is not acknowledged within this time (RFC 5482)."""
    found = get_extra_info("socket") or get_extra_info(SHARED_SOCKET)
    if found is None:
        return
    if (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
        value = round(1000 * timeout_s)
    else:
        option, value = _TCP_RXT_CONNDROPTIME, max(int(timeout_s), 1)
    # The connection may just have been closed.
    with contextlib.suppress(OSError):
        found.setsockopt(socket.IPPROTO_TCP, option, value)
