"""Tests which services count as dead, and that all members agree, whichever events each of them has witnessed."""

import asyncio
import itertools

import pytest

from coordinator.catalog.catalog import RECALLED_REVISIONS, Catalog
from coordinator.catalog.encoding import definition_key, encode_definition, encode_state, state_key
from coordinator.catalog.reading import departures
from coordinator.catalog.writing import dead_services
from coordinator.catalog.writing.dead_services import CURSOR, RECORDS, record_key
from coordinator.state.commands import Compact, DeleteRange, Put, Range, Selector, Txn, Write
from coordinator.state.model import Cause, Event, KeyValue, Stamp
from coordinator.state.view import with_prefix
from coordinator_common.services.service_rules import portable_service
from tests.support.bus import Bus
from tests.support.waiting import soon

DEFINITION = b'{"address": "10.0.0.7", "port": 80}'
CRASH, STOP = Cause.CONNECTION_LOST, Cause.SESSION_CLOSED


class Scene:
    """A member whose catalog has seen everything happen."""

    def __init__(self, bus):
        self.bus, self.node, self.catalog = bus, bus.nodes[0], Catalog(bus.nodes[0])

    async def write(self, *ops, author=""):
        await self.node.propose(Write(Txn((), ops), None, author), soon())
        await self.catalog.reach(self.node.state.revision, soon())

    async def add(self, service, id="1", status="passing", author=""):
        state = Put(state_key(service, id), encode_state(status, ""))
        await self.write(Put(definition_key(service, id), DEFINITION), state, author=author)

    async def remove(self, service, cause, id="1"):
        keys = definition_key(service, id), state_key(service, id)
        await self.write(*(DeleteRange(Selector(key), cause=cause) for key in keys))

    async def kill(self, service, author=""):
        await self.add(service, author=author)
        await self.remove(service, CRASH)

    async def record(self):
        """Writes the pending records of dead services, and returns the number of records afterwards."""
        for step in itertools.count():
            if (txn := self.catalog.dead().next_write()) is None:
                return len(self.node.state.range(Range(with_prefix(RECORDS))).kvs)
            assert step < 20
            await self.write(txn)

    async def dead(self):
        """Returns the deaths, which must be the same on a member that starts now."""
        await self.bus.settle()
        fresh = Catalog(self.bus.nodes[1])
        running = asyncio.create_task(fresh.run())
        try:
            for catalog in (fresh, self.catalog):
                await catalog.reach(self.node.state.revision, soon())
            assert fresh.dead().all() == self.catalog.dead().all()
            assert fresh.down() == self.catalog.down()
            assert fresh.unavailable() == self.catalog.unavailable()
            return fresh.dead().all()
        finally:
            running.cancel()


@pytest.fixture
async def scene():
    async with Bus("ab") as bus:
        scene = Scene(bus)
        running = asyncio.create_task(scene.catalog.run())
        await scene.catalog.wait_ready()
        yield scene
        running.cancel()


@pytest.mark.parametrize(
    ("causes", "status", "expected"),
    [
        ([CRASH, Cause.SESSION_EXPIRED], "passing", ("session_expired", 2)),
        ([Cause.CHECK_FAILED], "passing", ("check_failed", 1)),
        ([STOP, Cause.DELETED, Cause.DEREGISTERED], "passing", None),
        ([CRASH, STOP], "passing", None),
        ([CRASH, CRASH, STOP], "passing", ("connection_lost", 2)),
        ([STOP, STOP, CRASH], "passing", ("connection_lost", 1)),
        ([CRASH], "draining", None),
        ([CRASH], "maintenance", None),
        ([STOP], "critical", ("program_failed", 1)),
        ([Cause.DEREGISTERED], "critical", None),
    ],
)
async def test_the_rule(scene, causes, status, expected):
    for id in range(len(causes)):
        await scene.add("web", str(id), status)
    assert scene.catalog.down() == ["web"] * (status == "critical")
    assert scene.catalog.unavailable() == ["web"] * (status in ("draining", "maintenance"))
    for id, cause in enumerate(causes):
        assert not await scene.dead()
        await scene.remove("web", cause, str(id))
    death = (await scene.dead()).get("web")
    assert (death and (death.cause, death.failed)) == expected
    assert not scene.catalog.down() + scene.catalog.unavailable()
    assert await scene.record() == bool(expected)


async def test_a_service_is_down_at_least_since_its_last_change(scene, monkeypatch):
    await scene.add("web", status="critical")
    ages_ms = {scene.node.state.revision: 600_000}
    await scene.add("pay")
    monkeypatch.setattr(scene.node.ages, "age_ms", ages_ms.__getitem__)
    assert scene.catalog.failed()[0].down_s == 600


@pytest.mark.parametrize(("later_ms", "dead"), [(120_000, True), (120_001, False)])
def test_old_crashes_do_not_count(later_ms, dead):
    seen = departures.Departures(lambda name: False)
    for revision, (time_ms, cause) in enumerate([(0, CRASH), (0, CRASH), (later_ms, STOP)], 5):
        kv = KeyValue(definition_key("web", str(revision)), DEFINITION, 2, 2, 1, 0)
        seen.note(revision, Stamp("", time_ms), [Event(kv.key, None, kv, cause)])
    assert bool(seen.deaths) == dead


