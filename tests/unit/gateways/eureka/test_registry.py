"""Reads: all applications, deltas and their hashes, formats, and what each reply costs."""

import asyncio
import gc
import json
from xml.etree import ElementTree

import pytest
from aiohttp.http_writer import StreamWriter

from coordinator.gateways.eureka import recent_changes, registry
from coordinator.gateways.eureka.entries import ListedInstance
from coordinator.gateways.eureka.formats import JSON, XML
from coordinator.gateways.eureka.registry import Question, Registry
from coordinator.http_framework import bodies
from coordinator.node.health.clock import ClusterClock
from coordinator.state.commands import (
    AddUser,
    ChangeAccounts,
    Compact,
    DeleteRange,
    Put,
    Selector,
    Txn,
    Write,
)
from coordinator.state.model import SYSTEM
from coordinator.work.scheduler import TURN_S
from coordinator.work.steps import TimeSlicer
from tests.eureka.api import Copy, instances_in
from tests.support.hosting import Hosted
from tests.support.waiting import soon
from tests.unit.gateways.eureka.conftest import Eureka, serving

HERE = {"address": "127.0.0.1", "port": 80}


@pytest.mark.ci
async def test_instances_of_other_interfaces_appear(eureka: Eureka) -> None:
    await eureka.put("web/instances/a", **HERE, ports={"https": 8443}, zone="eu", weight=3)
    await eureka.put("web/state/a", state="warning")
    await eureka.put("consul-nodes/instances/n", **HERE)
    ((key, found),) = instances_in(await eureka.get("vips/web")).items()
    assert key == ("WEB", "a")
    assert (found["status"], found["hostName"], found["port"]["$"]) == ("UP", "127.0.0.1", 80)
    assert found["securePort"] == {"$": 8443, "@enabled": "true"}
    assert found["metadata"] == {"zone": "eu", "weight": "3"}
    for path in ("apps", "apps/delta"):
        assert await eureka.listed("app", path) == {"a": "WEB"}


async def test_no_instance_breaks_a_reply(eureka: Eureka) -> None:
    metadata = {"a b:<c>": "\0\ud800<&\r", "@class": "x", "$": "y", "😀": "é"}
    await eureka.put("web/instances/a", **HERE, metadata=metadata)
    own = {"host_name": "h", "ip_address": "i", "country": 2**40}
    await eureka.put("web/instances/b", **HERE, interface="eureka", own=own)
    assert await eureka.listed("countryId") == {"a": 1, "b": 1}
    root = ElementTree.fromstring((await eureka.ask("GET", "apps", headers={})).body)
    texts = [each.text for each in root.find("application/instance/metadata")]
    assert texts == ["\ufffd\ufffd<&\r", "x", "y", "é"]
    assert len(await eureka.get("/api/v1/prometheus/targets")) == 2


async def test_a_virtual_address_is_one_of_a_list(eureka: Eureka) -> None:
    await eureka.register("WEB", "a", vipAddress="x,y", secureVipAddress="z")
    found = [await eureka.listed("app", path) for path in ("vips/y", "vips/z", "svips/z")]
    assert found == [{"a": "WEB"}, {}, {"a": "WEB"}]


async def test_a_member_that_was_never_asked_has_the_same_delta(eureka: Eureka) -> None:
    await eureka.register("WEB", "a")
    await eureka.register("DB", "b", status="STARTING")
    copy = Copy(await eureka.get("apps"))
    await eureka.get("apps/delta")
    await eureka.status_of("DELETE", "apps/DB/b")
    await eureka.register("WEB", "c")
    await eureka.status_of("PUT", "apps/WEB/a/status?value=DOWN")
    actions = await eureka.listed("actionType", "apps/delta")
    assert actions == {"a": "MODIFIED", "b": "DELETED", "c": "ADDED"}
    async with serving(eureka.bus, 0) as other:
        delta = await other.get("apps/delta")
    assert delta == await eureka.get("apps/delta")
    assert instances_in(delta)["DB", "b"]["status"] == "STARTING"
    copy.apply(delta)
    assert copy.instances == instances_in(await eureka.get("apps"))


