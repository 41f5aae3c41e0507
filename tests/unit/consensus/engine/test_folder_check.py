"""Members that start with another data folder than before are ignored, and informed of this."""

import errno
import random
from pathlib import Path

import msgspec
import pytest

from coordinator.consensus.codec import (
    FolderRefusal,
    Payload,
    Vote,
    folder_notice,
    read_folder_notice,
)
from coordinator.consensus.folder_ids import FOLDERS, FolderIds
from coordinator.consensus.interface import Role
from coordinator.errors import DamageError, FolderReplaced
from coordinator.node.messages import ConnectionLost, encode_message
from tests.unit.consensus.faults import Crash, FaultDisk
from tests.unit.consensus.stage import Stage


class FirstReport(msgspec.Struct, array_like=True, tag="l"):
    """`ConnectionLost`, as releases without folder ids read it."""

    attachments: tuple[tuple[int, int], ...]


async def ask_for_votes(stage: Stage) -> Vote:
    """Returns the vote that makes this member the leader."""
    return Vote(await stage.campaign())


async def test_each_connection_begins_with_the_id_of_the_folder(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disconnect(2)
        stage.connect(2)
        ids = [read_folder_notice(notice) for notice in stage.folder_notices]
        assert ids == 3 * [FolderIds(stage.disk, stage.settings.cluster_key, new=False).own]


async def test_another_folder_of_a_member_is_refused_after_a_restart(
    tmp_path: Path, caplog
) -> None:
    async with Stage(tmp_path) as stage:
        stage.receive(2, folder_notice(5))
        await stage.until(lambda: b'"2":5' in stage.disk.read(FOLDERS))
    async with Stage(tmp_path, disk=stage.disk) as stage:
        vote = await ask_for_votes(stage)
        stage.receive(2, folder_notice(6))
        assert stage.take(FolderRefusal) == [FolderRefusal()]
        assert f"member {stage.settings.peers[1].name} has lost its data" in caplog.text
        stage.receive(2, vote)
        await stage.settle()
        assert stage.role() is Role.CANDIDATE
        stage.disconnect(2)
        stage.connect(2)
        stage.receive(2, folder_notice(5))
        stage.receive(2, vote)
        await stage.until(lambda: stage.role() is Role.LEADER)


async def test_no_vote_counts_before_the_folder_id_is_on_disk(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        vote = await ask_for_votes(stage)
        stage.disk.hold_syncs()
        stage.receive(2, folder_notice(5))
        stage.receive(2, vote)
        await stage.settle()
        assert stage.role() is Role.CANDIDATE
        stage.disconnect(2)
        stage.connect(2)
        stage.receive(2, folder_notice(5))
        stage.receive(2, vote)
        await stage.settle()
        assert stage.role() is Role.CANDIDATE
        stage.disk.release_syncs()
        await stage.until(lambda: stage.role() is Role.LEADER)


async def test_messages_of_a_lost_connection_are_dropped(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        vote = await ask_for_votes(stage)
        stage.disk.hold_syncs()
        stage.receive(2, folder_notice(5))
        stage.receive(2, vote)
        stage.disconnect(2)
        stage.disk.release_syncs()
        await stage.until(lambda: b'"2":5' in stage.disk.read(FOLDERS))
        await stage.settle()
        assert stage.role() is Role.CANDIDATE


async def test_a_member_of_an_earlier_release_takes_part(tmp_path: Path) -> None:
    """It sends no id, and reads the one that it receives as a message without effect."""
    async with Stage(tmp_path) as stage:
        stage.receive(2, await ask_for_votes(stage))
        await stage.settle()
        assert stage.role() is Role.LEADER
        assert msgspec.msgpack.decode(
            stage.folder_notices[0].content, type=FirstReport
        ) == FirstReport(())


@pytest.mark.parametrize("streams", [(), ((1, 2),), ((2**63, 2**63),)])
def test_a_report_of_streams_is_not_taken_for_a_notice(streams) -> None:
    assert read_folder_notice(Payload(encode_message(ConnectionLost((), streams)))) is None


async def test_a_refused_member_stops(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.receive(2, FolderRefusal())
        assert isinstance(stage.failures[0], FolderReplaced)


async def test_a_member_that_can_not_store_an_id_stops(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disk.sync_error = OSError(errno.EIO, "broken")
        stage.receive(2, folder_notice(5))
        await stage.until(lambda: bool(stage.failures))
        assert "can't write to the data folder: " in str(stage.failures[0])


def test_ids_belong_to_one_owner_of_the_folder() -> None:
    disk = FaultDisk()
    ids = FolderIds(disk, 7, new=True)
    ids.members[2] = 5
    ids.store()
    same = FolderIds(disk, 7, new=False)
    assert (same.own, same.members) == (ids.own, {2: 5})
    for other in (FolderIds(disk, 8, new=False), FolderIds(disk, 7, new=True)):
        assert other.own != ids.own and not other.members


@pytest.mark.parametrize(
    "content", [b"", b"{}", b'{"format":0,"cluster_key":7,"own":1,"members":{}}']
)
def test_a_damaged_file_is_reported(content: bytes) -> None:
    disk = FaultDisk()
    disk.append(FOLDERS, content)
    with pytest.raises(DamageError, match=f"{FOLDERS} can't be read"):
        FolderIds(disk, 7, new=False)


@pytest.mark.parametrize("operation", [1, 2, 3, 4])
@pytest.mark.parametrize("seed", range(8))
def test_what_was_read_after_a_crash_survives_a_power_failure(seed: int, operation: int) -> None:
    """A killed process may leave a file that can be read, but is not on disk."""
    disk = FaultDisk()
    ids = FolderIds(disk, 7, new=True)
    ids.store()
    ids.members[2] = 5
    disk.crash_at = disk.operations + operation
    with pytest.raises(Crash):
        ids.store()
    disk.crash_at = None
    started = FolderIds(disk, 7, new=False)
    started.store()
    disk.lose_power(random.Random(seed))
    again = FolderIds(disk, 7, new=False)
    assert (again.own, again.members) == (started.own, started.members)
