"""Tests the helpers that provide free ports for test servers, and an address that refuses connections."""

import socket

import pytest

from coordinator.tools.localcluster.layout import PORTS_PER_NODE
from tests.support import ports
from tests.support.ports import NOWHERE


@pytest.mark.parametrize("offset", range(PORTS_PER_NODE))
def test_no_port_in_the_range_of_a_node_is_in_use(offset, monkeypatch):
    base = ports.find_base_port(2)
    monkeypatch.setattr(ports.random, "sample", lambda *_: [base, base + PORTS_PER_NODE])
    with socket.create_server(("127.0.0.1", base + offset)):
        assert ports.find_base_port(1) == base + PORTS_PER_NODE


def test_nowhere_refuses_connections_and_stays_taken():
    host, port = NOWHERE.split(":")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, int(port)))
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind((host, int(port)))
