"""A member that resigns, stops, or can't use its files."""

import asyncio
import errno
from unittest.mock import patch

import pytest

from coordinator.consensus import staging
from coordinator.consensus.codec import TimeoutNow
from coordinator.consensus.folder import MemberFolder
from coordinator.consensus.interface import Remove, Role
from coordinator.consensus.journal import Journal
from coordinator.consensus.member_set import member_set_of
from coordinator.consensus.snapshots import HEADER, TRAILER, Description, SnapshotStore
from coordinator.errors import (
    DamageError,
    FatalError,
    MemberRemoved,
    OutcomeUnknown,
    RequestError,
)
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import Stage, make_peers


@pytest.fixture
async def leader(tmp_path):
    """A leader whose two followers have all its entries."""
    async with Stage(tmp_path) as stage:
        await stage.lead()
        for member in stage.others:
            stage.acknowledge(member, stage.engine.status.last_index)
        await stage.settle()
        yield stage


async def test_a_leader_whose_disk_is_nearly_full_hands_over(leader):
    leader.engine.drop_out(True)
    await leader.until(lambda: leader.kept(TimeoutNow))
    assert leader.engine.propose(b"more") is None


async def test_a_leader_does_not_resign_without_a_fitter_member(leader):
    leader.engine.resign("it is slow", [])
    await leader.settle()
    assert leader.role() is Role.LEADER and not leader.kept(TimeoutNow)
    assert leader.engine.propose(b"more") is not None


async def test_a_stop_leaves_the_outcome_of_a_change_of_members_unknown(leader):
    change = asyncio.create_task(
        leader.engine.change_members(Remove(3), force=False, timeout_s=600)
    )
    await leader.settle()
    await leader.stop()
    assert change.done() and isinstance(change.exception(), OutcomeUnknown)


async def test_a_stopped_member_refuses_calls_and_ignores_late_events(leader):
    engine = leader.engine
    await leader.stop()
    assert not await engine.transfer_leadership(2, 1)
    with pytest.raises(RequestError, match="is stopping"):
        await engine.change_members(Remove(3), force=True, timeout_s=1)
    for event in (engine.peer_refused, engine.peer_cloned, engine.peer_writable):
        event(2)
    engine.resign("it is slow", [2])
    engine.drop_out(True)
    engine.removed()
    engine.fail(FatalError("late"))
    assert not leader.failures


async def test_a_member_that_hears_of_its_removal_stops(leader):
    leader.engine.removed()
    assert [type(each) for each in leader.failures] == [MemberRemoved]
    assert leader.engine.propose(b"more") is None


async def test_only_the_first_failure_is_reported(leader):
    leader.engine.fail(first := FatalError("first"))
    leader.engine.fail(FatalError("second"))
    assert leader.failures == [first]
    assert leader.engine.propose(b"more") is None


async def test_a_backup_is_refused_while_the_disk_has_no_room_for_a_snapshot(leader):
    leader.disk.sync_error = OSError(errno.ENOSPC, "No space left on device")
    with pytest.raises(RequestError) as refused:
        await leader.engine.open_snapshot()
    assert refused.value.reason == "NO_SNAPSHOT" and not leader.failures
    leader.disk.sync_error = None
    snapshot = await leader.engine.open_snapshot()
    status = leader.engine.status
    assert (snapshot.index, snapshot.term) == (status.applied_index, status.term)
    snapshot.close()


async def test_a_member_does_not_start_on_a_disk_that_cannot_sync(tmp_path):
    stage = Stage(tmp_path)
    stage.disk.sync_error = OSError(errno.EIO, "Input/output error")
    with pytest.raises(FatalError, match="Input/output error"):
        await stage.start()


def test_a_folder_with_an_unusable_plan_is_refused_and_unlocked(tmp_path):
    folder = MemberFolder(tmp_path)
    staging.activate(folder.disk)
    folder.release()
    (plan,) = tmp_path.glob(staging.PREFIX + "*")
    plan.write_text('{"format": 0, "files": []}')
    with pytest.raises(DamageError, match="it has format 0"):
        MemberFolder(tmp_path)
    plan.unlink()
    with (
        patch.object(staging, "finish", side_effect=OSError(errno.EIO, "Input/output error")),
        pytest.raises(FatalError, match="Input/output error"),
    ):
        MemberFolder(tmp_path)
    MemberFolder(tmp_path).release()


def test_a_staged_disk_changes_no_file_in_use():
    disk = FaultDisk()
    staged = staging.StagedDisk(disk)
    disk.append("file", b"in use")
    staged.overwrite("file", b"staged")
    staged.truncate("file", 5)
    assert staged.read("file") == b"stage"
    staged.remove("file")
    assert (disk.names(), disk.read("file")) == (["file"], b"in use")


@pytest.mark.parametrize("size", [3, HEADER.size + 100 + TRAILER.size])
def test_a_salvage_of_a_file_that_is_no_snapshot_reports_damage(size):
    disk = FaultDisk()
    disk.append("zeros", bytes(size))
    with pytest.raises(DamageError):
        list(SnapshotStore(disk).unchecked_slices("zeros"))


def test_a_rewritten_snapshot_does_not_hide_damage_of_the_original():
    store = SnapshotStore(disk := FaultDisk())
    snapshot = store.write(Description(5, 1, member_set_of(make_peers(3))), [b"state"])
    disk.append("copy", b"".join(store.rewritten(snapshot, lambda all: map(bytes.upper, all))))
    assert list(store.unchecked_slices("copy")) == [b"STATE"]
    disk.flip(snapshot.name, snapshot.size - 1)
    with pytest.raises(DamageError):
        list(store.rewritten(snapshot, iter))


async def test_a_leader_without_connected_followers_cannot_hand_over(leader):
    for member in leader.others:
        leader.disconnect(member)
    assert not await leader.engine.transfer_leadership(None, 600)
    assert leader.engine.propose(b"more") is not None


async def test_a_follower_confirms_no_leadership(tmp_path):
    async with Stage(tmp_path) as stage:
        assert stage.engine.replica.reads.add_confirmation().result() is None


async def test_a_journal_file_that_cannot_be_removed_stops_the_member(leader):
    object.__setattr__(leader.settings, "retained_entries", 2)
    with patch.object(
        Journal, "remove_segments", side_effect=OSError(errno.EIO, "Input/output error")
    ):
        leader.engine.replica.journal._segment_size_bytes = 100
        for _ in range(10):
            leader.engine.propose(bytes(200))
            await leader.settle()
        for member in leader.others:
            leader.acknowledge(member, leader.engine.status.last_index)
        await leader.settle()
        await leader.engine.compact_now()
        await leader.until(lambda: leader.failures)
    assert "can't remove an old journal file" in str(leader.failures[0])
