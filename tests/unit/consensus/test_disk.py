import errno
import os
from pathlib import Path

import pytest

from coordinator.consensus.disk import RESERVE_BYTES, LocalDisk
from coordinator.consensus.journal import Journal
from coordinator.errors import DamageError


def test_appends_are_read_back(tmp_path: Path) -> None:
    disk = LocalDisk(tmp_path)
    disk.append("a", b"one")
    disk.append("a", b"two")
    disk.sync("a")
    disk.sync_folder()
    assert disk.names() == ["a"]
    assert disk.size("a") == 6
    assert disk.read("a") == b"onetwo"
    assert disk.read("a", 2, 2) == b"et"
    disk.close("a")
    disk.close("a")


def test_appending_goes_on_after_closing(tmp_path: Path) -> None:
    disk = LocalDisk(tmp_path)
    disk.append("a", b"one")
    disk.close("a")
    disk.append("a", b"two")
    disk.close("a")
    assert disk.read("a") == b"onetwo"


def test_truncating_renaming_and_removing(tmp_path: Path) -> None:
    disk = LocalDisk(tmp_path)
    disk.append("a", b"content")
    disk.truncate("a", 3)
    disk.rename("a", "b")
    assert disk.names() == ["b"]
    assert disk.read("b") == b"con"
    disk.remove("b")
    assert disk.names() == []


def test_folders_are_not_listed(tmp_path: Path) -> None:
    (tmp_path / "inner").mkdir()
    assert LocalDisk(tmp_path).names() == []


def test_only_the_owner_can_read_files(tmp_path: Path) -> None:
    disk = LocalDisk(tmp_path)
    disk.append("a", b"secret")
    disk.close("a")
    assert (tmp_path / "a").stat().st_mode & 0o077 == 0


def test_missing_files_are_errors(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        LocalDisk(tmp_path).read("a")


def test_files_with_reserved_space_grow_in_steps(tmp_path: Path) -> None:
    disk = LocalDisk(tmp_path, reserving="a")
    sizes = set()
    for number in range(100):
        disk.append("a1", b"%02d" % number)
        sizes.add(disk.size("a1"))
    assert sizes == {2 + RESERVE_BYTES}
    disk.append("b", b"other")
    assert disk.size("b") == 5
    disk.close("a1")
    assert disk.read("a1") == b"".join(b"%02d" % number for number in range(100))


def test_large_appends_use_reserved_space_but_reserve_none(tmp_path: Path) -> None:
    disk = LocalDisk(tmp_path, reserving="a")
    # A bundle of the default size still reserves some.
    disk.append("ab", bytes(64 * 1024))
    assert disk.size("ab") == 64 * 1024 + RESERVE_BYTES
    disk.append("ac", bytes(2 * RESERVE_BYTES))
    assert disk.size("ac") == 2 * RESERVE_BYTES
    disk.append("a", b"x")
    disk.append("a", b"y" * (2 * RESERVE_BYTES))
    assert disk.read("a") == b"x" + b"y" * (2 * RESERVE_BYTES)


def test_a_full_disk_reserves_no_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.pwrite

    def write_a_little(descriptor: int, content: bytes, offset: int) -> int:
        if len(content) > 100:
            raise OSError(errno.ENOSPC, "no space left")
        return write(descriptor, content, offset)

    monkeypatch.setattr(os, "pwrite", write_a_little)
    disk = LocalDisk(tmp_path, reserving="a")
    disk.append("a", b"one")
    disk.append("a", b"two")
    assert disk.read("a") == b"onetwo"


def crashed_journal(folder: Path) -> list[Path]:
    """Writes ten entries to two files of a journal that is never closed; returns the files."""
    journal = Journal(LocalDisk(folder, reserving="journal-"), 1 << 20)
    for index in range(1, 11):
        if index == 6:
            journal._segment_size_bytes = 1
        if index == 7:
            journal._segment_size_bytes = 1 << 20
        journal.append(b"\0entry", index, 1)
        journal.sync()
    files = sorted(folder.iterdir())
    assert len(files) == 2 and files[1].stat().st_size > RESERVE_BYTES
    return files


def test_zeros_after_the_last_frame_are_no_damage(tmp_path: Path) -> None:
    files = crashed_journal(tmp_path)
    with files[0].open("ab") as file:
        file.write(bytes(1_000))  # the crash came before the first file was cut to its content
    assert Journal(LocalDisk(tmp_path), 1 << 20).last_index == 10
    assert all(file.read_bytes()[-1:] != b"\0" for file in files)


@pytest.mark.parametrize("lost", [1, 20])
def test_a_torn_frame_in_reserved_space_is_cut_off(tmp_path: Path, lost: int) -> None:
    last = crashed_journal(tmp_path)[-1]
    end = len(last.read_bytes().rstrip(b"\0"))
    with last.open("r+b") as file:
        file.seek(end - lost)
        file.write(bytes(lost))
    assert Journal(LocalDisk(tmp_path), 1 << 20).last_index == 9


@pytest.mark.parametrize("number", [0, 1])
def test_zeros_before_an_intact_frame_are_damage(tmp_path: Path, number: int) -> None:
    damaged = crashed_journal(tmp_path)[number]
    first_entry = damaged.read_bytes().index(b"entry")
    with damaged.open("r+b") as file:
        file.seek(first_entry)
        file.write(bytes(5))
    with pytest.raises(DamageError):
        Journal(LocalDisk(tmp_path), 1 << 20)
