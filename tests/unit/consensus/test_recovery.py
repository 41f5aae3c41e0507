import contextlib
import random
from pathlib import Path

import pytest

from coordinator.consensus.folder import Storage, partner_of
from coordinator.consensus.journal import NO_OP, REGULAR, Journal
from coordinator.consensus.journal_end import END, LOST
from coordinator.consensus.member_set import member_set_of, with_learner, without
from coordinator.consensus.segments import PREFIX
from coordinator.consensus.settings import EngineSettings
from coordinator.consensus.snapshots import Description, Snapshot
from coordinator.errors import DamageError, HistoryForked
from tests.unit.consensus.faults import Crash, FaultDisk
from tests.unit.consensus.stage import make_peers


def start(disk: FaultDisk, members: int = 3) -> Storage:
    settings = EngineSettings("n1", make_peers(members), 5, Path(), "", journal_size_bytes_max=1)
    storage = Storage(settings, disk)
    if not storage.journal.entries:
        storage.journal.append(NO_OP, 1, 0)
    storage.finish_recovery()
    return storage


def write(journal: Journal, count: int, size: int = 300) -> None:
    for _ in range(count):
        journal.append(REGULAR + b"x" * size, journal.last_index + 1, journal.term)
        journal.sync()


def used(members: int = 3, count: int = 30) -> tuple[FaultDisk, Storage]:
    disk = FaultDisk()
    storage = start(disk, members)
    storage.journal.set_state(4, 1)
    write(storage.journal, count)
    return disk, storage


def segments(disk: FaultDisk) -> list[str]:
    return sorted(name for name in disk.names() if name.startswith(PREFIX))


def files(disk: FaultDisk) -> dict[str, bytes]:
    return {name: disk.read(name) for name in disk.names()}


def snapshot(storage: Storage, index: int) -> Snapshot:
    return storage.snapshots.write(Description(index, 4, member_set_of(make_peers(3))), [b"state"])


def shorten(disk: FaultDisk, how: str) -> None:
    name = segments(disk)[-1]
    content = disk.files[name].content
    last_frame = content.rindex(b"\xc0Frm")
    if how in ("newest file", "all files"):
        for each in segments(disk) if how == "all files" else [name]:
            disk.remove(each)
    elif how == "zeros":
        content[last_frame:] = bytes(len(content) - last_frame)
    elif how == "flipped bit":
        disk.flip(name, len(content) - 1)
    else:
        disk.truncate(name, {"at a frame": last_frame, "in a frame": 500, "empty": 0}[how])


WAYS = ["newest file", "all files", "zeros", "flipped bit", "at a frame", "in a frame", "empty"]


@pytest.mark.parametrize("how", WAYS)
def test_a_shortened_journal_is_noticed_until_the_member_has_caught_up(how: str) -> None:
    disk, _ = used()
    shorten(disk, how)
    for _ in range(3):
        storage = start(disk)
        assert storage.recovery.lost is not None and storage.recovery.lost.position == (4, 31)
        assert (storage.journal.term, storage.journal.vote) == (4, 1)
        write(storage.journal, 40)
        disk.lose_power(random.Random(1))
    start(disk).recovery.forget_loss()
    assert start(disk).recovery.lost is None


@pytest.mark.parametrize("how", WAYS)
def test_the_only_voter_refuses_a_shortened_journal_and_changes_nothing(how: str) -> None:
    disk, _ = used(members=1)
    shorten(disk, how)
    before = files(disk)
    with pytest.raises(DamageError, match="but went up to entry 31"):
        start(disk, members=1)
    assert files(disk) == before


def test_a_founder_that_has_lost_the_addition_of_others_is_not_alone() -> None:
    disk, storage = used(members=1)
    storage.folder_ids.members[2] = 22
    storage.folder_ids.store()
    shorten(disk, "all files")
    assert start(disk, members=1).recovery.lost is not None


@pytest.mark.parametrize("members", [1, 3])
def test_a_lost_vote_is_restored(members: int) -> None:
    disk, storage = used(members)
    storage.journal.set_state(9, 2)
    storage.journal.sync()
    shorten(disk, "at a frame")
    again = start(disk, members)
    assert (again.journal.term, again.journal.vote) == (9, 2)
    assert (LOST in disk.names()) == (members > 1)


def test_a_lost_vote_outlasts_a_power_failure_during_the_start() -> None:
    disk, storage = used()
    storage.journal.set_state(9, 2)
    storage.journal.sync()
    shorten(disk, "at a frame")
    Storage(EngineSettings("n1", make_peers(3), 5, Path(), ""), disk)
    disk.truncate(END, 0)
    journal = start(disk).journal
    assert (journal.term, journal.vote) == (9, 2)


@pytest.mark.parametrize("uncertainty", ["", "reboot", "earlier release", "no boot id"])
def test_a_record_is_exact_if_the_loss_is_found_in_the_same_boot(uncertainty, monkeypatch) -> None:
    if uncertainty == "no boot id":
        monkeypatch.setattr(FaultDisk, "boot_id", lambda _: b"")
    disk, _ = used()
    disk.boots += uncertainty == "reboot"
    if uncertainty == "earlier release":
        disk.truncate(END, disk.size(END) - 4)
    shorten(disk, "all files")
    start(disk)
    disk.boots += 1
    write(start(disk).journal, 2)
    shorten(disk, "at a frame")
    lost = start(disk).recovery.lost
    assert lost is not None and (lost.position, lost.exact) == ((4, 31), not uncertainty)


