"""The backup folder: names, writes and verifies backup files, and chooses which to keep. All functions block.

A backup is a snapshot file named TIME-NODE-CLUSTER-rREVISION.snapshot. A node touches only files with its own name and
cluster id. So nodes can share a folder, and an empty or restored cluster never removes an earlier cluster's backups.
"""

from __future__ import annotations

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
    """One file. Its time is in seconds since 1970."""

    taken_s: float
    name: str


def surplus(backups: Sequence[Backup], files_min: int, days_min: int) -> list[Backup]:
    """Returns those of the backups, oldest first, that are neither among the newest nor the first of a recent day.

    Only days with a backup count, so a long outage or a wrong clock does not empty the folder.
    """
    first_of_day = {each.taken_s // _DAY_S: each for each in reversed(backups)}
    kept = {*backups[-files_min:], *list(first_of_day.values())[:days_min]}
    return [each for each in backups if each not in kept]


class BackupFolder:
    """The backups of one node in one cluster. For one thread at a time; the methods raise OSError."""

    def __init__(self, path: Path, node: str, cluster_id: int) -> None:
        """`cluster_id` 0: not known yet; the node's backups of all clusters are listed, and none may be written."""
        self._disk = LocalDisk(path)
        self._node = node
        self._cluster = f"{cluster_id:016x}" if cluster_id else ""
        self._draft = f".{node}-{self._cluster}.part"

    def backups(self, now_s: float) -> list[Backup]:
        """Lists them, oldest first. Those from the future are left out: they would displace all new ones."""
        found = []
        for match in filter(None, map(_NAME.fullmatch, self._disk.names())):
            if match[2] == self._node and self._cluster in ("", match[3]):
                with contextlib.suppress(ValueError):
                    taken = datetime.strptime(match[1], _TIME).replace(tzinfo=UTC)
                    found.append(Backup(taken.timestamp(), match[0]))
        return sorted(each for each in found if each.taken_s <= now_s)

    def begin(self, size_bytes: int, data_dir: Path, reserve_bytes: int) -> None:
        """Starts a file of this size. On the disk of `data_dir`, it must leave `reserve_bytes` free."""
        assert self._cluster
        self.discard()
        own = shutil.disk_usage(self._disk.folder)
        # Devices would differ between subvolumes of one disk.
        shared = own.total == shutil.disk_usage(data_dir).total
        # Some network file systems report no size.
        if own.total and own.free < size_bytes + shared * reserve_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._disk.append(self._draft, b"")

    def add(self, content: bytes) -> None:
        """Appends to the file, and syncs it: a sync of the journal could otherwise have to wait for all of it."""
        self._disk.append(self._draft, content)
        self._disk.sync(self._draft)

    def read_back(self) -> Path:
        """Ends the file, and verifies its checksum; returns where it is. Also raises DamageError."""
        self._disk.close(self._draft)
        self._uncache()
        SnapshotStore(self._disk).check(self._draft)
        return self._disk.folder / self._draft

    def finish(self, taken_s: float, revision: int) -> Backup:
        """Gives the file its name."""
        taken = datetime.fromtimestamp(int(taken_s), UTC)
        name = f"{taken:{_TIME}}-{self._node}-{self._cluster}-r{revision}.snapshot"
        self._disk.rename(self._draft, name)
        self._disk.sync_folder()
        return Backup(taken.timestamp(), name)

    def _uncache(self) -> None:
        """Makes the next read come from the disk, where the system can."""
        if sys.platform == "linux":
            with open(self._disk.folder / self._draft, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def discard(self) -> None:
        """Removes an unfinished file, also one from before a crash. Never raises."""
        with contextlib.suppress(OSError):
            self._disk.remove(self._draft)

    def remove(self, backup: Backup) -> None:
        with contextlib.suppress(FileNotFoundError):
            self._disk.remove(backup.name)
