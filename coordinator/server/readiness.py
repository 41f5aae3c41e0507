"""Tells systemd what the node waits for, when it is ready and when it stops, by the protocol of sd_notify(3)."""

from __future__ import annotations

import contextlib
import os
import socket

READY = b"READY=1"
STOPPING = b"STOPPING=1"
MORE_TIME = b"EXTEND_TIMEOUT_USEC=60000000"
"""Keeps systemd from ending the start within the next minute."""


def status(text: str) -> bytes:
    """Returns the state that sets the line in `systemctl status`."""
    return b"STATUS=" + text.encode()


def notify(state: bytes) -> None:
    """Does nothing unless a service manager has asked for it."""
    path = os.environ.get("NOTIFY_SOCKET", "")
    if path.startswith(("/", "@")):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as to:
            to.setblocking(False)
            to.sendto(state, "\0" + path[1:] if path.startswith("@") else path)