async def test_deletions_come_last_in_a_delta(eureka: Eureka) -> None:
    await eureka.register("WEB", "old")
    await eureka.status_of("DELETE", "apps/WEB/old")
    await eureka.register("WEB", "new")
    assert [*await eureka.listed("actionType", "apps/delta")] == ["new", "old"]


async def test_changes_leave_the_delta(eureka: Eureka, monkeypatch) -> None:
    await eureka.register("WEB", "a")
    assert await eureka.listed("app", "apps/delta") == {"a": "WEB"}
    clock = eureka.bus.nodes[0].clock
    later_ms = clock.now_ms() + registry.DELTA_MS + 2 * registry.DELTA_STEP_MS
    monkeypatch.setattr(type(clock), "now_ms", lambda _: later_ms)
    async with serving(eureka.bus, 0) as other:
        for member in (eureka, other):
            delta = (await member.get("apps/delta"))["applications"]
            assert (delta["apps__hashcode"], delta["application"]) == ("UP_1_", [])


async def test_without_history_the_delta_has_every_instance(eureka: Eureka) -> None:
    await eureka.register("WEB", "a")
    await eureka.register("WEB", "b")
    await eureka.propose(Compact(eureka.node.state.revision))
    assert await eureka.listed("actionType", "apps/delta") == {"a": "MODIFIED", "b": "MODIFIED"}


async def test_too_many_changes_make_it_list_every_instance(eureka: Eureka, monkeypatch) -> None:
    monkeypatch.setattr(recent_changes, "CHANGES_MAX", 1)
    for id in "abc":
        await eureka.put(f"web/instances/{id}", **HERE)
    assert (await eureka.listed("app", "apps/delta")).keys() == {"a", "b", "c"}


async def test_proxies_stand_in_for_instances(eureka: Eureka) -> None:
    await eureka.put("web/instances/a", **HERE)
    await eureka.put("web/settings", proxies=[{"id": "p", **HERE}])
    assert (await eureka.listed("app")).keys() == {"p"}
    assert (await eureka.listed("app", "apps/delta")).keys() >= {"p"}


async def fill(eureka: Eureka, count: int) -> None:
    value = json.dumps(HERE).encode()
    for first in range(0, count, 100):
        keys = (f"/services/s{n % 7}/instances/{n}".encode() for n in range(first, first + 100))
        await eureka.propose(Write(Txn((), tuple(Put(key, value) for key in keys))))


@pytest.mark.ci
async def test_a_large_reply_is_encoded_once(eureka: Eureka, monkeypatch) -> None:
    await fill(eureka, 600)
    encoded, compressed = [], []
    fields, compress = ListedInstance._fields, registry._gzipped
    monkeypatch.setattr(
        ListedInstance, "_fields", lambda self: encoded.append(self) or fields(self)
    )
    monkeypatch.setattr(registry, "_gzipped", lambda body: compressed.append(1) or compress(body))
    replies = await asyncio.gather(*(eureka.ask("GET", "apps") for _ in range(5)))
    assert {reply.headers["Content-Encoding"] for reply in replies} == {"gzip"}
    assert (len(encoded), len(compressed)) == (600, 1)
    await eureka.put("s0/state/0", state="critical")
    headers = {"Accept": "application/json", "Accept-Encoding": "gzip;q=0"}
    plain = await eureka.ask("GET", "apps", headers=headers)
    assert plain.json["applications"]["apps__hashcode"] == "DOWN_1_UP_599_"
    assert (len(encoded), len(compressed)) == (601, 1)


