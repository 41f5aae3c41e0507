"""Log checksums: fingerprints of selected log entries, by which a member compares its log with other logs.

A member keeps the fingerprints even after the entries themselves have been compacted.

In Raft, two entries with the same index and term are equal. That no longer holds once a member has returned with an old
copy of its data folder. That member has forgotten its votes, so two leaders can be elected in the same term. So entries
are also compared by a checksum.
"""

import struct
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, groupby, islice
from typing import Annotated

import msgspec

from coordinator.consensus.codec import Count
from coordinator.consensus.disk import Disk, replace_file

FILE = "journal.landmarks"
LOG_CHECKSUMS_MAX = 2_048
_SEAL = struct.Struct("<QI")
"""The header of the file: the id of the data folder, and a checksum of the rest of the file."""


class Fingerprint(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Identifies one log entry by its index, its term and a checksum of its content."""

    index: Count
    term: Count
    checksum: Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)] | None
    """The CRC-32 of the entry's content; None if unknown."""

    def contradicts(self, other: Fingerprint) -> bool:
        """Whether the two entries can't be in the same log. This relies on terms never decreasing along a log."""
        if self.index != other.index:
            return (self.index - other.index) * (self.term - other.term) < 0
        known = self.checksum is not None and other.checksum is not None
        return self.term != other.term or (known and self.checksum != other.checksum)


def fingerprint(index: int, term: int, content: bytes) -> Fingerprint:
    """Returns the fingerprint of an entry.

    A no-op gets no checksum, because it may not be the original entry: a member that installs a snapshot puts a no-op
    into its log in place of the snapshot's last entry.
    """
    return Fingerprint(index, term, zlib.crc32(content) if len(content) > 1 else None)


class LogChecksums:
    """The fingerprints of the first two entries of each term in a member's log, including compacted terms.

    Two are kept because the first entry of a term is usually a no-op, which has no checksum. The second entry usually
    has a unique content.
    """

    def __init__(self) -> None:
        self._marks: deque[Fingerprint] = deque(maxlen=LOG_CHECKSUMS_MAX)
        self._stored: list[Fingerprint] = []
        """The fingerprints in the file. All of their entries are committed."""
        self._place: tuple[Disk, int] | None = None

    def __iter__(self) -> Iterator[Fingerprint]:
        return chain(self._stored, self._marks)

    def note(self, index: int, term: int, content: bytes) -> None:
        """Must be called for each entry that is appended."""
        if len(self._marks) < 2 or self._marks[-2].term != term:
            self._marks.append(fingerprint(index, term, content))

    def cut(self, index: int) -> None:
        """Forgets the entry at `index` and all later ones."""
        while self._marks and self._marks[-1].index >= index:
            self._marks.pop()

    def up_to(self, index: int, further: Iterable[Fingerprint] = ()) -> list[Fingerprint]:
        """Returns the fingerprints up to `index` in ascending order.

        `further` are additional fingerprints of the same log, which are merged into the result.
        """
        found = {mark.index: mark for mark in chain(self, further) if mark.index <= index}
        # Keep only two fingerprints of each term. After a restart there can be more, because recovery also fingerprints
        # the two oldest entries that are left after compaction, although they are usually not the first entries of
        # their term.
        terms = groupby(map(found.__getitem__, sorted(found)), key=lambda mark: mark.term)
        return [mark for _, marks in terms for mark in islice(marks, 2)][-LOG_CHECKSUMS_MAX:]

    def load(self, disk: Disk, folder_id: int) -> None:
        """Loads the file, unless it is damaged or was left in the folder by an earlier member. Raises OSError."""
        self._place = disk, folder_id
        if FILE in disk.names():
            content = disk.read(FILE)
            marks = decode_log_checksums(content[_SEAL.size :])
            if content == _encode(marks, folder_id):
                self._stored = marks

    def storing(self, commit_index: int) -> Callable[[], None] | None:
        """Returns a function that stores the fingerprints up to `commit_index`, or None if none of them is new.

        The function may run on any thread, and may raise OSError.
        """
        marks = self.up_to(commit_index)
        if self._place is None or marks == self._stored:
            return None
        (disk, folder_id), self._stored = self._place, marks
        return partial(replace_file, disk, FILE, _encode(marks, folder_id))


def decode_log_checksums(content: bytes) -> list[Fingerprint]:
    """Returns the fingerprints in a MessagePack array, or an empty list if the array can't be read."""
    try:
        return msgspec.msgpack.decode(content, type=list[Fingerprint])
    except ValueError, RecursionError:
        return []


def _encode(marks: list[Fingerprint], folder_id: int) -> bytes:
    content = msgspec.msgpack.encode(marks)
    return _SEAL.pack(folder_id, zlib.crc32(content)) + content
