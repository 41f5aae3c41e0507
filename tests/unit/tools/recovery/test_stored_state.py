"""Reading the state from a member's data folder."""

from pathlib import Path

import pytest

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.journal import MEMBERS, REGULAR_2, Journal
from coordinator.consensus.member_set import encode_member_set, member_set_of
from coordinator.errors import ConfigError, DamageError
from coordinator.tools.recovery.stored_state import MemberData, open_snapshot
from tests.unit.consensus.faults import FaultDisk
from tests.unit.tools.recovery.stage import (
    IDENTITY,
    PEERS,
    TERM,
    entries,
    state_after,
    write_member,
    write_snapshot,
)


@pytest.mark.parametrize("snapshot_of", [0, 2, 5])
def test_snapshot_and_log_give_the_state_together(snapshot_of: int) -> None:
    disk = FaultDisk()
    write_member(disk, snapshot_of=snapshot_of)
    data = MemberData(disk, IDENTITY)
    assert (data.last_index, data.last_term) == (7, TERM)
    assert data.load().digest() == state_after(entries(5)).digest()


def test_the_last_member_set_applies() -> None:
    disk = FaultDisk()
    write_member(disk)
    journal = Journal(disk, 1 << 20)
    left = member_set_of(PEERS[:2])
    journal.append(MEMBERS + encode_member_set(left), 8, TERM)
    journal.sync()
    data = MemberData(disk, IDENTITY)
    assert data.members == left
    assert data.load().digest() == state_after(entries(5)).digest()


def test_entries_of_the_second_version_are_applied() -> None:
    disk = FaultDisk()
    write_member(disk)
    *_, newest = entries(6)
    journal = Journal(disk, 1 << 20)
    journal.append(REGULAR_2 + newest, 8, TERM)
    journal.sync()
    assert MemberData(disk, IDENTITY).load().digest() == state_after(entries(6)).digest()


def test_a_missing_journal_is_damage() -> None:
    disk = FaultDisk()
    write_member(disk)
    for name in [name for name in disk.names() if name.startswith("journal-")]:
        disk.remove(name)
    with pytest.raises(DamageError, match="missing"):
        MemberData(disk, IDENTITY)


def test_a_file_is_opened_under_any_name(tmp_path: Path) -> None:
    snapshot = write_snapshot(LocalDisk(tmp_path), 3)
    file = (tmp_path / snapshot.name).rename(tmp_path / "backup")
    assert open_snapshot(file).load().key_count == 3
    with pytest.raises(ConfigError, match="can't read"):
        open_snapshot(tmp_path / "nothing")
    file.write_bytes(b"")
    with pytest.raises(DamageError) as raised:
        open_snapshot(file)
    assert "data folder" not in str(raised.value)