def test_only_one_of_two_members_has_a_partner() -> None:
    one, two, three = (member_set_of(make_peers(count)) for count in (1, 2, 3))
    shrunk, growing = without(three, 3), with_learner(two, make_peers(3)[2])
    assert partner_of(1, (two, two), [2]) == partner_of(1, (shrunk, shrunk), [2, 3]) == 2
    assert partner_of(1, (two, two), [2, 3]) is None
    for member_sets in ((one, two), (two, growing), (three, shrunk), (two, without(two, 2))):
        assert partner_of(1, member_sets, [2]) is None


def test_lost_entries_that_a_snapshot_has_are_no_loss() -> None:
    disk, storage = used(members=1)
    snapshot(storage, 31)
    shorten(disk, "at a frame")
    assert start(disk, members=1).recovery.lost is None


def test_the_loss_of_a_whole_file_is_noticed_after_a_power_failure() -> None:
    disk, _ = used()
    record = disk.files[END]
    record.content = record.stored.copy()
    shorten(disk, "newest file")
    assert start(disk).recovery.lost is not None


@pytest.mark.ci
def test_no_crash_or_power_failure_looks_like_a_loss() -> None:
    for crash_at in range(1, 120):
        disk, _ = used(members=1, count=2)
        chance = random.Random(crash_at)
        for operations in (crash_at, chance.randint(1, 12)):
            disk.crash_at = disk.operations + operations
            with contextlib.suppress(Crash):
                write(start(disk, members=1).journal, 60)
            disk.lose_power(chance)
        start(disk, members=1)


def test_a_write_takes_one_sync() -> None:
    disk, storage = used(count=1)
    before = disk.syncs
    write(storage.journal, 5, size=1)
    assert disk.syncs - before == 5


def test_a_release_without_the_record_may_write_in_between() -> None:
    disk, _ = used(members=1)
    earlier = Journal(disk, 4_096)
    earlier.cut(20)
    earlier.set_state(5, 0)
    write(earlier, 2)
    assert start(disk, members=1).journal.position == (5, 21)


def test_the_record_of_an_earlier_folder_does_not_count() -> None:
    earlier, _ = used(members=1)
    disk, _ = used(members=1, count=1)
    disk.overwrite(END, earlier.read(END))
    assert start(disk, members=1).recovery.lost is None


def test_the_commit_index_is_recorded_without_a_sync() -> None:
    disk, storage = used(count=2)
    before = disk.syncs
    storage.journal.append(REGULAR, 4, 4)
    storage.journal.commit_index = 4
    record = storage.journal.record_commit()
    assert record is not None and storage.journal.record_commit() is None
    record()
    assert disk.syncs == before
    assert start(disk).journal.commit_index == 3


@pytest.mark.parametrize("missing", [False, True])
@pytest.mark.parametrize("older", [False, True])
def test_a_complete_journal_makes_up_for_a_bad_snapshot(missing: bool, older: bool) -> None:
    disk, storage = used(count=30 if older else 8)
    base = snapshot(storage, 29) if older else None
    bad = snapshot(storage, storage.journal.last_index)
    storage.journal.drop_before(bad.index)
    storage.journal.sync()
    if missing:
        disk.remove(bad.name)
    else:
        disk.flip(bad.name, 20)
    for _ in range(2):
        again = start(disk)
        assert again.newest == base and again.journal.last_index == bad.index
        assert again.journal.first_index <= (base.index if base else 1)
    assert (f"damaged-{bad.name}" in disk.names()) != missing


def test_a_small_journal_keeps_its_first_file() -> None:
    disk, _ = used(count=3)
    storage = start(disk)
    write(storage.journal, 3)
    bad = snapshot(storage, 7)
    storage.journal.drop_before(7)
    storage.journal.sync()
    disk.flip(bad.name, 20)
    assert len(segments(disk)) == 2 and start(disk).journal.first_index == 1


def test_a_journal_that_ends_before_a_bad_snapshot_does_not_make_up_for_it() -> None:
    disk, storage = used(count=8)
    bad = snapshot(storage, 50)
    disk.flip(bad.name, 20)
    with pytest.raises(DamageError, match=bad.name):
        start(disk)


def test_log_checksums_outlast_the_files_of_their_entries() -> None:
    disk, storage = used()
    before = storage.journal.log_checksums.up_to(31)
    store = storage.journal.log_checksums.storing(snapshot(storage, 31).index)
    assert store is not None and storage.journal.log_checksums.storing(31) is None
    store()
    storage.journal.drop_before(31)
    storage.journal.sync()
    assert [mark.index for mark in before] == [1, 2, 3]
    assert start(disk).journal.log_checksums.up_to(31) == before
    disk.flip("journal.landmarks", 20)
    assert start(disk).journal.log_checksums.up_to(3) == []


def test_a_member_that_has_stopped_for_a_fork_does_not_start_again() -> None:
    disk, storage = used(count=1)
    storage.note_fork("its leader lacks entry 2")
    with pytest.raises(HistoryForked, match="its leader lacks entry 2"):
        start(disk)
