"""Tests which backups a node keeps, and when it takes the next one."""

import pytest

from coordinator.errors import ConfigError
from coordinator.features.backups.folder import Backup, BackupFolder, surplus
from coordinator.features.backups.schedule import next_slot_s
from coordinator.features.backups.settings import BackupSettings
from coordinator.settings.load import load

HOUR_S = 3600


def kept_of(hours, files_min, days_min):
    """Takes a backup in each of these hours; returns the hours of the backups that are left."""
    kept = []
    for hour in hours:
        kept.append(Backup(hour * HOUR_S, str(hour)))
        kept = sorted(set(kept) - set(surplus(kept, files_min, days_min)))
    return [int(each.name) for each in kept]


def test_the_newest_backups_stay_and_the_first_of_recent_days():
    assert kept_of(range(5, 100), 3, 0) == [97, 98, 99]
    assert kept_of(range(5, 100), 3, 3) == [48, 72, 96, 97, 98, 99]
    assert kept_of([1, 30, 50, 100_000], 1, 3) == [30, 50, 100_000]


def test_a_node_knows_only_its_own_backups(tmp_path):
    own = f"20260101T000000Z-n1-{7:016x}-r5.snapshot"
    earlier_cluster = own.replace("7-r", "8-r")
    for name in (
        own,
        earlier_cluster,
        own.replace("n1", "n1-b"),
        own.replace("2026", "2126"),
        own.replace("0101T", "1301T"),
        own + ".copy",
        "notes.txt",
    ):
        (tmp_path / name).touch()
    now_s = 1_800_000_000
    assert BackupFolder(tmp_path, "n1", 7).backups(now_s) == [Backup(1_767_225_600, own)]
    assert [b.name for b in BackupFolder(tmp_path, "n1", 0).backups(now_s)] == [
        own,
        earlier_cluster,
    ]


def test_members_take_turns():
    assert [next_slot_s(7200, HOUR_S, place, 3) for place in range(3)] == [10_800, 8400, 9600]
    assert next_slot_s(8400, HOUR_S, 1, 3) == 8400 + HOUR_S
    assert next_slot_s(10, 1, 2, 3) == 11


@pytest.mark.parametrize("folder", ["data", "./data/backups/", "a\0b"])
def test_a_folder_that_can_never_work_is_refused(folder):
    with pytest.raises(ConfigError, match="backup_dir"):
        load({"data_dir": "data", "backup_dir": folder}, {}, sections=[BackupSettings])
