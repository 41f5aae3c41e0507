"""The leader compacts history that is too long, too large or too old, and when the state nears its quota."""

import asyncio

import pytest

from coordinator.node.upkeep.compaction import NOTES_MAX, Compaction
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import Command, Compact, DeleteRange, Put, Write
from coordinator.state.machine import StateMachine
from coordinator.state.results import Done, Outcome
from coordinator.state.view import with_prefix
from tests.support.bus import Bus
from tests.support.waiting import until
from tests.unit.state.workload import bundle

pytestmark = pytest.mark.virtual_clock

HOUR = 3600.0
NEVER = Timing(history_age_ms_max=0)


class Leader:
    """Member 1 as the leader, with a clock that the test controls."""

    def __init__(self, limits: Limits | None = None, timing: Timing | None = None) -> None:
        self.bus = Bus("ab")
        self.bus.leader = self.bus.term = 1
        self.state = StateMachine()
        self.proposed: list[int] = []
        self.refusing = False
        self.compaction = Compaction(
            self.bus.members[0],
            self.state,
            limits or Limits(),
            timing or Timing(history_age_ms_max=int(HOUR * 1000)),
            self._offer,
        )

    def _offer(self, command: Command) -> asyncio.Future[Outcome]:
        assert isinstance(command, Compact)
        self.proposed.append(command.revision)
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        if not self.refusing:
            self.state.apply(bundle([command]))
            future.set_result(Outcome(1, 1, self.state.revision, Done()))
        return future

    def put(self, count: int = 1, size: int = 0, distinct: bool = False) -> None:
        for i in range(count):
            key = b"/%d" % (self.state.revision if distinct else i % 7)
            self.state.apply(bundle([Write(Put(key, b"x" * size))]))

    async def at(self, now: float) -> None:
        self.compaction.check(now)
        await asyncio.sleep(0)


async def test_history_that_is_too_old_is_compacted() -> None:
    leader = Leader()
    leader.put(10)
    await leader.at(0)
    leader.put(10)
    await leader.at(0.5 * HOUR)
    leader.put(10)
    await leader.at(0.99 * HOUR)
    assert not leader.proposed
    await leader.at(HOUR)
    assert leader.proposed == [11] and leader.state.compacted_revision == 11
    await leader.at(1.4 * HOUR)
    assert leader.proposed == [11]
    await leader.at(1.5 * HOUR)
    assert leader.proposed == [11, 21]
    await leader.at(9 * HOUR)
    # The last change is kept.
    assert leader.proposed == [11, 21, 30]
    await leader.at(10 * HOUR)
    assert (leader.state.compacted_revision, leader.state.revision) == (30, 31)


@pytest.mark.ci
async def test_no_revision_is_compacted_before_its_age_limit() -> None:
    leader = Leader()
    written_at: dict[int, float] = {}
    for step in range(2_000):
        now = step * HOUR / 700
        leader.put()
        written_at[leader.state.revision] = now
        await leader.at(now)
        ages = [now - written_at[r] for r in leader.proposed]
        assert not ages or ages[-1] >= HOUR
    assert len(leader.proposed) > 100
    assert len(leader.compaction._notes) <= NOTES_MAX + 2
    oldest = leader.state.compacted_revision + 1
    assert now - written_at[oldest] <= HOUR * (1 + 2 / NOTES_MAX)


async def test_a_new_leader_counts_ages_from_its_election() -> None:
    leader = Leader()
    leader.put(10)
    await leader.at(0)
    leader.bus.leader = 2
    await leader.at(1)
    leader.bus.leader = 1
    leader.bus.term += 2
    await leader.at(2 * HOUR)
    await leader.at(2.9 * HOUR)
    assert not leader.proposed
    await leader.at(3 * HOUR)
    assert leader.proposed == [10]


async def test_ages_are_counted_again_after_an_unnoticed_change_of_term() -> None:
    leader = Leader()
    leader.put(10)
    await leader.at(0)
    leader.bus.term += 2
    await leader.at(2 * HOUR)
    assert not leader.proposed


async def test_the_age_limit_can_be_disabled() -> None:
    leader = Leader(timing=NEVER)
    leader.put(10)
    for hour in range(0, 1_000_000, 1_000):
        await leader.at(hour * HOUR)
    assert not leader.proposed and not leader.compaction._notes