async def test_a_reply_is_of_one_revision_and_lets_others_work(eureka: Eureka, monkeypatch) -> None:
    monkeypatch.setattr(TimeSlicer, "due", True)
    await fill(eureka, 100)
    hosted: Hosted = eureka.hosted
    system = hosted.host.acting_as(SYSTEM)
    await hosted.catalog.reach(eureka.node.state.revision, soon())
    asked = Registry(system)
    cancelled = asyncio.create_task(asked.reply(system, Question("all"), XML, compressed=False))
    await eureka.bus.settle()
    assert cancelled.cancel()
    reply = asyncio.create_task(asked.reply(system, Question("delta"), JSON, compressed=False))
    await eureka.bus.settle()
    await eureka.propose(Write(DeleteRange(Selector(b"/services/s6/", b"/services/s60"))))
    await hosted.catalog.reach(eureka.node.state.revision, soon())
    assert not reply.done()
    delta = json.loads(b"".join((await reply).parts()))
    assert delta["applications"]["apps__hashcode"] == "UP_100_"
    Copy({"applications": {"application": []}}).apply(delta)


async def test_users_take_turns(eureka: Eureka, monkeypatch) -> None:
    monkeypatch.setattr(TimeSlicer, "due", True)
    await eureka.register("WEB", "a")
    await eureka.hosted.catalog.reach(eureka.node.state.revision, soon())
    asked, answered = Registry(eureka.hosted.host.acting_as(SYSTEM)), []

    async def ask(name: str, address: str) -> None:
        user, question = eureka.hosted.host.acting_as(name), Question("vipAddress", address)
        await asked.reply(user, question, JSON, compressed=False)
        answered.append(name)

    await asyncio.gather(*(ask("ann", address) for address in "abc"), ask("bob", "d"))
    assert answered == ["ann", "bob", "ann", "ann"]


async def test_a_large_reply_is_made_and_sent_in_steps(eureka: Eureka, work_clock, monkeypatch):
    await fill(eureka, 300)
    monkeypatch.setattr(bodies, "PART_SIZE_BYTES", 2_000)
    monkeypatch.setattr(bodies, "WHOLE_SIZE_BYTES_MAX", 2_000)
    work_clock.charge(monkeypatch, ListedInstance, "encoded", TURN_S / 8)
    write = StreamWriter.write

    async def slow_write(self, chunk, **options):
        work_clock.spend(TURN_S / 8 * len(chunk) / 2_000)
        await write(self, chunk, **options)

    monkeypatch.setattr(StreamWriter, "write", slow_write)
    with work_clock.turns() as turns:
        plain = await eureka.ask("GET", "apps", headers={"Accept-Encoding": "identity"})
        packed = await eureka.ask("GET", "apps", headers={})
    assert max(turns) < 3 * TURN_S < sum(turns) / 10
    assert int(plain.headers["Content-Length"]) == len(plain.body) and plain.body == packed.body
    assert len(ElementTree.fromstring(plain.body).findall("application/instance")) == 300


async def test_instances_are_kept_when_accounts_change(eureka: Eureka, monkeypatch) -> None:
    await fill(eureka, 100)
    encoded, fields = [], ListedInstance._fields
    monkeypatch.setattr(ListedInstance, "_fields", lambda it: encoded.append(it) or fields(it))
    before = await eureka.get("apps")
    await eureka.propose(ChangeAccounts(AddUser("ann"), SYSTEM))
    assert await eureka.get("apps") == before and len(encoded) == 100
    assert not any(map(gc.is_tracked, encoded))


async def test_changes_from_the_future_leave_the_delta(eureka: Eureka, monkeypatch) -> None:
    now_ms, error_ms = eureka.bus.nodes[0].clock.now_ms(), 10**10
    monkeypatch.setattr(ClusterClock, "now_s", lambda _: (now_ms + error_ms) / 1000)
    leader = eureka.bus.nodes[0]
    leader._proposals._now_s = leader.clock.now_s
    for id, error_ms in (("future", 10**10), ("a", 0), ("b", 2 * registry.DELTA_MS)):  # noqa: B007
        await eureka.register("WEB", id)
        assert id in await eureka.listed("app", "apps/delta")
    assert [*await eureka.listed("app", "apps/delta")] == ["b"]
