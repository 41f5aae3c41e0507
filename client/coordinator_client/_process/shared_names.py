"""A set of names that a process shares with the processes that it forks."""

import hashlib
import mmap
from collections.abc import Iterable

SIZE_BYTES = 1 << 16


class SharedNames(set[str]):
    """The names that this process has added, and a Bloom filter in shared memory with those of all related processes.

    With 1,000 names in the filter, one of 10,000 other names seems to be in it too.
    """

    def __init__(self) -> None:
        self._marks = mmap.mmap(-1, SIZE_BYTES)

    def add(self, name: str) -> None:
        """Adds a name."""
        super().add(name)
        for place in _places(name):
            self._marks[place] = 1

    def take(self, names: Iterable[str]) -> set[str]:
        """Removes and returns those of `names` that a process has added."""
        self.clear()
        found = {name for name in names if all(self._marks[at] for at in _places(name))}
        for name in found:
            for place in _places(name):
                self._marks[place] = 0
        return found


def _places(name: str) -> Iterable[int]:
    digest = hashlib.blake2b(name.encode(errors="replace"), digest_size=6).digest()
    return memoryview(digest).cast("H")
