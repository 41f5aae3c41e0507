"""Which messages wait for the disk. Member 1 is real, with a disk whose syncs can be blocked."""

import asyncio
import contextlib
import math
import threading
import time
from collections.abc import AsyncIterator, Sequence
from itertools import chain
from pathlib import Path

import pytest

from coordinator.consensus.codec import (
    Append,
    AppendAck,
    Message,
    PreVote,
    PreVoteGrant,
    RequestVote,
    Vote,
)
from coordinator.consensus.engine import durability
from coordinator.consensus.engine.disk_speed import DiskSpeed
from coordinator.consensus.engine.durability import Durability, JournalThread
from coordinator.consensus.interface import Role
from coordinator.consensus.journal import Journal
from coordinator.metrics.measures import SHORT_S, Histogram
from tests.support.waiting import until
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import Stage


class Bench:
    """A journal and its `Durability` without an engine; `sent` are the sent messages."""

    def __init__(self, proof: float = math.inf) -> None:
        self.sent: list[tuple[int, Message]] = []
        self.disk = FaultDisk()
        self.journal = Journal(self.disk, 1 << 20)
        self.synced = asyncio.Event()
        self.durations = Histogram(SHORT_S)
        self.failures: list[BaseException] = []
        self.durability = Durability(
            self.journal,
            self.send,
            self.durations,
            DiskSpeed(proof),
            now=time.monotonic,
            synced=self.synced.set,
            failed=self.failures.append,
        )

    def send(self, member: int, message: Message) -> bool:
        self.sent.append((member, message))
        return True

    def write(self) -> None:
        """Changes the journal, so that later messages wait for another sync."""
        self.journal.append(b"x", self.journal.last_index + 1, 1)

    def hold(self, *messages: tuple[int, Message]) -> None:
        for member, message in messages:
            self.durability.hold(member, message)

    async def sync(self) -> list[tuple[int, Message]]:
        """Completes one sync; returns the messages sent after it."""
        self.synced.clear()
        self.durability.tick()
        await self.synced.wait()
        self.durability.tick()
        assert not self.failures
        taken, self.sent = self.sent, []
        return taken


