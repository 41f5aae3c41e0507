"""Tests which instances the guard keeps when their sessions reach their deadlines one after another."""

import asyncio
import itertools
import json
import time
from collections.abc import AsyncIterator, Iterable

import pytest
from structlog.testing import capture_logs

from coordinator.catalog.instances import parse_state
from coordinator.catalog.writing import guard
from coordinator.catalog.writing.guard import Guard
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import (
    DeleteRange,
    Put,
    Range,
    Selector,
    SessionClose,
    SessionOpen,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.view import with_prefix
from tests.support.bus import Bus
from tests.support.waiting import soon

pytestmark = [pytest.mark.virtual_clock, pytest.mark.ci]

TTL_S, GRACE_S = 3.0, 1.0
ROOT = "/services/pay"
TEN = [f"i{n}" for n in range(10)]
PROBE, REPORT = {"kind": "tcp"}, {"kind": "ttl", "ttl_ms": 1000}
cuts = pytest.mark.parametrize("closed", [True, False], ids=["closed", "silent"])


class Fleet:
    """Programs that each keep a session alive through the last member, and write the keys of their instances."""

    def __init__(self, bus: Bus) -> None:
        self.bus, self.node = bus, bus.nodes[2]
        self.ids = itertools.count(1)
        self.sessions, self.streams, self.tasks = {}, {}, {}
        for node in bus.nodes:
            node._sessions._expirer._endings._policy = Guard(Limits(), Timing())

    async def start(
        self,
        ids: Iterable[str],
        state="passing",
        check=None,
        every_s=TTL_S / 3,
        zone=None,
        grace_ms=1000,
    ):
        """Starts programs, whose keep-alives are spread evenly."""
        ids = list(ids)
        for id in ids:
            session = self.sessions[id] = next(self.ids)
            await self.node.propose(SessionOpen(session, 3000, grace_ms), soon())
            definition = {
                "address": "10.0.0.1",
                "port": 80,
                "zone": zone,
                "checks": {"c": check} if check else {},
            }
            puts = self.put(f"instances/{id}", definition, id), self.put(f"state/{id}", state, id)
            await self.node.propose(Write(Txn((), puts)), soon())
            await self.renew(id)
            self.tasks[id] = asyncio.create_task(self.keep_alive(id, every_s))
            await asyncio.sleep(every_s / len(ids) * (len(ids) > 1))

    def put(self, key: str, value, id: str) -> Put:
        value = {"state": value} if isinstance(value, str) else value
        return Put(f"{ROOT}/{key}".encode(), json.dumps(value).encode(), self.sessions[id])

    async def result(self, id: str, status: str | None) -> None:
        """Writes the result of an instance's check, or deletes it."""
        key = f"checks/{id}/c"
        deletion = DeleteRange(Selector(f"{ROOT}/{key}".encode()))
        await self.node.propose(Write(self.put(key, status, id) if status else deletion), soon())

    async def renew(self, id: str) -> None:
        (renewal,) = await self.node.keep_alive([self.sessions[id]], soon(), [0])
        self.streams[id] = {self.sessions[id]: renewal.attachment}

    async def keep_alive(self, id: str, every_s: float) -> None:
        while True:
            await asyncio.sleep(every_s)
            await self.renew(id)

    async def cut(self, ids: Iterable[str], closed: bool, pause_s: float = 0.03) -> None:
        for id in ids:
            self.tasks.pop(id).cancel()
            if closed:
                self.node.connection_lost(self.streams[id])
                await asyncio.sleep(pause_s)

    def states(self) -> dict:
        found = self.node.state.range(Range(with_prefix(f"{ROOT}/state/".encode()))).kvs
        return {kv.key.decode().rpartition("/")[2]: parse_state(kv.value) for kv in found}

    async def guarded(self, after_s: float = TTL_S + 0.5) -> list[str]:
        await asyncio.sleep(after_s)
        return [id for id, state in self.states().items() if state.guarded]


@pytest.fixture
async def fleet(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Fleet]:
    loop, began_s = asyncio.get_running_loop(), time.time()
    monkeypatch.setattr(time, "time", lambda: began_s + loop.time())
    async with Bus() as bus:
        await bus.nodes[0].propose(UseVersion(2), soon())
        fleet = Fleet(bus)
        yield fleet
        await fleet.cut(list(fleet.tasks), closed=False)


@cuts
@pytest.mark.parametrize("count", [5, 6, 10])
async def test_all_are_kept_if_most_are_cut_off(fleet: Fleet, count: int, closed: bool) -> None:
    await fleet.start(TEN)
    await fleet.cut(TEN[:count], closed)
    assert await fleet.guarded() == (TEN[:count] if count > 5 else [])
    assert len(fleet.states()) == (10 if count > 5 else 5)


@pytest.mark.parametrize("count", [3, 8])
async def test_a_large_service_is_judged_by_a_sample(fleet: Fleet, monkeypatch, count: int) -> None:
    monkeypatch.setattr(guard, "SAMPLE_LENGTH_MAX", 4)
    await fleet.start(TEN)
    await fleet.cut(TEN[:count], closed=True)
    assert await fleet.guarded() == (TEN[:count] if count > 5 else [])


async def test_all_are_kept_if_they_renew_only_twice_in_a_ttl(fleet: Fleet) -> None:
    await fleet.start(TEN, every_s=TTL_S / 2)
    await fleet.cut(TEN[:6], closed=False)
    assert await fleet.guarded() == TEN[:6]


async def test_a_single_crash_is_removed_after_the_grace(fleet: Fleet) -> None:
    await fleet.start(TEN[:4])
    await fleet.cut(["i0"], closed=True)
    assert not await fleet.guarded(GRACE_S + 0.1) and list(fleet.states()) == TEN[1:4]


@cuts
@pytest.mark.parametrize("step_s", [0.3, 1.0])
async def test_a_rolling_deployment_keeps_nothing(fleet: Fleet, step_s: float, closed: bool):
    await fleet.start(TEN[:4])
    for old, new in zip(TEN[:4], TEN[4:8], strict=True):
        await fleet.cut([old], closed, 0)
        await asyncio.sleep(step_s)
        await fleet.start([new])
    assert not await fleet.guarded() and list(fleet.states()) == TEN[4:8]


@cuts
async def test_a_single_instance_is_not_kept_beside_its_successor(fleet: Fleet, closed: bool):
    for id in TEN[:5]:
        await fleet.start([id])
        await fleet.cut([id], closed)
        assert not await fleet.guarded(GRACE_S + 0.1 if closed else TTL_S + 0.1)


async def test_a_new_leader_counts_what_its_predecessor_has_kept(fleet: Fleet) -> None:
    await fleet.start(TEN)
    await fleet.cut(TEN[:7], closed=True)
    await fleet.cut(TEN[7:], closed=False)
    assert await fleet.guarded(GRACE_S + 0.1) == TEN[:7]
    fleet.bus.elect(2)
    assert await fleet.guarded() == TEN


async def test_draining_instances_are_no_reason_to_keep_each_other(fleet: Fleet) -> None:
    await fleet.start(TEN, "draining")
    await fleet.cut(TEN, closed=True, pause_s=0.09)
    assert await fleet.guarded() == TEN[5:]


async def test_draining_instances_are_a_reason_to_keep_the_others(fleet: Fleet) -> None:
    await fleet.start(TEN[:4])
    await fleet.start(TEN[4:], "draining")
    await fleet.cut(TEN, closed=True)
    assert (await fleet.guarded())[:4] == TEN[:4]


@cuts
async def test_only_instances_that_served_are_kept(fleet: Fleet, closed: bool) -> None:
    for state in ("passing", "warning", "starting", "critical", "unknown", "maintenance"):
        await fleet.start([state], state)
    # Each row has a check's results long before the connection is cut, just before the cut, and after it. An empty
    # string means that nothing is written.
    served = {
        "probe-passes": (PROBE, "passing", "", ""),
        "probe-warns": (PROBE, "warning", "", ""),
        "probe-recovered": (PROBE, "critical", "passing", ""),
        "probe-cut-off": (PROBE, "passing", "", "critical"),
        "probe-trusted": (PROBE | {"initial": "passing"}, "", "", "critical"),
        "report-passes": (REPORT, "passing", "", ""),
        "report-cut-off": (REPORT, "passing", "", None),
    }
    others = {
        "probe-pending": (PROBE, "", "", ""),
        "probe-never-passed": (PROBE, "", "", "critical"),
        "probe-failed": (PROBE | {"initial": "passing"}, "critical", "", ""),
        "probe-failed-anew": (PROBE | {"initial": "passing"}, "critical", "", "critical"),
        "probe-never-passed-twice": (PROBE, "", "critical", "critical"),
        "report-pending": (REPORT, "", "", ""),
        "report-failed": (REPORT, "passing", "critical", ""),
        "report-failed-and-cut-off": (REPORT, "passing", "critical", None),
    }
    # Unless the connection is closed, the leader can't tell whether these checks failed before the cut.
    if closed:
        others["probe-just-failed"] = PROBE, "passing", "critical", ""
        others["report-just-stopped"] = REPORT, "passing", None, ""
    cases = served | others

    async def write_results(step: int, then_s: float) -> None:
        for id, case in cases.items():
            if case[step] != "":
                await fleet.result(id, case[step])
        await asyncio.sleep(then_s)

    for id, (check, *_) in cases.items():
        await fleet.start([id], check=check)
    await write_results(1, TTL_S / 2)
    await write_results(2, 0.05)
    await fleet.cut(list(fleet.tasks), closed, 0.01)
    await write_results(3, 0)
    assert await fleet.guarded() == sorted([*served, "passing", "warning", "maintenance"])
    assert len(fleet.states()) == len(served) + 3


async def test_the_reports_of_a_replaced_run_do_not_count(fleet: Fleet) -> None:
    await fleet.start(TEN, check=REPORT)
    for id in TEN:
        await fleet.result(id, "passing")
    await fleet.cut(TEN, closed=False)
    definition = fleet.node.state.get(f"{ROOT}/instances/i0".encode())
    deletion = DeleteRange(Selector(f"{ROOT}/checks/i0/c".encode()))
    successor = Put(definition.key, definition.value, definition.session)
    await fleet.node.propose(Write(Txn((), (successor, deletion))), soon())
    assert await fleet.guarded() == TEN[1:]


@pytest.mark.parametrize(("earlier_s", "kept"), [(0.5, TEN), (TTL_S + 0.5, [])])
async def test_checks_that_all_fail_just_before_are_the_same_fault(fleet, earlier_s, kept) -> None:
    await fleet.start(TEN, check=PROBE)
    for status, id in itertools.product(("passing", "critical"), TEN):
        await fleet.result(id, status)
    await asyncio.sleep(earlier_s)
    await fleet.cut(TEN, closed=True)
    assert await fleet.guarded() == kept


async def two_zones(fleet: Fleet, size: int = 4, **options) -> None:
    await fleet.start(TEN[:size], zone="a", **options)
    await fleet.start(TEN[size:], zone="b", **options)


@pytest.mark.parametrize("with_leader", [False, True])
async def test_a_silent_zone_is_kept_for_one_window(fleet: Fleet, with_leader: bool) -> None:
    await two_zones(fleet)
    with capture_logs() as lines:
        await fleet.cut(TEN[:5], closed=False)
        if with_leader:
            fleet.bus.elect(2)
        assert await fleet.guarded() == TEN[:4]
    assert [line["zone"] for line in lines if "zone" in line] == ["a"]
    assert not await fleet.guarded(31) and list(fleet.states()) == TEN[5:]


@pytest.mark.parametrize("unfit", TEN[:4])
async def test_a_silent_zone_keeps_only_those_that_served(fleet: Fleet, unfit: str) -> None:
    await two_zones(fleet)
    await fleet.node.propose(Write(fleet.put(f"state/{unfit}", "starting", unfit)), soon())
    await fleet.cut(TEN[:4], closed=False)
    assert await fleet.guarded() == [id for id in TEN[:4] if id != unfit]


@pytest.mark.parametrize(("size", "lost"), [(3, 3), (5, 4)])
async def test_a_small_zone_or_a_part_of_a_zone_is_not_kept(fleet: Fleet, size, lost) -> None:
    await two_zones(fleet, size)
    await fleet.cut(TEN[:lost], closed=False)
    assert not await fleet.guarded()


@pytest.mark.parametrize("how", ["stop", "kill", "kill without grace", "drain", "replace", "move"])
async def test_a_deployment_of_a_whole_zone_keeps_nothing(fleet: Fleet, how: str) -> None:
    await two_zones(fleet, grace_ms=None if how == "kill without grace" else 1000)
    for id in TEN[:4]:
        await fleet.cut([id], closed=how not in ("drain", "replace"))
        if how == "stop":
            await fleet.node.propose(SessionClose(fleet.sessions[id]), soon())
        elif how == "drain":
            await fleet.node.propose(Write(fleet.put(f"state/{id}", "draining", id)), soon())
        elif how in ("replace", "move"):
            await fleet.start([f"new-{id}"], zone="a" if how == "replace" else "b")
    assert not await fleet.guarded() and fleet.states().keys().isdisjoint(TEN[:4])
