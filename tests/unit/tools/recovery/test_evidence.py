"""Recovery combines two copies of the data only if they contain evidence that one continues the other's history."""

import pytest

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.journal import REGULAR
from coordinator.consensus.log_checksums import fingerprint
from coordinator.consensus.snapshots import Description, SnapshotStore
from coordinator.errors import ConfigError
from coordinator.settings.core import Member
from coordinator.state.commands import (
    AddUser,
    ChangeAccounts,
    Compact,
    DeleteRange,
    Put,
    Selector,
    UseVersion,
    Write,
)
from coordinator.state.model import VERSION
from coordinator.tools.recovery import remains
from coordinator.tools.recovery.inspection import compare
from coordinator.tools.recovery.new_cluster import restore
from coordinator.tools.recovery.outline import Outline, version_of
from coordinator.tools.recovery.salvage import salvage
from tests.unit.state.workload import bundle
from tests.unit.tools.recovery.folders import run, write_backup, write_folder
from tests.unit.tools.recovery.stage import CONFIGURATION, TERM, entries, state_after

COMMON = [*entries(2), bundle([UseVersion(VERSION)])]


def puts(key, count, time_ms):
    return [bundle([Write(Put(key, b"%d" % n))], time_ms + n) for n in range(count)]


def compacted(contents):
    return [*contents, bundle([Compact(state_after(contents).revision)], 9_000)]


@pytest.mark.parametrize("compacts", [False, True])
@pytest.mark.parametrize(
    ("change", "named"),
    [
        (Write(Put(b"/after`", b"")), r"the value of 1 key ('/after\x60')"),
        (Write(DeleteRange(Selector(b"/k1"))), "the deletion of 1 key ('/k1')"),
        (ChangeAccounts(AddUser("new")), "1 user or role ('new')"),
    ],
)
def test_any_change_after_a_rollback_is_named(tmp_path, change, named, compacts):
    before = [*COMMON, *puts(b"/before", 5, 1_000)]
    backup = write_backup(tmp_path / "b", compacted(before) if compacts else before)
    folder = write_folder(tmp_path / "d", contents=[*COMMON, bundle([change], 2_000)])
    plan = compare([folder, backup])[1]
    assert not plan.steps and len(plan.choices) == 2
    assert f"{named} that {backup} lacks" in "\n".join(plan.choices)
    assert f"('/before') that {folder} lacks" in "\n".join(plan.choices)


def test_salvage_refuses_two_histories_and_names_what_it_cannot_tell(tmp_path):
    before = [*COMMON, *puts(b"/before", 5, 1_000)]
    folder = write_folder(tmp_path / "d", contents=[*COMMON, *puts(b"/after", 1, 2_000)])
    with pytest.raises(ConfigError, match="different histories"):
        salvage([folder, write_backup(tmp_path / "b", before)], tmp_path / "out")
    backup = write_backup(tmp_path / "compacted", compacted(before))
    (loss,) = salvage([folder, backup], tmp_path / "out").losses
    assert "can't be told" in loss and "'/after'" in loss
    warning = run("restore", tmp_path / "b", "--data-dir", tmp_path / "new").output
    assert "another history" in warning and f"inspect --plan {folder}`" in warning


@pytest.mark.parametrize("log_checksums", [False, True])
def test_log_checksums_place_a_backup_that_is_older_than_all_history(tmp_path, log_checksums):
    old = [*COMMON, *puts(b"/busy", 2, 1_000)]
    marks = [fingerprint(2, TERM, REGULAR + old[0])] * log_checksums
    store, paths = SnapshotStore(LocalDisk(tmp_path)), []
    for log in (old, compacted([*old, *puts(b"/busy", 2, 2_000)])):
        description = Description(len(log) + 1, TERM, CONFIGURATION)
        snapshot = store.write(description, state_after(log).capture().encode(), marks)
        paths.append(tmp_path / snapshot.name)
    plan = compare(paths)[1]
    assert bool(plan.steps) == log_checksums != bool(plan.choices)


def test_many_backups_that_nothing_places_are_not_loaded_for_each_pair(tmp_path, monkeypatch):
    log, paths, loads, load = COMMON, [], [], remains.load_state
    for n in range(10):
        log = [*log, *puts(b"/busy", 1, 10_000 * (n + 1))]
        log.append(bundle([Compact(state_after(log).revision)]))
        paths.append(write_backup(tmp_path / str(n), log))
    monkeypatch.setattr(remains, "load_state", lambda slices: loads.append(1) or load(slices))
    plan = compare(paths)[1]
    assert len(plan.choices) == len(paths) and "take the latest history" in plan.notes[-1]
    assert len(loads) <= 3 * len(paths)


def test_an_outline_has_the_keys_of_each_revision(tmp_path):
    delete = bundle([Write(DeleteRange(Selector(b"/k1")))])
    log = [*compacted([*COMMON, *puts(b"/a", 2, 1_000)]), delete, *puts(b"/a", 2, 10_000)]
    outline, state = Outline(remains.Remains(write_backup(tmp_path / "b", log))), state_after(log)
    with state.freeze() as frozen:
        for revision in range(state.revision + 1):
            pages = frozen.keys_at(max(revision, state.compacted_revision))
            kept = (kv for page in pages for kv in page if kv.mod_revision <= revision)
            assert outline.versions_at(revision) == {hash(version_of(kv)) for kv in kept}


@pytest.mark.parametrize(("count", "offered"), [(1, False), (2, False), (3, True)])
def test_a_backup_from_before_a_restore_is_offered_if_it_has_more(tmp_path, count, offered):
    source = write_backup(tmp_path / "source", [*COMMON, *puts(b"/a", 2, 1_000)])
    restore(source, tmp_path / "d", "n1", [Member("n1", "127.0.0.1:1")], token="t")
    backup = write_backup(tmp_path / "b", [*COMMON, *puts(b"/a", count, 1_000)])
    plan = compare([tmp_path / "d", backup])[1]
    assert bool(plan.choices) == offered != bool(plan.steps)
