"""The simulated disk."""

import random

import pytest

from tests.simulation.disk import SimDisk
from tests.simulation.loop import Cut


@pytest.mark.parametrize("seed", range(20))
def test_synced_data_survives_a_power_failure(seed: int) -> None:
    disk = SimDisk(random.Random(seed))
    disk.append("a", b"kept")
    disk.sync("a")
    disk.sync_folder()
    disk.append("a", b" or not")
    disk.lose_power()
    content = disk.read("a")
    assert content.startswith(b"kept")
    assert len(content) <= len(b"kept or not")


def test_any_part_of_unsynced_data_can_be_lost() -> None:
    found = set()
    for seed in range(300):
        disk = SimDisk(random.Random(seed))
        disk.append("a", b"12")
        disk.sync_folder()
        disk.lose_power()
        found.add(disk.read("a"))
    assert {b"", b"1", b"12", b"1\0", b"\0\0"} <= found
    assert any(content not in (b"", b"1", b"12") and b"\0" not in content for content in found)


def test_data_after_a_failed_sync_is_readable_until_the_power_fails() -> None:
    left = set()
    for seed in range(50):
        disk = SimDisk(random.Random(seed))
        disk.append("a", b"12")
        disk.sync("a")
        disk.sync_folder()
        disk.append("a", b"34")
        disk.failing = True
        with pytest.raises(OSError, match="EIO"):
            disk.sync("a")
        disk.mend()
        disk.sync("a")
        disk.append("a", b"56")
        disk.sync("a")
        assert disk.read("a") == b"123456"
        disk.lose_power()
        left.add(disk.read("a"))
    assert left == {b"12\0\x0056", b"123\x0056", b"123456"}


def test_names_after_a_failed_sync_are_saved_with_the_next_change() -> None:
    """`sync_folder` makes file names durable only if the folder has changed since the last call, even a failed one."""
    for change in (False, True):
        left = set()
        for seed in range(50):
            disk = SimDisk(random.Random(seed))
            disk.append("a", b"")
            disk.failing = True
            with pytest.raises(OSError, match="EIO"):
                disk.sync_folder()
            disk.mend()
            if change:
                disk.append("b", b"")
            disk.sync_folder()
            assert "a" in disk.names()
            disk.lose_power()
            left.add("a" in disk.names())
        assert left == ({True} if change else {True, False})


def test_a_power_failure_keeps_a_prefix_of_the_operations() -> None:
    found = set()
    for seed in range(100):
        disk = SimDisk(random.Random(seed))
        disk.append("old", b"")
        disk.sync_folder()
        disk.rename("old", "new")
        disk.append("other", b"")
        disk.lose_power()
        found.add(tuple(sorted(disk.names())))
    # A rename adds one name and removes another, and a power failure may come between the two.
    assert found == {("old",), ("new", "old"), ("new",), ("new", "other")}


def test_a_killed_process_loses_no_data_until_the_power_fails() -> None:
    disk = SimDisk(random.Random(1))
    disk.append("a", b"in the cache")
    assert disk.read("a") == b"in the cache"


def test_a_cut_leaves_part_of_an_append() -> None:
    sizes = set()
    for seed in range(50):
        disk = SimDisk(random.Random(seed))
        disk.append("a", b"")
        disk.cut_after = 1
        with pytest.raises(Cut):
            disk.append("a", b"1234")
        disk.append("a", b"")
        sizes.add(disk.size("a"))
    assert sizes == {0, 1, 2, 3, 4}


def test_full_and_failing_disks() -> None:
    disk = SimDisk(random.Random(1))
    disk.append("a", b"")
    disk.full = disk.failing = True
    with pytest.raises(OSError, match="ENOSPC"):
        disk.append("a", b"1234")
    with pytest.raises(OSError, match="EIO"):
        disk.sync("a")
    assert disk.faults == 2
    disk.mend()
    disk.append("a", b"5")
    disk.sync("a")
