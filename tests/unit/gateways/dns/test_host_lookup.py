"""Services whose instances have host names also have address records."""

import socket
import threading
from dataclasses import replace

import dns.flags
import pytest

from coordinator.gateways.dns.host_lookup import HostLookup
from coordinator.gateways.dns.listener import Listener
from coordinator.gateways.dns.zone import Zone
from coordinator.net.outbound.resolver import Address
from tests.unit.gateways.dns.servers import serving, tcp, udp
from tests.unit.gateways.dns.stage import Stock, code, make_responder, texts

DB = "db.service.coordinator."
KNOWN = {
    "one.example": [(socket.AF_INET, "10.0.0.1"), (socket.AF_INET6, "2001:db8::1")],
    "two.example": [(socket.AF_INET, "10.0.0.2"), (socket.AF_INET, "10.0.0.1")],
}


@pytest.fixture(autouse=True)
def slow(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """Resolves the names in KNOWN. One further name is only found after the event is set."""
    answer = threading.Event()

    def look_up(host: str, port: int) -> list[Address]:
        if host == "slow.example":
            answer.wait(10)
        if host not in KNOWN:
            raise OSError("no such host")
        return [Address(family, address, port) for family, address in KNOWN[host]]

    monkeypatch.setattr("coordinator_common.names.look_up", look_up)
    return answer


async def test_host_names_are_resolved_to_address_records() -> None:
    stock = Stock()
    for host in (*KNOWN, "none.example"):
        stock.add("db", host, host)
    hosts = HostLookup(5, 10)
    listener = Listener(make_responder(stock, looks_up_hosts=True), None, 5, hosts)
    async with serving(listener) as port:
        for ask in (udp, tcp):
            assert sorted(texts((await ask(port, DB, "A")).answer)) == ["A 10.0.0.1", "A 10.0.0.2"]
            assert texts((await ask(port, DB, "AAAA")).answer) == ["AAAA 2001:db8::1"]
        stock.add("gone", "a", "none.example")
        assert code(await udp(port, "gone.service.coordinator.", "A")) == "SERVFAIL"


async def test_a_slow_name_delays_no_other(slow: threading.Event) -> None:
    hosts = HostLookup(1, 1)
    assert await hosts.find(["slow.example", "one.example"]) == [
        bytes([10, 0, 0, 1]),
        socket.inet_pton(socket.AF_INET6, "2001:db8::1"),
    ]
    assert await HostLookup(5, 0).find(["one.example"]) == []
    slow.set()


@pytest.mark.parametrize(("count", "limited"), [(1, True), (3, False)])
async def test_a_shortened_datagram_has_records_and_the_flag_tc(monkeypatch, count, limited):
    # Consul's zone sets `more` when it has left out records because of an agent's limit.
    complete = Zone.complete
    monkeypatch.setattr(Zone, "complete", lambda *given: replace(complete(*given), more=limited))
    stock = Stock()
    for host in range(count):
        addresses = [(socket.AF_INET, f"10.0.{host}.{n}") for n in range(16)]
        monkeypatch.setitem(KNOWN, f"h{host}.example", addresses)
        stock.add("db", f"h{host}", f"h{host}.example")
    listener = Listener(make_responder(stock, looks_up_hosts=True), None, 5, HostLookup(5, 10))
    async with serving(listener) as port:
        short, whole = await udp(port, DB, "A", None), await tcp(port, DB, "A")
    assert short.flags & dns.flags.TC and short.answer
    assert not whole.flags & dns.flags.TC and len(texts(whole.answer)) == 16 * count
