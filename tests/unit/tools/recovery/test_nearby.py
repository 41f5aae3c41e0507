"""Recovery commands warn if another copy of the data has newer writes, which the recovery would lose."""

import pytest
from structlog.testing import capture_logs

from coordinator import cli
from coordinator.state.commands import DeleteRange, LeaderElected, Put, Selector, Write
from coordinator.tools.recovery.force_flag import force_once
from coordinator.tools.recovery.remains import Remains
from tests.unit.state.workload import bundle
from tests.unit.tools.recovery.folders import files, run, spoil, write_backup, write_folder
from tests.unit.tools.recovery.stage import TERM, entries


@pytest.mark.parametrize("at_start", [False, True])
def test_an_outdated_survivor_gets_a_warning_first(tmp_path, at_start):
    old = write_folder(tmp_path / "old", contents=entries(2))
    spoil(new := write_folder(tmp_path / "new", contents=entries(5)), b"/k4")
    before = files(new)
    if at_start:
        with capture_logs() as logged:
            force_once(cli.Settings(name=Remains(old).identity.name, data_dir=str(old)))
        first = logged[0]["event"]
    else:
        done = run("force-new-cluster", "--data-dir", old)
        assert done.exit_code == 0
        first = done.output.splitlines()[0]
    assert f"{new} has newer writes" in first and files(new) == before


def test_a_survivor_is_compared_with_the_backups_of_all_members(tmp_path):
    old = write_folder(tmp_path / "old", contents=entries(2))
    backup = write_backup(tmp_path / f"20200101T000000Z-n2-{5:016x}-r6.snapshot", entries(5))
    done = run("force-new-cluster", "--data-dir", old, COORDINATOR_BACKUP_DIR=str(tmp_path))
    assert done.exit_code == 0 and f"{backup} has newer writes" in done.output


def test_other_clusters_and_entries_without_writes_do_not_count(tmp_path):
    own = write_folder(tmp_path / "own", contents=entries(2))
    write_folder(tmp_path / "other", contents=entries(5), key=8)
    write_folder(tmp_path / "longer", contents=[*entries(2), bundle([LeaderElected(TERM, 1)])])
    done = run("force-new-cluster", "--data-dir", own)
    assert done.exit_code == 0 and "newer writes" not in done.output


@pytest.mark.parametrize("keys", [2, 5])
def test_a_restore_warns_first_and_goes_on(tmp_path, keys):
    write_folder(tmp_path / "data.before", contents=entries(5))
    backup = write_backup(tmp_path / "backup", entries(keys))
    done = run("restore", backup, "--data-dir", tmp_path / "data")
    assert done.exit_code == 0
    assert ("data.before has newer writes" in done.output.splitlines()[0]) == (keys == 2)


def test_a_longer_log_with_a_gap_counts_whatever_its_revision(tmp_path):
    own = write_folder(tmp_path / "own", contents=entries(2))
    later = [
        bundle([Write(op)]) for op in (Put(b"/a", b"lost value"), DeleteRange(Selector(b"/a")))
    ]
    spoil(new := write_folder(tmp_path / "new", contents=entries(2) + later), b"lost value")
    assert f"{new} has newer writes" in run("force-new-cluster", "--data-dir", own).output
