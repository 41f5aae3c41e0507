"""A connection that is closed because of a limit is logged, in every protocol, and not too often."""

import asyncio
from functools import partial

import pytest
from structlog.testing import capture_logs

from coordinator import limit_log
from coordinator.gateways.consul.settings import ConsulSettings
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.eureka.settings import EurekaSettings
from coordinator.gateways.redis.settings import RedisSettings
from coordinator.gateways.zookeeper.protocol import Op
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.limit_log import LINES_MAX, Excess, report_closed
from coordinator.server.capped_settings import report_capped
from coordinator.settings.core import Limits, Settings
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.ports import find_free_ports
from tests.support.waiting import until
from tests.unit.gateways.zookeeper.conftest import serving
from tests.zookeeper.messages import fields, set_watches

HOST = "127.0.0.1"


@pytest.fixture
def closed(monkeypatch):
    """Returns client, setting, size and limit of each line."""
    monkeypatch.setattr(limit_log, "_periods", {})
    with capture_logs() as lines:
        yield partial(figures, lines)


def figures(lines, names=("client", "setting", "size", "limit")):
    return [tuple(map(line.get, names)) for line in lines if "of a limit" in line["event"]]


def test_lines_have_a_rate_limit(closed, monkeypatch):
    monkeypatch.setattr(limit_log, "PERIOD_S", 3600)
    excess = Excess("things", 2, 1, "things_max")
    for client in 3 * ["again"] + list(map(str, range(100))):
        report_closed(client, excess)
    assert len(closed()) == len(set(closed())) == LINES_MAX
    report_closed("again", excess._replace(setting="others_max"))
    assert closed()[-1] == ("again", "others_max", 2, 1)
    monkeypatch.setattr(limit_log, "PERIOD_S", 0)
    report_closed("again", excess)
    counts = [count or 0 for (count,) in closed(["similar_left_out"])]
    assert sum(counts) == 103 - LINES_MAX


@pytest.mark.parametrize(
    ("gateway", "section", "address", "limit", "too_much"),
    [
        ("Redis clients", RedisSettings, "redis", "redis", b"*2000000\r\n"),
        ("ZooKeeper clients", ZooKeeperSettings, "zookeeper", "zookeeper", fields(9000)),
        ("Consul clients", ConsulSettings, "consul", "consul", b"GET /" + b"a" * 9000),
        ("Eureka clients", EurekaSettings, "eureka", "eureka", b"GET /" + b"a" * 9000),
        ("DNS", DnsSettings, "dns", "dns_tcp", b"\xff\xff"),
    ],
    ids=["redis", "zookeeper", "consul", "eureka", "dns"],
)
async def test_every_gateway_logs(closed, gateway, section, address, limit, too_much):
    (port,), setting = find_free_ports(1), f"{limit}_connections_max"
    config = Settings().having(section(**{f"{address}_address": f"{HOST}:{port}", setting: 1}))
    async with Bus("a") as bus, Hosted(bus.nodes[0], *listed(gateway), config=config):
        _, first = await asyncio.open_connection(HOST, port)
        _, second = await asyncio.open_connection(HOST, port)
        await until(closed)
        first.write(too_much)
        await until(lambda: len(closed()) == 2)
        for writer in first, second:
            writer.transport.abort()
    full, (client, fixed, _, most) = closed()
    assert full == (HOST, setting, 2, 1)
    assert (client, fixed) == (HOST, None) and most >= 1024


@pytest.mark.parametrize(
    ("size_max", "setting", "most"),
    [(1000, "zookeeper_request_size_bytes_max", 1000), (9000, "request_size_bytes_max", 5000)],
)
async def test_zookeepers_limits(closed, size_max, setting, most):
    limits = Limits(watches_max=2, sessions_max=2, request_size_bytes_max=5000)
    async with serving(limits, zookeeper_request_size_bytes_max=size_max) as members:
        watcher, writer = await members.connect(), await members.connect()
        assert await watcher.ask(set_watches(0, exists=[b"/a", b"/b", b"/c"])) is None
        assert await writer.ask((Op.SET_DATA, bytes(5992))) is None
        assert (await members.connect()).greeting is None
    assert closed() == [
        (HOST, "watches_max", 3, 2),
        (HOST, setting, 6000, most),
        (HOST, "sessions_max", 3, 2),
    ]


def test_a_setting_that_another_caps_is_reported():
    def capped(address: str, **values: int):
        own = ZooKeeperSettings(zookeeper_address=address, **values)
        with capture_logs() as lines:
            report_capped(Settings().having(own))
        return [(line["setting"], line["capped_by"], line["cap"]) for line in lines]

    assert capped(f"{HOST}:1") == capped("", zookeeper_request_size_bytes_max=4 << 20) == []
    assert capped(f"{HOST}:1", zookeeper_request_size_bytes_max=4 << 20) == [
        ("limits.zookeeper_request_size_bytes_max", "limits.request_size_bytes_max", 3 << 19)
    ]
