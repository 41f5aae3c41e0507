"""A record of where the journal ends, by which a member notices that its newest frames are gone.

The journal is the Raft log on disk, and a frame is the numbered batch of changes that one sync writes. The journal
alone can't show such a loss: if its newest file is missing or cut short, it looks like a journal that ended earlier. So
after each sync of the journal has returned, a small file is overwritten with the number of the synced frame. That write
is usually not synced. The record is therefore never ahead of the journal on disk, and a crash can't cause a false
alarm.

A power failure can undo the latest writes of the record, which the operating system had only cached. The record is then
outdated, and only reveals the loss of frames up to the one that it names. The record may also be unreadable, and then
reveals nothing. So that a reader can tell whether the record may be outdated, the record has a second checksum that
includes the machine's boot id. If that checksum matches, the machine has not restarted since the record was written.

Earlier releases ignore the files of this module, which does no harm. Frames that an earlier release appends have higher
numbers than the record. And when an earlier release replaces the content of a data folder, it removes all files with
the prefix `journal.`, including the record.
"""

import struct
import zlib
from typing import NamedTuple

from coordinator.consensus.disk import Disk

END = "journal.end"
LOST = "journal.lost"
"""The file with a copy of the record that revealed a loss. It is kept until the member has caught up again."""
_MAGIC = b"CRDEND1\n"
_RECORD = struct.Struct("<8s7Q")
_CHECKSUM = struct.Struct("<I")


class JournalEnd(NamedTuple):
    """The state of the journal right after one frame was written."""

    frame: int
    term: int
    vote: int
    last_term: int
    last_index: int
    commit_index: int
    exact: bool = True
    """True if the member certainly acknowledged nothing after this frame; False if the record may be outdated."""

    @property
    def position(self) -> tuple[int, int]:
        """The term and index of the last entry.

        Of two logs, the log with the higher position is more up to date (Ongaro 2014, section 3.6.1).
        """
        return self.last_term, self.last_index

    def merged(self, earlier: JournalEnd) -> JournalEnd:
        """Combines the records of two losses: this record, and the record of an `earlier` loss.

        The result has the later term with its vote, the higher position and the higher commit index.
        """
        return JournalEnd(
            self.frame,
            *max((self.term, self.vote), (earlier.term, earlier.vote)),
            *max(self.position, earlier.position),
            max(self.commit_index, earlier.commit_index),
            self.exact and earlier.exact,
        )


class EndFile:
    """A file that holds one `JournalEnd`. The methods raise OSError."""

    def __init__(self, disk: Disk, name: str, folder_id: int) -> None:
        """`folder_id` is the random id of this member's data folder.

        A stored record with a different id is ignored, because an earlier member left it in the folder.
        """
        self._disk = disk
        self._name = name
        self._folder_id = folder_id
        # The file LOST is synced, so an exact record in it stays exact after the machine restarts.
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
