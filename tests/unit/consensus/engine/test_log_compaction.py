import asyncio
import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from coordinator.consensus.interface import Role
from coordinator.errors import RequestError
from tests.unit.consensus.stage import Stage
from tests.unit.consensus.toy import ToyCapture


async def alone(stage: Stage) -> Stage:
    """A cluster of one member, which leads."""
    stage.engine.replica.core._SyncObj__raftElectionDeadline = 0
    await stage.until(lambda: stage.engine.status.role is Role.LEADER)
    await stage.settle()
    return stage


async def fill(stage: Stage, size_bytes: int) -> None:
    """Proposes entries of this total size and waits until they are applied."""
    for _ in range(size_bytes // 1_000):
        stage.engine.propose(b"x" * 1_000)
    last = stage.engine.status.last_index
    await stage.until(lambda: stage.engine.status.applied_index == last)
    await stage.settle()


def size_of(stage: Stage, prefix: str) -> int:
    """Returns the total size of the files with a prefix. They are removed on another thread."""
    names = [name for name in stage.disk.names() if name.startswith(prefix)]
    with contextlib.suppress(FileNotFoundError):
        return sum(stage.disk.size(name) for name in names)
    return -1


async def test_the_journal_stays_bounded(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
        limit = stage.settings.journal_size_bytes_max
        for _ in range(40):
            await fill(stage, limit // 4)
            await stage.until(lambda: stage.engine.replica.log_compaction._writing is None)
        await stage.settle()
        status = stage.engine.status
        assert status.snapshot_index > 1
        assert status.journal_size_bytes < sum(map(len, stage.application.slices()))
        await stage.until(lambda: size_of(stage, "journal-") == status.journal_size_bytes)
        assert size_of(stage, "snapshot-") == status.snapshot_size_bytes
        applied = stage.application.applied
    again = Stage(tmp_path, 1, stage.disk)
    async with again:
        assert again.application.restored == [status.snapshot_index]
        await alone(again)
        assert again.application.applied == applied


async def fill_slowly(stage: Stage, size_bytes: int) -> None:
    """Like `fill`, but lets the member take snapshots when they are due."""
    step = stage.settings.journal_size_bytes_max // 8
    for _ in range(0, size_bytes, step):
        await fill(stage, step)
        await stage.until(lambda: stage.engine.replica.log_compaction._writing is None)


def keep_last(stage: Stage, count: int, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Makes the state consist of the last `count` entries; returns a list of the indexes of all further captures."""
    captures: list[int] = []

    def capture() -> ToyCapture:
        captures.append(stage.engine.status.applied_index)
        return ToyCapture(stage.application.applied[-count:])

    monkeypatch.setattr(stage.application, "capture", capture)
    return captures


@pytest.mark.ci
async def test_the_interval_of_snapshots_grows_with_the_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Stage(tmp_path, 1) as stage:
        await alone(stage)
        limit = stage.settings.journal_size_bytes_max
        counts = []
        for entries in (50, 5 * limit // 1_000):
            captures = keep_last(stage, entries, monkeypatch)
            await fill_slowly(stage, 5 * limit)
            await stage.engine.compact_now()
            captures.clear()
            await fill_slowly(stage, 40 * limit)
            counts.append(len(captures))
            assert stage.engine.replica.journal.memory_size_bytes < 1.5 * limit
        assert 40 <= counts[0] <= 80, "one for each `limit`, less what the journal keeps"
        assert 6 <= counts[1] <= 10


@pytest.mark.ci
async def test_a_restarted_member_knows_the_size_of_its_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Stage(tmp_path, 1) as stage:
        await alone(stage)
        limit = stage.settings.journal_size_bytes_max
        await fill_slowly(stage, 5 * limit)
        await stage.engine.compact_now()
    async with Stage(tmp_path, 1, stage.disk) as again:
        await alone(again)
        captures = keep_last(again, 50, monkeypatch)
        await fill_slowly(again, 4 * limit)
        assert not captures
        await fill_slowly(again, 2 * limit)
        assert captures


@pytest.mark.ci
async def test_a_follower_behind_the_log_in_memory_gets_another_snapshot(tmp_path: Path) -> None:
    async with Stage(tmp_path, 1) as stage:
        await alone(stage)
        limit = stage.settings.journal_size_bytes_max
        await fill_slowly(stage, 5 * limit)
        old = await stage.engine.compact_now()
        compaction = stage.engine.replica.log_compaction
        assert compaction.for_follower() is compaction.newest
        await fill_slowly(stage, 3 * limit)
        await stage.until(lambda: stage.engine.replica.core.first_index > old)
        assert compaction.newest_index == old, "the journal on disk still continues it"
        assert compaction.for_follower() is None
        await fill(stage, limit // 2)
        await stage.until(lambda: compaction.newest_index > old)
        assert stage.engine.replica.core.first_index <= compaction.newest_index
        assert compaction.for_follower() is compaction.newest
        applied = stage.application.applied
    async with Stage(tmp_path, 1, stage.disk) as again:
        await alone(again)
        assert again.application.applied == applied


async def test_some_entries_before_the_snapshot_are_kept(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
        await fill(stage, 30_000)
        index = await stage.engine.compact_now()
        first = stage.engine.replica.core.first_index
        kept = index - first
        budget = stage.settings.journal_size_bytes_max // 4
        assert budget - 1_100 < kept * 1_001 <= budget


async def test_the_number_of_kept_entries_is_bounded_too(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    object.__setattr__(stage.settings, "retained_entries", 5)
    async with stage:
        await alone(stage)
        await fill(stage, 20_000)
        index = await stage.engine.compact_now()
        assert stage.engine.replica.core.first_index == index - 5


async def test_without_new_entries_there_is_no_new_snapshot(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
        await fill(stage, 2_000)
        index = await stage.engine.compact_now()
        operations = stage.disk.operations
        assert await stage.engine.compact_now() == index
        assert stage.disk.operations == operations


async def test_a_snapshot_contains_the_state_at_its_start(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
        await fill(stage, 2_000)
        writing = stage.engine.replica.log_compaction.begin()
        assert writing is not None
        assert stage.engine.replica.log_compaction.begin() is writing, "one at a time"
        index = stage.engine.status.applied_index
        await fill(stage, 2_000)
        await writing
        await stage.settle()
        assert stage.engine.status.snapshot_index == index
        applied = stage.application.applied
    again = Stage(tmp_path, 1, stage.disk)
    async with again:
        await alone(again)
        assert again.application.restored == [index]
        assert again.application.applied == applied


async def test_a_snapshot_that_can_not_be_written_stops_the_member(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
        await fill(stage, 2_000)
        stage.disk.sync_error = OSError(5, "Input/output error")
        await stage.engine.compact_now()
        await stage.until(lambda: bool(stage.failures))
        assert "Input/output error" in str(stage.failures[0])


async def test_a_full_disk_for_snapshots_does_not_stop_the_member(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
        await fill(stage, 2_000)
        stage.disk.sync_error = OSError(28, "No space left on device")
        assert await stage.engine.compact_now() == 0
        stage.disk.sync_error = None
        assert "no room to write a snapshot" in caplog.text
        assert not [name for name in stage.disk.names() if name.startswith("snapshot")]
        await fill(stage, 2_000)
        assert await stage.engine.compact_now() == stage.engine.status.applied_index
        assert not stage.failures
        assert stage.application.capture_open.released


async def test_stopping_cancels_a_snapshot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stage = Stage(tmp_path, 1)
    await stage.start()
    await alone(stage)
    await fill(stage, 2_000)

    released: list[object] = []

    class Endless:
        def read(self) -> Callable[[], bytes]:
            return lambda: b"x"

        def supplement(self) -> bytes:
            return b""

        def release(self) -> None:
            released.append(self)

    monkeypatch.setattr(stage.application, "capture", Endless)
    writing = stage.engine.replica.log_compaction.begin()
    assert writing is not None
    await asyncio.sleep(0)
    await stage.stop()
    assert writing.done()
    assert not stage.failures
    assert len(released) == 1
    assert not [name for name in stage.disk.names() if name.startswith("snapshot-")]


async def test_a_snapshot_does_not_wait_for_other_work_on_threads(tmp_path: Path) -> None:
    over = threading.Event()
    loop = asyncio.get_running_loop()
    others = ThreadPoolExecutor(1)
    loop.set_default_executor(others)
    working = loop.run_in_executor(None, over.wait)
    stage = Stage(tmp_path, 1)
    try:
        async with stage:
            await alone(stage)
            await fill(stage, 2_000)
            async with asyncio.timeout(10):
                assert await stage.engine.compact_now() == stage.engine.status.applied_index
    finally:
        over.set()
        await working
    threads = stage.engine.replica.log_compaction._thread._threads
    assert threads
    await stage.until(lambda: not any(thread.is_alive() for thread in threads))


async def test_an_open_snapshot_contains_everything_applied_and_is_kept(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
        await fill(stage, 5_000)
        first = await stage.engine.open_snapshot()
        assert first.index == stage.engine.status.applied_index
        again = await stage.engine.open_snapshot()
        assert again.index == first.index
        again.close()
        content = await first.read(0, first.size)
        await fill(stage, 5_000)
        second = await stage.engine.open_snapshot()
        assert second.index > first.index
        assert await first.read(0, first.size + 1) == content
        name = stage.engine.replica.log_compaction._held[0].snapshot.name
        first.close()
        first.close()
        await fill(stage, 1_000)
        await stage.engine.compact_now()
        assert name not in stage.disk.names()
        second.close()
        assert not stage.engine.replica.log_compaction._held


async def test_a_stopped_member_opens_no_snapshot(tmp_path: Path) -> None:
    stage = Stage(tmp_path, 1)
    async with stage:
        await alone(stage)
    with pytest.raises(RequestError, match="stopping"):
        await stage.engine.open_snapshot()
