"""What a member remembers of entries that it has dropped, so that it can still compare its log with another one.

In Raft, two entries with the same index and term are equal. That no longer holds once a member has returned with an old
copy of its folder, because then a term can be used twice. So entries are also compared by a checksum.
"""

from __future__ import annotations

import zlib
from collections import deque
from typing import Annotated

import msgspec

from coordinator.consensus.codec import Count

LANDMARKS_MAX = 4_096


class Fingerprint(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Stands for one entry."""

    index: Count
    term: Count
    checksum: Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)] | None
    """None: not known."""

    def contradicts(self, other: Fingerprint) -> bool:
        """Whether the two are certainly different entries. They must have the same index."""
        known = self.checksum is not None and other.checksum is not None
        return self.term != other.term or (known and self.checksum != other.checksum)


def fingerprint(index: int, term: int, content: bytes) -> Fingerprint:
    """A no-op has no checksum, because it may stand for the last entry of a snapshot."""
    return Fingerprint(index, term, zlib.crc32(content) if len(content) > 1 else None)


class Landmarks:
    """The first two entries of each term that this process has seen: usually a no-op, and one with a unique content."""

    def __init__(self) -> None:
        self._marks: deque[Fingerprint] = deque(maxlen=LANDMARKS_MAX)

    def note(self, index: int, term: int, content: bytes) -> None:
        """Must be called for each entry that is appended."""
        if len(self._marks) < 2 or self._marks[-2].term != term:
            self._marks.append(fingerprint(index, term, content))

    def cut(self, index: int) -> None:
        """Forgets the entry at `index` and all later ones."""
        while self._marks and self._marks[-1].index >= index:
            self._marks.pop()

    def before(self, index: int) -> Fingerprint | None:
        """Returns the last landmark up to an index. An entry at that index has the same term."""
        return next((mark for mark in reversed(self._marks) if mark.index <= index), None)
