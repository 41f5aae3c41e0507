"""A disk in memory that can lose power, fill up, fail to sync, or end the process during an operation."""

import copy
import errno
import random

from tests.simulation.loop import Cut
from tests.support.memory_disk import MemoryDisk, MemoryFile


class SimDisk(MemoryDisk):
    """The disk of one simulated machine.

    A killed process loses no data, but a later power failure can still remove what was not synced. The same applies to
    data after a failed sync: reads still return it, but later syncs don't write it.
    """

    def __init__(self, chance: random.Random) -> None:
        super().__init__()
        self.full = False
        """Appending fails, perhaps after writing a part."""
        self.failing = False
        """Syncing fails, and saves at most a part."""
        self.cut_after: int | None = None
        """Number of operations until the process ends during one."""
        self.usual_slowness = 1.0
        self.slowness = 1.0
        self.delay_s = 0.0
        """Added to each job."""
        self.hangs_until = 0.0
        """No job that begins before this simulated time takes effect before it."""
        self.low = False
        """It has less free space than members want, but appending works."""
        self.syncs = 0
        self.faults = 0
        """Number of operations that failed on purpose."""
        self._chance = chance

    def jobs(self, now: float) -> tuple[float, float]:
        """Returns the time until a job takes effect, and from then until its result is reported."""
        total = self.slowness * self._chance.choice((2e-4, 1e-3, 1e-3, 3e-3, 1e-2))
        share = self._chance.choice((0.1, 0.5, 0.9))
        return self.wait_s(now) + total * share, total * (1 - share)

    def wait_s(self, now: float) -> float:
        """Returns how much longer than usual a job takes."""
        return max(self.hangs_until - now, 0.0) + self.delay_s

    def free_bytes(self) -> int:
        return 1 if self.low else 1 << 40

    def lose_power(self, chance: random.Random | None = None) -> None:
        """Loses power: keeps only data that may survive."""
        super().lose_power(chance or self._chance)
        self.cut_after = None

    def copy(self) -> dict[str, MemoryFile]:
        """Returns a copy of all files, for `put_back`."""
        return copy.deepcopy(self.files)

    def put_back(self, files: dict[str, MemoryFile]) -> None:
        """Replaces all files."""
        self.files, self.stored, self._changes = dict(files), dict(files), []
        for file in files.values():
            file.sync()

    def mend(self) -> None:
        """Ends all faults, except that it hangs."""
        self.full = self.failing = self.low = False
        self.delay_s = 0.0
        self.slowness = self.usual_slowness

    def _count(self) -> None:
        if self.cut_after is not None:
            self.cut_after -= 1
            if self.cut_after <= 0:
                self.cut_after = None
                raise Cut

    def _refuse(self, number: int) -> OSError:
        self.faults += 1
        return OSError(number, "simulated: " + errno.errorcode[number])

    # coordinator.consensus.disk.Disk

    def names(self) -> list[str]:
        names = super().names()
        self._chance.shuffle(names)
        return names

    def append(self, name: str, content: bytes) -> None:
        written = self._chance.randint(0, len(content))
        try:
            self._count()
        except Cut:
            super().append(name, content[:written])
            raise
        if self.full:
            super().append(name, content[:written])
            raise self._refuse(errno.ENOSPC)
        super().append(name, content)

    def sync(self, name: str) -> None:
        self._count()
        self.syncs += 1
        if self.failing:
            file = self.file(name)
            file.fail_sync(self._chance.randint(0, len(file.content) - file.dirty_from))
            raise self._refuse(errno.EIO)
        super().sync(name)

    def truncate(self, name: str, size: int) -> None:
        self._count()
        super().truncate(name, size)

    def rename(self, old: str, new: str) -> None:
        self._count()
        super().rename(old, new)

    def remove(self, name: str) -> None:
        self._count()
        super().remove(name)

    def sync_folder(self) -> None:
        self._count()
        if self.failing:
            self.fail_sync_folder(self._chance.randint(0, len(self._changes)))
            raise self._refuse(errno.EIO)
        super().sync_folder()
