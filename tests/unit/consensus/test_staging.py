"""The atomic replacement of a folder's files."""

from itertools import count

import pytest

from coordinator.consensus import staging
from coordinator.consensus.segments import segment_name
from coordinator.errors import DamageError
from tests.unit.consensus.faults import Crash, FaultDisk

FIRST, SNAPSHOT = segment_name(1), f"snapshot-{5:016x}"
OLD = dict.fromkeys((FIRST, segment_name(2), SNAPSHOT, "snapshot.new"), b"old")
NEW = dict.fromkeys((FIRST, SNAPSHOT, "identity.json"), b"new")


def prepare() -> FaultDisk:
    disk = FaultDisk()
    for name, content in {**OLD, "identity.json": b"old", "lock": b""}.items():
        disk.append(name, content)
    waiting = staging.StagedDisk(disk)
    for name, content in NEW.items():
        waiting.append(name, content)
        waiting.sync(name)
    assert sorted(waiting.names()) == sorted(NEW)
    assert waiting.read(FIRST) == b"new" and waiting.size(FIRST) == 3
    return disk


def test_staged_files_without_a_plan_are_removed() -> None:
    disk = prepare()
    staging.finish(disk)
    assert {n: disk.read(n) for n in disk.names()} == {
        **OLD,
        "identity.json": b"old",
        "lock": b"",
    }


def test_an_activated_replacement_is_completed_after_any_interruption() -> None:
    for at in count(1):
        disk = prepare()
        staging.activate(disk)
        assert staging.activated(disk)
        disk.crash_at = disk.operations + at
        try:
            staging.finish(disk)
        except Crash:
            disk.crash_at = None
            staging.finish(disk)
        else:
            break
        assert {n: disk.read(n) for n in disk.names()} == {**NEW, "lock": b""}
    assert at > 8 and not staging.activated(disk)


def test_an_unreadable_plan_is_damage() -> None:
    disk = prepare()
    staging.activate(disk)
    disk.flip("next.plan.json", 0)
    with pytest.raises(DamageError, match=r"plan\.json can't be read"):
        staging.finish(disk)
