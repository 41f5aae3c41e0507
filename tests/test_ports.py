"""The address at which tests expect to be refused."""

from __future__ import annotations

import socket

import pytest

from tests.ports import NOWHERE


def test_nowhere_refuses_connections_and_stays_taken():
    host, port = NOWHERE.split(":")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, int(port)))
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind((host, int(port)))