async def test_a_follower_proposes_no_compaction() -> None:
    leader = Leader(Limits(history_revisions_max=5))
    leader.bus.leader = 2
    leader.put(100)
    await leader.at(0)
    await leader.at(2 * HOUR)
    assert not leader.proposed


async def test_too_many_revisions_are_compacted_a_tenth_at_a_time() -> None:
    leader = Leader(Limits(history_revisions_max=50), NEVER)
    leader.put(54)
    await leader.at(0)
    assert not leader.proposed
    leader.put()
    await leader.at(1)
    assert leader.proposed == [leader.state.revision - 50]


async def test_history_that_is_too_large_is_compacted() -> None:
    leader = Leader(Limits(history_size_bytes_max=100_000), NEVER)
    leader.put(9, size=10_000)
    leader.put(10)
    size = 0
    while not leader.proposed:
        assert size <= 110_000
        leader.put(size=10_000)
        size = leader.state.history_size_bytes
        await leader.at(0)
    assert size > 110_000
    assert 85_000 < leader.state.history_size_bytes <= 100_000
    assert leader.state.revision > leader.state.compacted_revision


async def test_a_state_near_its_quota_is_compacted_before_writes_are_refused() -> None:
    quota = 1_000_000
    leader = Leader(Limits(state_size_bytes_max=quota), NEVER)
    size = 0
    while not leader.proposed:
        assert size <= 0.9 * quota
        leader.put(size=10_000)
        size = leader.state.size_bytes
        await leader.at(0)
    assert size > 0.9 * quota
    assert 0.75 * quota < leader.state.size_bytes <= 0.8 * quota
    for _ in range(1_000):
        leader.put(size=10_000)
        await leader.at(0)
        assert leader.state.size_bytes <= 0.92 * quota


async def test_some_history_is_kept_even_near_the_quota() -> None:
    quota = 1_000_000
    leader = Leader(Limits(state_size_bytes_max=quota), NEVER)
    leader.put(97, size=10_000, distinct=True)
    leader.put(200, size=1)
    await leader.at(0)
    assert 0.04 * quota < leader.state.history_size_bytes <= 0.05 * quota


@pytest.mark.parametrize(
    ("share", "kept"), [(0.5, True), (0.92, True), (0.97, False), (1.1, False)]
)
async def test_a_large_delete_is_compacted_at_once_only_if_it_blocks_writes(share, kept) -> None:
    quota = 10_000_000
    leader = Leader(Limits(state_size_bytes_max=quota), NEVER)
    state = leader.state
    while state.size_bytes - state.history_size_bytes < share * quota:
        leader.put(size=100_000, distinct=True)
    state.apply(bundle([Write(DeleteRange(with_prefix(b"/")))]))
    for now in range(3):
        await leader.at(now)
    assert (state.compacted_revision < state.revision) == kept
    assert state.size_bytes < 0.95 * quota


async def test_the_last_revision_is_kept_if_dropping_it_would_not_help() -> None:
    leader = Leader(Limits(state_size_bytes_max=1_000_000), NEVER)
    leader.put(100, size=10_000, distinct=True)
    leader.put(size=200_000)
    leader.put()
    await leader.at(0)
    await leader.at(1)
    assert leader.state.compacted_revision == leader.state.revision - 1


@pytest.mark.parametrize("members", ["a", "abc"])
async def test_a_cluster_compacts_old_history(members: str) -> None:
    timing = Timing(history_age_ms_max=100, session_check_ms=5)
    async with Bus(members, timing=timing) as bus:
        for i in range(20):
            deadline = asyncio.get_running_loop().time() + 5
            await bus.nodes[0].propose(Write(Put(b"/%d" % i, b"")), deadline)
        await until(lambda: all(node.state.compacted_revision >= 20 for node in bus.nodes), 5)
        assert all(node.state.history_size == 1 for node in bus.nodes)


async def test_one_compaction_at_a_time() -> None:
    leader = Leader(Limits(history_revisions_max=5), NEVER)
    leader.refusing = True
    leader.put(100)
    await leader.at(0)
    await leader.at(1)
    assert len(leader.proposed) == 1
