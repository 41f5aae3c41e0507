"""Loopback addresses besides 127.0.0.1. Linux has all of 127.0.0.0/8, and macOS only those that root has added."""

from __future__ import annotations

import errno
import socket

import pytest


def need_addresses(*hosts: str) -> None:
    """Skips the test if this machine lacks one of these addresses."""
    for host in hosts:
        with socket.socket() as probe:
            try:
                probe.bind((host, 0))
            except OSError as error:
                if error.errno != errno.EADDRNOTAVAIL:
                    raise
                pytest.skip(f"this machine lacks {host}; on macOS: sudo ifconfig lo0 alias {host}")
