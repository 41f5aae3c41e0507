"""Names below Consul's domain."""

import pytest

from coordinator.catalog.instances import portable_id
from coordinator.gateways.consul.dns_zone import ConsulZone
from coordinator.gateways.dns.messages import ServerInfo
from coordinator.gateways.dns.rate_limit import ResponseRateLimit
from coordinator.gateways.dns.responder import Responder
from tests.unit.gateways.dns.stage import Stock, ask, code, make_zone, texts

SRV = "SRV 1 1 80 0a000007.addr.dc1.consul."


@pytest.mark.parametrize(
    ("name", "type", "wanted"),
    [
        ("web.service.consul.", "SRV", SRV),
        ("blue.WEB.service.dc1.dc.consul.", "A", "A 10.0.0.7"),
        ("_web._tcp.consul.", "SRV", SRV),
        ("_web._blue.service.dc1.consul.", "SRV", SRV),
        ("0a000007.addr.dc1.consul.", "A", "A 10.0.0.7"),
        ("ip-10-0-0-7.node.consul.", "A", "A 10.0.0.7"),
        ("consul.service.consul.", "A", "A 192.0.2.53"),
        ("web.service.coordinator.", "A", "A 10.0.0.7"),
        ("dc1.consul.", "A", "NOERROR"),
        ("down.service.coordinator.", "A", "NOERROR"),
        ("down.service.consul.", "A", "NXDOMAIN"),
        ("other.node.consul.", "A", "NXDOMAIN"),
        ("web.service.dc2.consul.", "A", "SERVFAIL"),
    ],
)
def test_names(name, type, wanted):
    stock = Stock()
    stock.add("web", "a", "10.0.0.7", tags=["blue"])
    stock.add("down", "a", "10.0.0.8", state="critical")
    servers = [bytes([192, 0, 2, 53])]
    zone = ConsulZone(make_zone(stock), stock, (b"consul",), "dc1", 0, 0, lambda: servers)
    answer = ask(Responder(zone, ServerInfo(1232), ResponseRateLimit(1000)), name, type)
    assert (texts(answer.answer) or [code(answer)]) == [wanted]


@pytest.mark.parametrize(
    ("last", "wanted"),
    [
        (1, ["db1.node.dc1.consul."]),
        (2, ["ip-10-0-0-2.node.dc1.consul."]),
        (3, ["other.service.coordinator.", "web.service.dc1.consul."]),
        (4, ["other.service.coordinator."]),
        (5, []),
    ],
)
def test_addresses_point_to_the_names_that_consul_has(last, wanted):
    stock = Stock()
    for node, at, address in ("db1", 1, 1), ("ip-10-0-0-2", 2, 3):
        own, id = {"id": "a", "node": node, "node_address": f"10.0.0.{at}"}, f"a@{node}"
        fields = {"interface": "consul", "node": node, "own": own, "full": {"id": id}}
        stock.add("web", portable_id(id), f"10.0.0.{address}", **fields)
    stock.add("other", "a", "10.0.0.3")
    stock.add("other", "b", "10.0.0.4")
    zone = ConsulZone(make_zone(stock), stock, (b"consul",), "dc1", 0, 0, list)
    responder = Responder(zone, ServerInfo(1232), ResponseRateLimit(1000))
    answer = ask(responder, f"{last}.0.0.10.in-addr.arpa.", "PTR")
    assert sorted(texts(answer.answer)) == [f"PTR {name}" for name in wanted]
    assert code(answer) == ("NOERROR" if wanted else "REFUSED")


def test_an_address_of_two_hosts_points_to_the_older_one_whatever_order_they_were_loaded_in():
    hosts = [("db", 3), ("worker", 2)]
    for order in hosts, hosts[::-1]:
        stock = Stock()
        for node, created in order:
            own, id = {"id": "a", "node": node, "node_address": "10.0.0.7"}, f"a@{node}"
            fields = {"interface": "consul", "node": node, "own": own, "full": {"id": id}}
            stock.add("web", portable_id(id), "10.0.0.7", created=created, **fields)
        zone = ConsulZone(make_zone(stock), stock, (b"consul",), "dc1", 0, 0, list)
        responder = Responder(zone, ServerInfo(1232), ResponseRateLimit(1000))
        answer = ask(responder, "7.0.0.10.in-addr.arpa.", "PTR")
        assert texts(answer.answer) == ["PTR worker.node.dc1.consul."]


@pytest.mark.parametrize(
    ("address", "wanted"),
    [
        ("db1.node.consul", ["A 10.0.0.1"]),
        ("DB.service.dc1.consul.", ["A 10.0.0.2"]),
        ("db.service.coordinator", ["A 10.0.0.2"]),
        ("alias.service.consul", ["A 10.0.0.2"]),
        ("web.service.consul", ["A 10.0.0.9"]),
        ("blue.web.service.dc1.consul", ["A 10.0.0.9"]),
        ("red.web.service.consul", []),
        ("loop.service.consul", []),
        ("none.service.consul", []),
        ("db.service.dc2.consul", []),
    ],
)
def test_an_address_may_be_a_name_of_the_zone(address, wanted):
    stock = Stock()
    for service, node, at, given in (
        ("db", "db1", 1, "10.0.0.2"),
        ("alias", "db1", 1, "db.service.consul"),
        ("loop", "db1", 1, "web.service.consul"),
        ("web", "web1", 9, address),
    ):
        own, id = {"id": "a", "node": node, "node_address": f"10.0.0.{at}"}, f"a@{node}"
        fields = {"interface": "consul", "node": node, "own": own, "full": {"id": id}}
        stock.add(service, portable_id(id), given, tags=["blue"], **fields)
    zone = ConsulZone(make_zone(stock), stock, (b"consul",), "dc1", 0, 0, list)
    responder = Responder(zone, ServerInfo(1232), None, looks_up_hosts=True)
    answer = ask(responder, "web.service.consul.", "A")
    assert (code(answer), texts(answer.answer)) == ("NOERROR", wanted)
    assert not ask(responder, "web.service.consul.", "AAAA").answer