@contextlib.asynccontextmanager
async def open_bench(proof: float = math.inf) -> AsyncIterator[Bench]:
    bench = Bench(proof)
    yield bench
    await bench.durability.stop()


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the loop wait for the end of a sync, however busy the machine is."""
    monkeypatch.setattr(durability, "DISK_SLOW_S", 60)


async def test_syncs_are_timed() -> None:
    async with open_bench() as bench:
        for _ in range(3):
            bench.write()
            await bench.sync()
        assert bench.durations.count == 3 and bench.durations.sum_s > 0


@pytest.mark.parametrize("kind", ["vote", "acknowledgement"])
async def test_a_sync_releases_exactly_the_messages_that_it_covers(kind: str) -> None:
    def make(number: int) -> Message:
        return Vote(number) if kind == "vote" else AppendAck(1, False, 0, number)

    async with open_bench() as bench:
        bench.write()
        bench.hold((2, make(1)))
        covering = bench.journal.start_sync()
        assert covering is not None
        bench.write()
        bench.hold((3, make(2)))
        bench.durability.tick()
        assert not bench.sent
        covering.run()
        bench.journal.finish_sync(covering)
        bench.durability.tick()
        assert bench.sent == [(2, make(1))]
        bench.sent.clear()
        assert await bench.sync() == [(3, make(2))]


async def test_only_the_highest_of_several_acknowledgements_is_sent() -> None:
    """The last message held may acknowledge less, because it can reply to an older message."""
    async with open_bench() as bench:
        bench.write()
        bench.hold(
            (2, AppendAck(1, False, 0, 9)),
            (3, AppendAck(1, False, 0, 4)),
            (2, AppendAck(1, False, 0, 7)),
            (3, AppendAck(1, False, 0, 5)),
        )
        assert await bench.sync() == [
            (2, AppendAck(1, False, 0, 9)),
            (3, AppendAck(1, False, 0, 5)),
        ]


async def test_an_acknowledgement_of_a_newer_term_replaces_one_of_a_higher_index() -> None:
    async with open_bench() as bench:
        bench.write()
        bench.hold((2, AppendAck(1, False, 0, 9)), (2, AppendAck(2, False, 0, 7)))
        assert await bench.sync() == [(2, AppendAck(2, False, 0, 7))]


async def test_all_rejections_and_votes_are_sent_in_order() -> None:
    async with open_bench() as bench:
        bench.write()
        held: list[tuple[int, Message]] = [
            (2, AppendAck(1, True, 9, 3)),
            (2, Vote(1)),
            (2, AppendAck(1, True, 8, 2)),
        ]
        bench.hold(*held)
        assert await bench.sync() == held


async def test_a_follower_does_not_acknowledge_before_its_fsync(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disk.hold_syncs()
        stage.append(2, 1, (1, 0), 1, (1, b"a"))
        await stage.settle()
        assert stage.engine.busy
        assert not stage.take(AppendAck)
        stage.append(2, 1, (2, 1), 1, (1, b"b"))
        await stage.settle()
        assert not stage.take(AppendAck)
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.take(AppendAck)[-1] == AppendAck(1, False, 0, 3)
        assert stage.disk.syncs >= 3


async def test_an_acknowledgement_waits_for_the_fsync_that_covers_it(tmp_path: Path) -> None:
    """A running sync does not cover later entries."""
    async with Stage(tmp_path) as stage:
        stage.disk.hold_syncs()
        stage.append(2, 1, (1, 0), 1, (1, b"a"))
        await stage.settle()
        stage.append(2, 1, (2, 1), 1, (1, b"b"))
        await stage.settle()
        ready = stage.application.ready_count
        stage.disk.release_one_sync()
        await stage.until(lambda: stage.application.ready_count > ready)
        await stage.settle()
        assert stage.take(AppendAck) == [AppendAck(1, False, 0, 2)]
        stage.disk.release_one_sync()
        await stage.until(lambda: not stage.engine.busy)
        await stage.settle()
        assert stage.take(AppendAck) == [AppendAck(1, False, 0, 3)]


async def test_a_heartbeat_is_answered_at_once_up_to_the_last_sync(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1, (1, b"a"))
        await stage.settle()
        stage.disk.hold_syncs()
        stage.append(2, 1, (2, 1), 1, (1, b"b"))
        await stage.settle()
        stage.clear()
        stage.append(2, 1, (3, 1), 1)
        await stage.settle()
        assert stage.take(AppendAck) == [AppendAck(1, False, 3, 2)]
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.take(AppendAck) == [AppendAck(1, False, 0, 3)]


async def test_a_vote_waits_for_its_fsync(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disk.hold_syncs()
        stage.receive(2, RequestVote(4, 1, 0))
        await stage.settle()
        assert not stage.transport.sent
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.transport.sent == [(2, Vote(4))]


async def test_a_repeated_vote_waits_for_the_same_fsync(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disk.hold_syncs()
        for _ in range(2):
            stage.receive(2, RequestVote(4, 1, 0))
            await stage.settle()
        assert not stage.transport.sent
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.transport.sent == [(2, Vote(4))]


async def test_repeated_messages_are_held_once_while_the_disk_hangs(
    tmp_path: Path,
) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1, (1, b"a"))
        await stage.settle()
        stage.disk.hold_syncs()
        stage.append(2, 1, (2, 1), 1, (1, b"b"))
        await stage.settle()
        for _ in range(1_000):
            stage.append(2, 1, (3, 1), 1)
            stage.receive(3, RequestVote(1, 9, 9))
        assert len(stage.engine.replica.durability._outbox) < 5
        stage.clear()
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.take(AppendAck)[-1] == AppendAck(1, False, 0, 3)
        assert stage.take(Vote) == [Vote(1)]


async def test_vote_requests_wait_for_their_fsync(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disk.hold_syncs()
        stage.engine.replica.core.shorten_election_timeout(0)
        await stage.until(lambda: len(stage.take(PreVote)) > 0)
        stage.receive(2, PreVoteGrant(1))
        await stage.until(lambda: stage.engine.status.role is Role.CANDIDATE)
        await stage.settle()
        assert not stage.take(RequestVote)
        stage.disk.release_syncs()
        await stage.settle()
        assert len(stage.take(RequestVote)) == 2


async def test_a_leader_counts_itself_up_to_its_last_sync(tmp_path: Path) -> None:
    """While its fsync is blocked, one follower and the leader are no quorum, but both followers are."""
    async with Stage(tmp_path) as stage:
        await stage.lead()
        for member in (2, 3):
            stage.acknowledge(member, 2)
        await stage.settle()
        stage.disk.hold_syncs()
        index = stage.engine.propose(b"a")
        assert index == 3
        await stage.settle()
        assert [append.entries for append in stage.take(Append, 2)][-1], "entries leave at once"
        stage.acknowledge(2, index)
        await stage.settle()
        assert stage.engine.status.commit_index == 2
        stage.acknowledge(3, index)
        await stage.settle()
        assert stage.engine.status.commit_index == 3
        assert stage.application.contents == [b"a"]


async def test_a_leader_and_one_follower_commit_once_its_fsync_returns(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await stage.lead()
        stage.disk.hold_syncs()
        index = stage.engine.propose(b"a")
        assert index is not None
        await stage.settle()
        stage.acknowledge(2, index)
        await stage.settle()
        assert stage.engine.status.commit_index < index
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.engine.status.commit_index == index


async def test_a_single_member_commits_what_it_synced(tmp_path: Path) -> None:
    async with Stage(tmp_path, 1) as stage:
        stage.engine.replica.core._SyncObj__raftElectionDeadline = 0
        await stage.until(lambda: stage.engine.status.role is Role.LEADER)
        await stage.settle()
        stage.disk.hold_syncs()
        index = stage.engine.propose(b"a")
        await stage.settle()
        assert stage.application.contents == []
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.application.contents == [b"a"]
        assert stage.engine.status.commit_index == index


async def test_one_sync_runs_at_a_time_and_the_next_covers_everything_new(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await stage.lead()
        stage.disk.hold_syncs()
        ready, syncs = stage.application.ready_count, stage.disk.syncs
        for number in range(50):
            stage.engine.propose(b"%d" % number)
            await stage.settle()
        assert stage.engine.busy
        stage.disk.release_syncs()
        await stage.settle()
        assert stage.disk.syncs == syncs + 2
        assert stage.application.ready_count == ready + 2
        assert not stage.engine.busy


async def test_an_fsync_error_stops_the_member_for_good(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disk.sync_error = OSError(5, "Input/output error")
        stage.append(2, 1, (1, 0), 1, (1, b"a"))
        await stage.settle()
        await stage.until(lambda: bool(stage.failures))
        assert "Input/output error" in str(stage.failures[0])
        assert not stage.take(AppendAck)
        stage.disk.sync_error = None
        syncs = stage.disk.syncs
        stage.append(2, 1, (2, 1), 1, (1, b"b"))
        await stage.settle()
        assert stage.disk.syncs == syncs, "no second try"
        assert not stage.transport.sent
        assert len(stage.failures) == 1
    assert stage.disk.syncs == syncs


async def test_stopping_syncs_the_rest(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await stage.lead()
        stage.engine.propose(b"a")
    again = Stage(tmp_path, disk=stage.disk)
    async with again:
        assert again.log()[-1][1] == b"a"


async def test_old_files_are_removed_one_at_a_time_in_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with open_bench() as bench:
        journal = bench.journal
        journal._segment_size_bytes = 1
        for _ in range(9):
            bench.write()
            await bench.sync()
        files = sorted(journal._disk.names())
        removals: list[list[str]] = []
        remove = journal.remove_segments

        def note(names: Sequence[str]) -> None:
            removals.append(list(names))
            remove(names)

        monkeypatch.setattr(journal, "remove_segments", note)
        journal.drop_before(journal.last_index)
        await bench.sync()
        async with asyncio.timeout(10):
            while len(removals) < 3:
                await asyncio.sleep(0)
    assert [len(names) for names in removals[:3]] == [1, 1, 1]
    assert list(chain(*removals)) == files[:-1], "stopping removes the rest"
    assert not bench.failures


@pytest.mark.usefixtures("patient")
async def test_a_sync_on_the_loop_releases_messages_at_once() -> None:
    async with open_bench(proof=-math.inf) as bench:
        bench.write()
        await bench.sync()  # begins a file, for which the loop never waits
        bench.write()
        bench.hold((2, Vote(1)))
        bench.durability.tick()
        assert not bench.journal.syncing
        bench.durability.tick()
        assert bench.sent == [(2, Vote(1))]


@pytest.mark.usefixtures("patient")
async def test_a_sync_on_the_loop_lets_messages_leave_before() -> None:
    async with open_bench(proof=-math.inf) as bench:
        bench.write()
        await bench.sync()
        syncs = bench.disk.syncs
        bench.write()
        bench.durability.tick(sending=True)
        assert bench.journal.syncing and bench.disk.syncs == syncs
        await asyncio.sleep(0)
        assert not bench.journal.syncing and bench.disk.syncs == syncs + 1


@pytest.mark.usefixtures("patient")
async def test_stopping_completes_a_sync_that_waits_for_the_loop() -> None:
    async with open_bench(proof=-math.inf) as bench:
        bench.write()
        await bench.sync()
        bench.write()
        bench.durability.tick(sending=True)
        syncs = bench.disk.syncs
    assert bench.disk.syncs == syncs + 1 and bench.journal.synced_index == 2


@pytest.mark.parametrize("sending", [False, True])
@pytest.mark.usefixtures("patient")
async def test_an_error_on_the_loop_is_final(sending: bool) -> None:
    async with open_bench(proof=-math.inf) as bench:
        bench.write()
        await bench.sync()
        bench.write()
        bench.hold((2, Vote(1)))
        bench.disk.sync_error = OSError(5, "Input/output error")
        bench.durability.tick(sending=sending)
        await asyncio.sleep(0)
        assert "Input/output error" in str(bench.failures)
        bench.disk.sync_error = None
        bench.durability.abandon()
        syncs = bench.disk.syncs
    assert bench.disk.syncs == syncs and not bench.sent


@pytest.mark.parametrize("fails", [False, True])
async def test_a_sync_that_hangs_on_a_disk_that_was_fast_does_not_freeze_the_loop(
    fails: bool,
) -> None:
    async with open_bench(proof=-math.inf) as bench:
        bench.write()
        await bench.sync()
        bench.write()
        bench.hold((2, Vote(1)))
        bench.disk.hold_syncs()
        # Only so that a frozen loop ends.
        rescue = threading.Timer(10, bench.disk.release_syncs)
        rescue.start()
        bench.durability.tick()
        rescue.cancel()
        assert bench.durability.syncing and not bench.sent
        if fails:
            bench.disk.sync_error = OSError(5, "Input/output error")
        bench.disk.release_syncs()
        if fails:
            await until(lambda: bench.failures)
            assert "Input/output error" in str(bench.failures) and not bench.sent
            return
        assert await bench.sync() == [(2, Vote(1))]
        # The next sync must not be taken for done because the earlier one is.
        bench.write()
        bench.disk.hold_syncs()
        bench.durability.tick()
        assert bench.durability.syncing
        bench.disk.release_syncs()


async def test_the_journal_thread_runs_calls_in_order() -> None:
    thread, loop = JournalThread(), asyncio.get_running_loop()
    seen: list[tuple[int, int]] = []

    def note(number: int) -> int:
        seen.append((number, threading.get_ident()))
        return 2 * number

    jobs = [loop.run_in_executor(thread, note, number) for number in range(20)]
    assert await asyncio.gather(*jobs) == [2 * number for number in range(20)]
    assert [number for number, _ in seen] == list(range(20))
    assert len({ident for _, ident in seen}) == 1 and seen[0][1] != threading.get_ident()
    thread.shutdown()


async def test_a_sync_for_which_the_loop_waits_overtakes_no_call() -> None:
    """Otherwise an older record of the journal's end could overwrite that of the sync."""
    thread, held, seen = JournalThread(), threading.Event(), []
    thread.submit(held.wait)
    thread.submit(seen.append, "record")
    unfinished = thread.run_within(0, lambda: seen.append("sync"))
    held.set()
    await unfinished
    thread.shutdown()
    assert seen == ["record", "sync"]