@pytest.mark.parametrize("window_ms", [30_000, 125_000, 3_600_000])
@pytest.mark.parametrize(
    ("status", "kept_at_ms", "failed"),
    [
        ("maintenance", 0, 2),
        ("draining", 120_000, 2),
        ("draining", 120_001, None),
        ("critical", 0, 3),
        ("critical", 120_001, 1),
    ],
)
def test_the_guards_window_does_not_change_the_result(window_ms, status, kept_at_ms, failed):
    """Two instances crash. The third loses its session at `kept_at_ms`, and the guard keeps it for the window."""
    left = {"1", "2", "3"}
    seen = departures.Departures(lambda name: bool(left))

    def keys(id, session, guarded):
        state = encode_state(status if guarded else "passing", "", guarded=guarded)
        values = {definition_key("web", id): DEFINITION, state_key("web", id): state}
        return [KeyValue(key, value, 2, 2, 1, session) for key, value in values.items()]

    crashed, kept = keys("1", 1, False) + keys("2", 2, False), keys("3", 4, True)
    left -= {"1", "2"}
    seen.note(5, Stamp("", 0), [Event(kv.key, None, kv, CRASH) for kv in crashed])
    moved = [Event(kv.key, kv, prev) for kv, prev in zip(kept, keys("3", 3, False), strict=True)]
    seen.note(6, Stamp("", kept_at_ms), moved)
    left.clear()
    removed = [Event(kv.key, None, kv, Cause.SESSION_EXPIRED) for kv in kept]
    seen.note(7, Stamp("", kept_at_ms + window_ms), removed)
    death = seen.deaths.get("web")
    assert (death and death.failed) == failed


async def test_machines_and_invalid_definitions_do_not_die(scene):
    await scene.kill("consul-nodes")
    await scene.write(Put(definition_key("web", "1"), b"["))
    await scene.remove("web", CRASH)
    assert not await scene.dead()


async def test_a_death_outlasts_compaction_and_a_restore_until_an_instance_returns(scene):
    await scene.kill("web")
    before = await scene.dead()
    await scene.record()
    await scene.node.propose(Compact(scene.node.state.revision), soon())
    assert await scene.dead() == before != {}
    await scene.bus.restore()
    assert await scene.dead() == before
    await scene.add("web")
    assert not await scene.dead()
    await scene.remove("web", STOP)
    assert not await scene.dead()
    assert await scene.record() == 0


async def test_neither_history_nor_a_late_member_undoes_a_dismissal(scene):
    await scene.kill("web")
    late = scene.catalog.dead().next_write()
    await scene.record()
    await scene.write(DeleteRange(Selector(record_key("web"))))
    await scene.write(late)
    assert not await scene.dead()
    await scene.write(DeleteRange(Selector(CURSOR)))
    assert not await scene.dead()
    await scene.kill("web")
    assert (await scene.dead())["web"].failed == 1


async def test_many_deaths_in_one_revision(scene):
    await scene.write(*(Put(definition_key(f"s{n}", "1"), DEFINITION) for n in range(100)))
    await scene.write(DeleteRange(with_prefix(b"/services/"), cause=CRASH))
    await scene.write(scene.catalog.dead().next_write())
    assert len(await scene.dead()) == await scene.record() == 100


async def test_memory_is_bounded_and_one_user_pushes_out_only_its_own(scene, monkeypatch):
    monkeypatch.setattr(dead_services, "RECORDS_MAX", 3)
    monkeypatch.setattr(departures, "SERVICES_MAX", 5)
    await scene.kill("bank", "ann")
    await scene.record()
    for number in range(9):
        await scene.kill(f"job-{number}", "bob")
    assert len(scene.catalog._index.departures.deaths) == 5
    assert await scene.record() == 3
    assert list(await scene.dead()) == ["job-8", "job-7", "bank"]


@pytest.mark.parametrize("value", [b"", b"\xff", b"[" * 9999, b'[99999999, "z"]'], ids=len)
async def test_spoilt_keys_hide_no_later_death(scene, value):
    await scene.write(Put(CURSOR, value), Put(record_key("web"), value))
    await scene.kill("web")
    assert await scene.record() == 1
    assert list(await scene.dead()) == ["web"]


async def test_a_member_that_starts_finds_deaths_throughout_a_long_history(scene):
    await scene.kill("early")
    for _ in range(RECALLED_REVISIONS):
        await scene.write(Put(b"/elsewhere", b""))
    await scene.kill("late")
    assert list(await scene.dead()) == ["late", "early"]


@pytest.mark.parametrize(
    ("name", "is_kept"), [("결제", True), ("가" * 116, True), ("가" * 255, False)]
)
async def test_a_dead_service_keeps_the_name_that_it_was_registered_with(scene, name, is_kept):
    portable, fields = portable_service(name), {"address": "10.0.0.7", "port": 80}
    await scene.write(Put(definition_key(name, "1"), encode_definition(name, "1", fields)))
    assert scene.catalog.display_name(portable) == name
    await scene.remove(name, CRASH)
    assert scene.catalog.display_name(portable) == name
    assert await scene.record() == 1
    assert len(scene.node.state.get(record_key(portable)).value) <= 512
    # This catalog has read no history.
    assert Catalog(scene.node).display_name(portable) == (name if is_kept else portable)
    assert list(await scene.dead()) == [portable]


async def test_a_record_cannot_give_a_service_the_name_of_another(scene):
    record = b'{"revision": 0, "time_ms": 1, "cause": "check_failed", "failed": 1, "name": "shop"}'
    await scene.write(Put(record_key("pay"), record))
    assert list(await scene.dead()) == ["pay"]
    assert scene.catalog.display_name("pay") == "pay"
