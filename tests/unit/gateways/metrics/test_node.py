"""The metrics of a node, while its clients write, read, watch and disconnect."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from prometheus_client import CollectorRegistry

from coordinator.errors import RequestError
from coordinator.gateways.metrics.node import NodeCollector
from coordinator.node.reads.watches import Filter
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import Put, Selector, SessionClose, SessionOpen, SetAlarm, Write
from coordinator.state.model import RaisedAlarm
from coordinator.version import BUILD
from coordinator_common.key_ttl import MARK
from tests.support.bus import Bus
from tests.support.waiting import soon, until


class Figures:
    """The metrics of one member of a bus."""

    def __init__(self, bus: Bus, member: int) -> None:
        self.node = bus.nodes[member]
        self._registry = CollectorRegistry()
        self._registry.register(NodeCollector(self.node, self.node.measures))

    def __call__(self, name: str, **labels: str) -> float:
        value = self._registry.get_sample_value(f"coordinator_{name}", labels)
        assert value is not None, f"there is no {name} with {labels}"
        return value


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    limits = Limits(watch_backlog_batches_max=2, proposals_max=3)
    timing = Timing(session_check_ms=10)
    async with Bus(limits=limits, timing=timing) as bus:
        yield bus


def put(key: bytes) -> Write:
    return Write(Put(key, b"v"))


async def test_writes_and_reads_are_timed_where_they_arrive(bus: Bus) -> None:
    one, other = Figures(bus, 1), Figures(bus, 2)
    for _ in range(3):
        await one.node.propose(put(b"a"), soon())
    await asyncio.gather(
        *(one.node.read(local=False, min_revision=0, deadline=soon()) for _ in "ab")
    )
    assert one("proposal_duration_seconds_count") == 3
    assert 0 < one("proposal_duration_seconds_sum") < 5
    assert one("read_duration_seconds_count") == 2
    assert other("proposal_duration_seconds_count") == other("read_duration_seconds_count") == 0
    assert one("revision") == other("revision") == 4
    assert one("keys") == 1 and one("applied_index") == one("committed_index") > 3
    assert one("info", member="b", version=BUILD, cluster=f"{one.node.state.cluster_id:x}") == 1


async def test_failures_are_counted_by_their_reason(bus: Bus) -> None:
    figures = Figures(bus, 1)
    bus.elect(None)
    waiting = [asyncio.ensure_future(figures.node.propose(put(b"a"), soon(0.05))) for _ in "abc"]
    await asyncio.sleep(0)
    assert figures("proposals_open") == 3
    with pytest.raises(RequestError):
        await figures.node.propose(put(b"a"), soon())
    assert figures("proposals_failed_total", reason="TOO_MANY_PROPOSALS") == 1
    await asyncio.gather(*waiting, return_exceptions=True)
    with pytest.raises(RequestError):
        await figures.node.read(local=False, min_revision=0, deadline=soon(0.05))
    assert figures("proposals_failed_total", reason="NO_LEADER") == 3
    assert figures("reads_failed_total", reason="NO_LEADER") == 1
    assert figures("proposals_open") == figures("has_leader") == 0


async def test_a_watch_that_falls_behind_is_counted_until_it_has_caught_up(bus: Bus) -> None:
    figures = Figures(bus, 1)
    stream = figures.node.open_watch_stream()
    await figures.node.propose(put(b"a"), soon())
    stream.create(1, Filter(Selector(b"a")), figures.node.state.revision + 1)
    stream.create(2, Filter(Selector(b"a")), 1)
    assert (figures("watches"), figures("watches_behind")) == (2, 1)
    while stream.take() is not None:
        pass
    assert figures("watches_behind") == figures("watches_overflowed_total") == 0
    for _ in range(3):
        await figures.node.propose(put(b"a"), soon())
    assert figures("watches_behind") == figures("watches_overflowed_total") == 2
    stream.cancel(1)
    assert figures("watches_behind") == 1
    while stream.take() is not None:
        pass
    assert figures("watches_behind") == 0 and figures("watches_overflowed_total") == 2
    stream.close()


async def test_sessions_are_counted_and_their_ends_by_cause(bus: Bus) -> None:
    leader, follower = Figures(bus, 0), Figures(bus, 1)
    for id, ttl_ms in ((1, 60_000), (2, 60_000), (3, 50)):
        await follower.node.propose(SessionOpen(id, ttl_ms, None, ()), soon())
    await follower.node.propose(SessionClose(1), soon())
    await until(lambda: leader("sessions_expired_total", cause="silent") != 0, 5)
    assert follower("sessions_expired_total", cause="silent") == 0
    assert follower("sessions_opened_total") == 3 and follower("sessions_ended_total") == 2
    assert follower("sessions") == 1
    assert leader("event_loop_delay_seconds_count") > 0


async def test_sessions_that_are_meant_to_expire_are_counted_apart(bus: Bus) -> None:
    leader = Figures(bus, 0)
    kinds = ((), (MARK,), (("hold", "lock"), MARK), (("coordinator.lock-delay", ""),))
    for id, metadata in enumerate(kinds, 1):
        await leader.node.propose(SessionOpen(id, 50, None, metadata), soon())

    def expired() -> list[float | None]:
        return [leader("sessions_expired_total", cause=each) for each in ("silent", "unattended")]

    await until(lambda: expired() == [1, 3], 5)


@pytest.mark.ci
async def test_postponed_expiries_are_visible_with_their_cause(bus: Bus) -> None:
    leader = Figures(bus, 0)
    bus.nodes[1].load.backlog = lambda: 1_000
    await bus.nodes[1].propose(SessionOpen(1, 500), soon())
    assert leader("sessions_postponed", cause="overload") == 0
    await until(lambda: leader("session_postponement_seconds") > 0, 5)
    assert leader("sessions_postponed", cause="overload") == 1
    assert leader("sessions_postponed", cause="outage") == 0


async def test_lost_connections_and_alarms_are_visible(bus: Bus) -> None:
    figures = Figures(bus, 0)
    bus.cut.add((1, 2))
    assert figures("peer_connected", peer="b") == 0
    assert figures("peer_connected", peer="c") == 1
    assert figures("alarms", kind="raised-no-space") == 0
    await figures.node.propose(SetAlarm(RaisedAlarm(1, corrupt=False), raised=True), soon())
    assert figures("alarms", kind="raised-no-space") == 1