@pytest.mark.ci
@pytest.mark.timeout(30)
async def test_the_wait_for_a_sync_ends_if_its_time_passes_while_it_begins() -> None:
    thread, disk = JournalThread(), threading.Semaphore(0)
    for _ in range(2000):
        unfinished = thread.run_within(1e-9, disk.acquire)
        assert not unfinished.done()
        disk.release()
        await unfinished
    thread.shutdown()


async def test_the_journal_thread_returns_exceptions_and_continues() -> None:
    thread, loop = JournalThread(), asyncio.get_running_loop()

    def fail() -> None:
        raise OSError(28, "no space left")

    with pytest.raises(OSError, match="no space"):
        await loop.run_in_executor(thread, fail)
    assert await loop.run_in_executor(thread, lambda: 7) == 7
    thread.shutdown()


async def test_the_journal_thread_completes_submitted_calls_before_it_ends() -> None:
    thread, loop = JournalThread(), asyncio.get_running_loop()
    done: list[int] = []
    held = threading.Event()
    loop.run_in_executor(thread, held.wait)
    for number in range(3):
        loop.run_in_executor(thread, done.append, number).cancel()
    thread.shutdown(wait=False)
    held.set()
    thread.shutdown()
    assert done == [0, 1, 2]


def test_the_journal_thread_survives_a_closed_loop() -> None:
    thread, held = JournalThread(), threading.Event()
    done: list[int] = []

    async def begin() -> None:
        loop = asyncio.get_running_loop()
        loop.run_in_executor(thread, held.wait)
        loop.run_in_executor(thread, done.append, 1)

    asyncio.run(begin())
    held.set()
    thread.shutdown()
    assert done == [1]


async def test_no_entry_is_synced_after_a_file_could_not_be_written() -> None:
    def fail() -> None:
        raise OSError("No space left on device")

    bench = Bench()
    bench.write()
    bench.durability.write_file(fail, lambda: None)
    bench.durability.tick()
    await until(lambda: bench.synced.is_set() or len(bench.failures) == 2)
    assert not bench.synced.is_set()
    await bench.durability.stop()
