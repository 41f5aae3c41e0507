"""A node and the recovery tools ignore the files that an operator keeps in a data folder, whatever their names."""

from pathlib import Path

import pytest

from coordinator.consensus import journal_end, log_checksums, recovery, staging
from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.folder import FOUNDED, MemberFolder
from coordinator.consensus.segments import UNFINISHED, segment_name
from coordinator.errors import ConfigError
from coordinator.settings.core import Member
from coordinator.tools.recovery.inspection import compare, inspect
from coordinator.tools.recovery.new_cluster import force_new_cluster, restore
from coordinator.tools.recovery.remains import Remains
from coordinator.tools.recovery.stored_state import recover
from tests.unit.tools.recovery.stage import content, write_member, write_snapshot

MARKERS = (
    *(journal_end.END, journal_end.LOST, log_checksums.FILE, recovery.FORKED, FOUNDED, UNFINISHED),
    *("journal.voter-2", "journal.removed-3", "snapshot.new", "snapshot.incoming"),
)
OWN = (*MARKERS, segment_name(9), f"snapshot-{9:016x}", "identity.json", "next.plan.json")
FOREIGN = {
    *(f"{name}{end}" for name in OWN for end in (".bak", "~", " 2", "\n")),
    *(f"{start}{name}" for name in OWN for start in ("old.", "next.old.", "._")),
    *(
        f"{start}{end}"
        for start in ("snapshot", "journal", "next", "identity", "next.snapshot")
        for end in ("-20270104", "-2027-01-04.db", ".db", "-", ".", f"-{9:017x}", f"-{10:016X}")
    ),
    *("journal.voter-", "journal.removed-03", "journal.removed-\N{ARABIC-INDIC DIGIT THREE}"),
}


def start(folder: Path, _: Path) -> object:
    MemberFolder(folder).release()
    found = recover(LocalDisk(folder), owned=True)
    found.repair()
    known = found.position, found.snapshot_damage, found.unmet_voters, {*found.removed_partners}
    found.forget_failed_removals(frozenset((1, 2, 3)))
    found.snapshots.remove_older(write_snapshot(LocalDisk(folder), 5))
    return known


def inspect_folder(folder: Path, _: Path) -> object:
    report = inspect(folder)
    return report.damage, report.snapshots, report.journal


def salvage(folder: Path, _: Path) -> object:
    remains = Remains(folder)
    return [each.path.name for each in remains.snapshots], remains.entries


def force(folder: Path, _: Path) -> object:
    return force_new_cluster(folder).revision, inspect(folder).damage


def restore_into(folder: Path, backup: Path) -> object:
    return restore(backup, folder, "m", [Member("m", "127.0.0.1:1")], token="t")


def inspect_empty(folder: Path, _: Path) -> object:
    with pytest.raises(ConfigError, match="is not the data folder"):
        inspect(folder)
    other = folder.with_name(f"beside-{folder.name}")
    other.mkdir()
    write_member(LocalDisk(other))
    return [each.what.rpartition(": ")[2] for each in compare([folder, other])[0]]


@pytest.mark.parametrize(
    "action", [start, inspect_folder, salvage, force, restore_into, inspect_empty]
)
def test_foreign_files_make_no_difference_and_stay(tmp_path, action):
    backup = tmp_path / write_snapshot(LocalDisk(tmp_path), 20).name
    foreign, results = dict.fromkeys(FOREIGN, backup.read_bytes()), []
    for folder, files in (tmp_path / "plain", {}), (tmp_path / "shared", foreign):
        folder.mkdir()
        if action not in (restore_into, inspect_empty):
            write_member(LocalDisk(folder), snapshot_of=3)
        for name, value in files.items():
            (folder / name).write_bytes(value)
        result, found = action(folder, backup), content(LocalDisk(folder))
        assert {name: found.get(name) for name in files} == files
        results.append((result, found.keys() - files.keys()))
    assert results[0] == results[1]


def test_a_new_cluster_keeps_no_file_of_the_old_log(tmp_path):
    write_member(LocalDisk(tmp_path), snapshot_of=3)
    old = {*MARKERS, *(f"{name}.new" for name in (FOUNDED, "journal.voter-2"))}
    for name in old | {staging.PREFIX + name for name in (*OWN[:-1], "plan.json.new")}:
        (tmp_path / name).touch()
    force_new_cluster(tmp_path)
    assert {*LocalDisk(tmp_path).names()} == {
        *("lock", "identity.json", segment_name(1), f"snapshot-{7:016x}")
    }
