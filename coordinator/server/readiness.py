"""Tells systemd when the node is ready and when it stops, by the protocol of sd_notify(3)."""

from __future__ import annotations

import contextlib
import os
import socket

READY = b"READY=1"
STOPPING = b"STOPPING=1"


def notify(state: bytes) -> None:
    """Does nothing unless a service manager has asked for it."""
    path = os.environ.get("NOTIFY_SOCKET", "")
    if path.startswith(("/", "@")):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as to:
            to.setblocking(False)
            to.sendto(state, "\0" + path[1:] if path.startswith("@") else path)
