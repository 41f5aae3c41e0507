"""A disk that records changes instead of making them."""

import pytest

from coordinator.tools.recovery.read_only_disk import ReadOnlyDisk
from tests.unit.consensus.faults import FaultDisk


def test_changes_are_visible_but_never_written() -> None:
    disk = FaultDisk()
    for name in ("a", "b", "c"):
        disk.append(name, b"0123456789")
    before = disk.operations
    view = ReadOnlyDisk(disk)
    view.truncate("a", 4)
    view.rename("b", "d")
    view.remove("c")
    view.append("a", b"")
    view.sync("a")
    view.close("a")
    view.sync_folder()
    assert sorted(view.names()) == ["a", "d"]
    assert (view.read("a"), view.read("a", 2, 9), view.size("a")) == (
        b"0123",
        b"23",
        4,
    )
    assert (view.read("d", 8), view.size("d")) == (b"89", 10)
    assert view.truncated == {"a": (4, 10)} and view.removed == ["c"]
    for gone in ("b", "c"):
        with pytest.raises(FileNotFoundError):
            view.read(gone)
    with pytest.raises(AssertionError):
        view.append("a", b"x")
    assert sorted(disk.names()) == ["a", "b", "c"] and disk.operations == before
