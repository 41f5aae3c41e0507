"""The backup folder: names, writes and verifies backup files, and chooses which to keep. All functions block.

A backup is a snapshot file named TIME-NODE-CLUSTER-rREVISION.snapshot. A node touches only files with its own name and
cluster id. So nodes can share a folder. A new or restored cluster has another id, so it never removes an earlier
cluster's backups.

A file gets its name after the node has synced it, verified its checksum, and loaded it as a restore would. A file
that can't be loaded is discarded. If memory is too short for that test, the node keeps the file, and reports a
failure.

The node does not create the folder, because its disk may not be mounted. On the disk of the data folder, backups
leave the room that the node needs. Files that are dated in the future stay until that time has come, because the
node's clock may be behind.
"""

import contextlib
import errno
import os
import re
import shutil
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.snapshots import SnapshotStore

_TIME = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"(\d{8}T\d{6}Z)-(.+)-([0-9a-f]{16})-r\d+\.snapshot")
_DAY_S = 86_400


@dataclass(frozen=True, order=True)
class Backup:
    """One backup file. `taken_s` is the time of the backup, in seconds since 1970."""

    taken_s: float
    name: str


def surplus(backups: Sequence[Backup], files_min: int, days_min: int) -> list[Backup]:
    """Returns the backups that may be deleted. `backups` must be sorted oldest first.

    The newest `files_min` backups are kept, and so is the first backup of each of the last `days_min` days. Only days
    with a backup count, so a long outage or a wrong clock does not empty the folder.
    """
    first_of_day = {each.taken_s // _DAY_S: each for each in reversed(backups)}
    kept = {*backups[-files_min:], *list(first_of_day.values())[:days_min]}
    return [each for each in backups if each not in kept]


class BackupFolder:
    """The backups of one node in one cluster. The methods are not thread-safe, and may raise OSError."""

    def __init__(self, path: Path, node: str, cluster_id: int) -> None:
        """If `cluster_id` is 0 (unknown), the node's backups of all clusters are listed, and none may be written."""
        self._disk = LocalDisk(path)
        self._node = node
        self._cluster = f"{cluster_id:016x}" if cluster_id else ""
        self._draft = f".{node}-{self._cluster}.part"

    def backups(self, now_s: float) -> list[Backup]:
        """Lists the backups, oldest first.

        Backups that are dated in the future are left out. They would count as the newest, so that recent backups would
        be deleted in their place.
        """
        found = []
        for match in filter(None, map(_NAME.fullmatch, self._disk.names())):
            if match[2] == self._node and self._cluster in ("", match[3]):
                with contextlib.suppress(ValueError):
                    taken = datetime.strptime(match[1], _TIME).replace(tzinfo=UTC)
                    found.append(Backup(taken.timestamp(), match[0]))
        return sorted(each for each in found if each.taken_s <= now_s)

    def begin(self, size_bytes: int, data_dir: Path, reserve_bytes: int) -> None:
        """Starts a backup file, after checking that the disk has room for `size_bytes`.

        If the folder is on the same disk as `data_dir`, another `reserve_bytes` must remain free.
        """
        assert self._cluster
        self.discard()
        own = shutil.disk_usage(self._disk.folder)
        # Assume that both folders are on one disk if their file systems have the same size. Device numbers can't tell,
        # because they differ between the subvolumes of one disk.
        shared = own.total == shutil.disk_usage(data_dir).total
        # Some network file systems report a size of 0. Their free space is not checked.
        if own.total and own.free < size_bytes + shared * reserve_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._disk.append(self._draft, b"")

    def add(self, content: bytes) -> None:
        """Appends a chunk to the backup file, and syncs it at once.

        If unsynced chunks piled up, a sync of the node's journal could have to wait until all of them are written.
        """
        self._disk.append(self._draft, content)
        self._disk.sync(self._draft)

    def read_back(self) -> Path:
        """Closes the file, verifies its checksum, and returns its path. Raises DamageError if the file is damaged."""
        self._disk.close(self._draft)
        self._uncache()
        SnapshotStore(self._disk).check(self._draft)
        return self._disk.folder / self._draft

    def finish(self, taken_s: float, revision: int) -> Backup:
        """Renames the completed file to its final name."""
        taken = datetime.fromtimestamp(int(taken_s), UTC)
        name = f"{taken:{_TIME}}-{self._node}-{self._cluster}-r{revision}.snapshot"
        self._disk.rename(self._draft, name)
        self._disk.sync_folder()
        return Backup(taken.timestamp(), name)

    def _uncache(self) -> None:
        """On Linux, drops the file from the page cache, so that the next read comes from the disk."""
        if sys.platform == "linux":
            with open(self._disk.folder / self._draft, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def discard(self) -> None:
        """Removes the unfinished file, even if an earlier process left it behind. Never raises."""
        with contextlib.suppress(OSError):
            self._disk.remove(self._draft)

    def remove(self, backup: Backup) -> None:
        with contextlib.suppress(FileNotFoundError):
            self._disk.remove(backup.name)
