"""A disk in memory that can lose power, fail or block at any file operation."""

import random
import threading

from tests.support.memory_disk import MemoryDisk


class Crash(Exception):
    """The process ended during a file operation."""


class FaultDisk(MemoryDisk):
    """Can crash at an operation, fail to sync, or block syncs."""

    def __init__(self) -> None:
        super().__init__()
        self.operations = 0
        self.crash_at: int | None = None
        """Number of the operation that raises `Crash`."""
        self.sync_error: OSError | None = None
        """Every sync raises this and saves nothing."""
        self.syncs = 0
        self.holding = False
        self._admitted = 0
        self._gate = threading.Condition()

    def hold_syncs(self) -> None:
        """Whether syncs block until `release_syncs`."""
        self.holding = True

    def release_syncs(self) -> None:
        with self._gate:
            self.holding = False
            self._gate.notify_all()

    def release_one_sync(self) -> None:
        """Lets one sync return; the next one blocks again."""
        with self._gate:
            self._admitted += 1
            self._gate.notify()

    def _wait_at_gate(self) -> None:
        with self._gate:
            self._gate.wait_for(lambda: self._admitted or not self.holding)
            self._admitted -= self.holding

    def lose_power(self, chance: random.Random) -> None:
        super().lose_power(chance)
        self.crash_at = None

    def flip(self, name: str, offset: int, bit: int = 0) -> None:
        """Changes one bit of a file."""
        file = self.files[name]
        file.content[offset] ^= 1 << bit
        file.dirty_from = min(file.dirty_from, offset)
        file.sync()

    def _count(self) -> None:
        self.operations += 1
        if self.crash_at is not None and self.operations >= self.crash_at:
            raise Crash

    # coordinator.consensus.disk.Disk

    def append(self, name: str, content: bytes) -> None:
        try:
            self._count()
        except Crash:
            super().append(name, content[: len(content) // 2])
            raise
        super().append(name, content)

    def sync(self, name: str) -> None:
        self._wait_at_gate()
        if self.sync_error is not None:
            self.file(name).fail_sync()
            raise self.sync_error
        self._count()
        self.syncs += 1
        super().sync(name)

    def truncate(self, name: str, size: int) -> None:
        self._count()
        self.file(name).truncate(size)
        self.file(name).sync()

    def rename(self, old: str, new: str) -> None:
        self.file(old)
        self._count()
        super().rename(old, new)

    def remove(self, name: str) -> None:
        self.file(name)
        self._count()
        super().remove(name)

    def sync_folder(self) -> None:
        if self.sync_error is not None:
            self.fail_sync_folder()
            raise self.sync_error
        self._count()
        super().sync_folder()
