"""Loopback addresses besides 127.0.0.1. Linux has all of 127.0.0.0/8, and macOS only those that root has added."""

import errno
import socket
from unittest.mock import AsyncMock, Mock

import pytest

from coordinator_common.names import NAMES, Address


def resolve_to(monkeypatch: pytest.MonkeyPatch, *servers: tuple[str, int]) -> None:
    """Makes every name lead to these servers. Their ports may differ, so that one loopback address is enough."""
    found = [Address(socket.AF_INET, *server) for server in servers]
    monkeypatch.setattr(NAMES, "resolve", Mock(return_value=found))
    monkeypatch.setattr(NAMES, "resolve_async", AsyncMock(return_value=found))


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
