"""Tells systemd what the node waits for, when it is ready and when it stops, by the protocol of sd_notify(3)."""

import contextlib
import os
import socket

READY = b"READY=1"
STOPPING = b"STOPPING=1"
MORE_TIME = b"EXTEND_TIMEOUT_USEC=60000000"
"""The message that extends systemd's startup timeout until a minute from now."""


def status(text: str) -> bytes:
    """Returns the message that sets the status line in `systemctl status`."""
    return b"STATUS=" + text.encode()


def notify(state: bytes) -> None:
    """Sends a message to the service manager. Does nothing unless `NOTIFY_SOCKET` is set."""
    path = os.environ.get("NOTIFY_SOCKET", "")
    if path.startswith(("/", "@")):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as to:
            to.setblocking(False)
            to.sendto(state, "\0" + path[1:] if path.startswith("@") else path)
