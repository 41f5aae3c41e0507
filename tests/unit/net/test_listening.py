"""Sockets on every address of a host."""

import errno
import socket
from typing import Any

import pytest

from coordinator.net.listening import listen
from tests.support.loopback import need_addresses


def resolve_to(monkeypatch: pytest.MonkeyPatch, *addresses: str) -> None:
    """Resolves every name to these IPv4 addresses."""

    def found(host: str, port: int, **_: Any) -> list[Any]:
        return [
            (socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in addresses
        ]

    monkeypatch.setattr(socket, "getaddrinfo", found)


def places(sockets: list[socket.socket]) -> list[tuple[str, int]]:
    """Returns where sockets listen, and closes them."""
    found = [(one.getsockname()[0], one.getsockname()[1]) for one in sockets]
    for one in sockets:
        one.close()
    return found


def test_all_addresses_have_one_port(monkeypatch: pytest.MonkeyPatch) -> None:
    need_addresses("127.0.0.2")
    resolve_to(monkeypatch, "127.0.0.1", "127.0.0.2")
    sockets, port = listen("name", 0, socket.SOCK_STREAM, socket.SOCK_DGRAM)
    assert [one.type for one in sockets] == [socket.SOCK_STREAM, socket.SOCK_DGRAM] * 2
    assert places(sockets) == [("127.0.0.1", port)] * 2 + [("127.0.0.2", port)] * 2


def test_an_address_that_this_machine_lacks_is_skipped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # No machine has the address 192.0.2.1 (RFC 5737).
    resolve_to(monkeypatch, "192.0.2.1", "127.0.0.1")
    sockets, port = listen("name", 0, socket.SOCK_STREAM)
    assert places(sockets) == [("127.0.0.1", port)]
    resolve_to(monkeypatch, "192.0.2.1")
    with pytest.raises(OSError) as caught:
        listen("name", 0, socket.SOCK_STREAM)
    assert caught.value.errno == errno.EADDRNOTAVAIL


def test_a_port_in_use_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    need_addresses("127.0.0.2")
    sockets, port = listen("127.0.0.2", 0, socket.SOCK_STREAM)
    resolve_to(monkeypatch, "127.0.0.1", "127.0.0.2")
    with pytest.raises(OSError) as caught:
        listen("name", port, socket.SOCK_STREAM)
    assert caught.value.errno == errno.EADDRINUSE
    # All sockets of the attempt are closed.
    resolve_to(monkeypatch, "127.0.0.1")
    assert places(listen("name", port, socket.SOCK_STREAM)[0]) == [("127.0.0.1", port)]
    places(sockets)


def test_an_ipv4_address_may_be_spelled_as_ipv6() -> None:
    if not socket.has_dualstack_ipv6():
        pytest.skip("this machine lacks IPv6")
    sockets, port = listen("::ffff:127.0.0.1", 0, socket.SOCK_STREAM, socket.SOCK_DGRAM)
    assert places(sockets) == [("::ffff:127.0.0.1", port)] * 2


def test_a_machine_without_ipv6_takes_its_wildcard_for_that_of_ipv4(monkeypatch):
    asked = []

    class OnlyIpv4(socket.socket):
        def __init__(self, family, *more):
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported")
            super().__init__(family, *more)

        def bind(self, address):
            asked.append(address[0])
            super().bind(("127.0.0.1", 0))

    monkeypatch.setattr(socket, "socket", OnlyIpv4)
    places(listen("::", 0, socket.SOCK_STREAM)[0])
    assert asked == ["0.0.0.0"]
    with pytest.raises(OSError):
        listen("::1", 0, socket.SOCK_STREAM)
