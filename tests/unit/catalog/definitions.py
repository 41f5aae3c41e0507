"""Builds the definitions of instances."""

from coordinator.state.commands import Put


def definition(id: str, address: str = "10.0.0.1", service: str = "pay") -> Put:
    value = b'{"address": "%s", "port": 80}' % address.encode()
    return Put(f"/services/{service}/instances/{id}".encode(), value)
