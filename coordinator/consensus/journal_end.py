"""A record of where the journal ends, by which a member notices that its newest frames are gone.

The journal alone can't tell: without its newest file, or cut short, it looks like one that ended earlier. So after each
sync of the journal has returned, a small file is overwritten with the number of that frame. That write is not synced.
The record is therefore never ahead of what is on disk, and a crash can't cause a false alarm. After a power failure it
may be older, by as long as the operating system delays writes, or unreadable; then it says less, or nothing. A second
checksum covers the id of the machine's boot, too. While that one matches, no power failure has come between.

Earlier releases ignore these files. The frames that they add have higher numbers, and they remove all files with the
prefix `journal.` when they replace the content of a folder.
"""

from __future__ import annotations

import struct
import zlib
from typing import NamedTuple

from coordinator.consensus.disk import Disk

END = "journal.end"
LOST = "journal.lost"
"""A copy of the record that showed a loss. It stays until the member has caught up, so also if that takes restarts."""
_MAGIC = b"CRDEND1\n"
_RECORD = struct.Struct("<8s7Q")
_CHECKSUM = struct.Struct("<I")


class JournalEnd(NamedTuple):
    """The journal as of one frame."""

    frame: int
    term: int
    vote: int
    last_term: int
    last_index: int
    commit_index: int
    exact: bool = True
    """Whether the member has acknowledged nothing that came after this frame. False: the record may be outdated."""

    @property
    def position(self) -> tuple[int, int]:
        """Of two logs, the one with the higher position is more up to date (Ongaro 2014, section 3.6.1)."""
        return self.last_term, self.last_index

    def merged(self, earlier: JournalEnd) -> JournalEnd:
        """Returns the record of two losses: it reaches as far as either."""
        return JournalEnd(
            self.frame,
            *max((self.term, self.vote), (earlier.term, earlier.vote)),
            *max(self.position, earlier.position),
            max(self.commit_index, earlier.commit_index),
            self.exact and earlier.exact,
        )


class EndFile:
    """A file with one such record. The methods raise OSError."""

    def __init__(self, disk: Disk, name: str, folder_id: int) -> None:
        """A record with another `folder_id` was left behind by an earlier member, and does not count."""
        self._disk = disk
        self._name = name
        self._folder_id = folder_id
        # The copy is synced, so it stays exact in later boots.
        self._boot_id = b"any" if name == LOST else disk.boot_id()

    def read(self) -> JournalEnd | None:
        """Returns None if there is no valid record."""
        if self._name not in self._disk.names():
            return None
        content = self._disk.read(self._name, 0, _RECORD.size + 2 * _CHECKSUM.size)
        if len(content) < _RECORD.size:
            return None
        end = JournalEnd(*_RECORD.unpack_from(content)[2:])
        plain = self.encode(end._replace(exact=False))
        if not content.startswith(plain):
            return None
        return end._replace(exact=content != plain and content == self.encode(end))

    def encode(self, end: JournalEnd) -> bytes:
        record = _RECORD.pack(_MAGIC, self._folder_id, *end[:-1])
        checksum = zlib.crc32(record)
        record += _CHECKSUM.pack(checksum)
        if end.exact and self._boot_id:
            record += _CHECKSUM.pack(zlib.crc32(self._boot_id, checksum))
        return record

    def write(self, end: JournalEnd, *, sync: bool = False) -> None:
        """Overwrites the record."""
        self._disk.overwrite(self._name, self.encode(end))
        if sync:
            self._disk.sync(self._name)

    def close(self) -> None:
        self._disk.close(self._name)
