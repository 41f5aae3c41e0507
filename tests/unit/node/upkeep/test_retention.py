"""The leader drops expired versions from the archive.

If the archive is still too large, the application that takes the most space loses versions.
"""

import asyncio
from types import SimpleNamespace

import pytest

from coordinator.node.upkeep import retention
from coordinator.node.upkeep.retention import PERIOD_S, Retention
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import Compact, DeleteRange, Put, Selector, UseVersion, Write
from coordinator.state.machine import StateMachine
from coordinator.state.results import Done, Outcome
from tests.support.bus import Bus
from tests.unit.state.workload import bundle

DAY_MS = 86_400_000
BUSY, NEIGHBOUR, QUIET = b"/config/busy/a.yaml", b"/config/busy/b.yaml", b"/config/quiet/a.yaml"


class Leader:
    """Member 1 as the leader, with clocks that the test controls."""

    def __init__(self, **limits):
        self.bus = Bus("ab")
        self.bus.leader = self.bus.term = 1
        self.state = StateMachine()
        self.time_ms, self.now, self.proposed = 1, 0.0, []
        self.written_ms = {}
        ages = SimpleNamespace(age_ms=lambda revision: self.time_ms - self.written_ms[revision])
        self.retention = Retention(
            self.bus.members[0], self.state, Limits(**limits), Timing(), self._offer, ages
        )
        self.run(UseVersion(3))

    def _offer(self, command):
        self.proposed.append(command)
        self.run(command)
        future = asyncio.get_running_loop().create_future()
        future.set_result(Outcome(1, 1, self.state.revision, Done()))
        return future

    def run(self, *commands):
        for batch in self.state.apply(bundle(commands, self.time_ms)).batches:
            self.written_ms[batch.revision] = self.time_ms

    def put(self, key, count, size=0):
        self.run(*(Write(Put(key, (b"%d" % number).ljust(size))) for number in range(count)))

    async def settle(self):
        """Compacts history, and checks until nothing more is proposed."""
        self.run(Compact(self.state.revision))
        idle = 0
        while idle < 5:
            count = len(self.proposed)
            self.now += PERIOD_S
            self.retention.check(self.now)
            await asyncio.sleep(0)
            idle = 0 if len(self.proposed) > count else idle + 1
            assert count < 1000

    def kept(self, key):
        return [int(kv.value) for kv, _ in self.state.versions_of(key) if kv.version]


async def test_the_last_100_versions_are_kept_and_all_of_30_days(reported):
    leader = Leader()
    leader.put(BUSY, 150)
    leader.put(QUIET, 3)
    leader.time_ms += 30 * DAY_MS - 1
    await leader.settle()
    assert leader.kept(BUSY) == list(range(150)) and not leader.proposed
    leader.time_ms += 1
    await leader.settle()
    assert leader.kept(BUSY) == list(range(49, 150))
    assert leader.kept(QUIET) == [0, 1, 2]
    assert reported() == ["archived versions"]


async def test_the_age_of_a_version_counts_from_its_replacement():
    leader = Leader(archive_versions_min=0)
    leader.put(QUIET, 2)
    leader.time_ms += 100 * DAY_MS
    leader.run(Write(DeleteRange(Selector(QUIET))))
    await leader.settle()
    assert leader.kept(QUIET) == [1]


async def test_all_keys_are_reached_by_small_commands(monkeypatch):
    monkeypatch.setattr(retention, "PAGE_KEYS", 2)
    monkeypatch.setattr(retention, "RECORDS_MAX", 4)
    leader = Leader(archive_versions_min=1)
    keys = [b"/flags/%d" % number for number in range(5)]
    for key in keys:
        leader.put(key, 8)
    leader.time_ms += 31 * DAY_MS
    await leader.settle()
    assert [leader.kept(key) for key in keys] == [[6, 7]] * 5
    assert len(leader.proposed) >= 30 / 4


async def test_a_busy_document_loses_its_own_versions():
    leader = Leader(archive_size_bytes_max=100_000)
    leader.put(QUIET, 10, 1000)
    leader.put(NEIGHBOUR, 10, 1000)
    leader.put(BUSY, 500, 1000)
    await leader.settle()
    assert 90_000 < leader.state.archive.size_bytes <= 100_000
    assert leader.kept(QUIET) == leader.kept(NEIGHBOUR) == list(range(10))
    assert leader.kept(BUSY)[-40:] == list(range(460, 500))


@pytest.mark.ci
async def test_an_application_with_many_small_documents_loses_its_own_versions():
    leader = Leader(archive_size_bytes_max=100_000)
    leader.put(QUIET, 20, 1000)
    for number in range(500):
        key = b"/config/busy/%d" % number
        leader.run(Write(Put(key, b"")), Write(DeleteRange(Selector(key))))
    await leader.settle()
    assert leader.state.archive.size_bytes <= 100_000
    assert leader.kept(QUIET) == list(range(20))


async def test_equally_busy_applications_share_the_space():
    leader = Leader(archive_size_bytes_max=100_000)
    leader.put(QUIET, 200, 1000)
    leader.put(BUSY, 300, 1000)
    await leader.settle()
    assert abs(len(leader.kept(QUIET)) - len(leader.kept(BUSY))) <= 1


async def test_not_even_the_names_of_applications_exceed_the_size():
    leader = Leader(archive_size_bytes_max=1000)
    for number in range(200):
        leader.put(b"/config/%d/a" % number, 2)
    await leader.settle()
    assert leader.state.archive.size_bytes <= 1000


async def test_the_archive_gives_way_when_the_state_nears_its_quota():
    leader = Leader(state_size_bytes_max=1_000_000)
    leader.put(BUSY, 100, 10_000)
    await leader.settle()
    assert 700_000 < leader.state.size_bytes <= 800_000


async def test_a_follower_proposes_nothing():
    leader = Leader(archive_size_bytes_max=1000)
    leader.bus.leader = 2
    leader.put(BUSY, 100)
    await leader.settle()
    assert not leader.proposed
