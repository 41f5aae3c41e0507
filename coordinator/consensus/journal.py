"""The log of one member: entries, term, vote and commit index, in append-only files.

The files consist of numbered frames. A frame is a batch of changes that is written by one write and one fsync, and is
recovered completely or not at all. Its payload is a sequence of records:

    ENTRY index term bytes   appends an entry                 BASE index    drops the entries before an index
    CUT index                drops an entry and all later     STATE         sets the term and the vote
    CLEAR                    drops all entries                COMMIT index  the commit index, a hint

The next frame is written only after the fsync of the previous frame has returned. So a crash can only damage the last
frame, and recovery cuts that frame off. Damage before an intact frame, or a gap in the frame numbers, means that
acknowledged data is lost, and then the member must not start. This module can't detect that the newest frames are
missing; `journal_end.py` does that.

A last frame that can be read may still not be on disk. After a failed fsync, Linux keeps returning the unwritten data
from its cache, and the next fsync succeeds without writing that data. Therefore recovery treats the last frame as not
synced: the first sync writes it again, followed by new records, at the beginning of a new file.

Entries that no follower needs any more can be dropped from memory only (`forget_before`). They stay on disk until a
snapshot replaces them.

The journal itself never blocks, except for `sync` and recovery. `start_sync` returns a `JournalSync`, whose `run` may
be called on another thread; then `finish_sync` completes it.
"""

import os
import struct
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from coordinator.consensus.disk import Disk
from coordinator.consensus.file_names import SEGMENT, matching
from coordinator.consensus.journal_end import EndFile, JournalEnd
from coordinator.consensus.log_checksums import LogChecksums
from coordinator.consensus.segments import (
    FORMAT_VERSIONS,
    UNFINISHED,
    SegmentReader,
    damage,
    seal_frame,
    segment_header,
    segment_name,
)
from coordinator.errors import FatalError
from coordinator_common.slotted import Slotted

_FIRST_SEGMENT = segment_name(1)
_RECORD = struct.Struct("<BQQI")
ENTRY, CUT, BASE, CLEAR, STATE, COMMIT = range(1, 7)


REGULAR: Final = b"\x00"
NO_OP: Final = b"\x01"
MEMBERS: Final = b"\x02"
REGULAR_2: Final = b"\x03"
REGULAR_3: Final = b"\x04"
REGULAR_4: Final = b"\x05"
REGULAR_5: Final = b"\x06"
REGULAR_6: Final = b"\x07"
"""The kinds of entries. The first byte of an entry's content is its kind.

REGULAR is an entry of the application (the state machine), NO_OP is a leader's no-op, and MEMBERS is a member set
(Raft's configuration). REGULAR_2 to REGULAR_6 are entries that need versions 2 to 6 of the application. A member stops
when it receives an entry of a kind that it does not know. So an older release can't skip an entry of a newer version
and diverge.
"""
KINDS: Final = (REGULAR, NO_OP, MEMBERS, REGULAR_2, REGULAR_3, REGULAR_4, REGULAR_5, REGULAR_6)
APPLICATION_KINDS: Final = (REGULAR, REGULAR_2, REGULAR_3, REGULAR_4, REGULAR_5, REGULAR_6)
"""The kind of entry for each version of the application, beginning with version 1."""
_FORMATS: Final = dict(zip(APPLICATION_KINDS, FORMAT_VERSIONS, strict=True))
"""For each kind of entry, the lowest format version of a journal file that may contain such an entry."""


class Entry(msgspec.Struct, frozen=True, gc=False):
    """One entry of the log."""

    content: bytes
    index: int
    term: int


class JournalSync:
    """The job of writing one frame to disk and syncing it."""

    def __init__(
        self,
        disk: Disk,
        name: str,
        content: bytes,
        *,
        creates: bool,
        replaced: tuple[str, int] | None = None,
        record_end: Callable[[], None] | None = None,
    ) -> None:
        """`replaced` is the old file and offset of the last recovered frame, if this job writes that frame again.

        The frame then goes into the new file `name`, and the old file is truncated at that offset once the new file is
        on disk. `record_end` is called once the frame is on disk.
        """
        self._record_end = record_end
        self.name = name
        self.content = content
        self.creates = creates
        """Whether the frame is the first one of a new file."""
        self._replaced = replaced
        self._disk = disk

    def run(self) -> None:
        """Writes the frame and returns once it is on stable storage. Does not access the journal.

        Raises OSError. It is then unknown whether the frame is on disk, and the journal must not be used any more.
        """
        if self.creates:
            self._create()
        else:
            self._disk.append(self.name, self.content)
            self._disk.sync(self.name)
        if self._record_end is not None:
            self._record_end()

    def _create(self) -> None:
        if UNFINISHED in self._disk.names():
            self._disk.remove(UNFINISHED)
        self._disk.append(UNFINISHED, self.content)
        self._disk.sync(UNFINISHED)
        self._disk.rename(UNFINISHED, self.name)
        self._disk.sync_folder()
        if self._replaced is not None:
            self._disk.truncate(*self._replaced)


class _Segment(NamedTuple):
    name: str
    last_index: int
    """The highest index of an entry in the file, not counting entries that a record in a later file drops."""
    size: int


class Journal(metaclass=Slotted):
    """The log in memory, and how much of it is on disk.

    Each change of the journal gets a sequence number, called its mark. `mark` is the number of the newest change, and
    `synced_mark` is the number of the newest change that is on disk.
    """

    def __init__(
        self,
        disk: Disk,
        segment_size_bytes: int,
        *,
        repair: bool = True,
        with_dropped: bool = False,
    ) -> None:
        """Recovers the log from disk. Raises DamageError or OSError.

        If `repair` is false, no file is changed, and the caller must call the method `repair` before the first sync. If
        `with_dropped` is true, entries that were dropped after a snapshot are recovered too, if they are still in the
        files.
        """
        self.end_file: EndFile | None = None
        """The file that records where the journal ends; None if the end is not recorded."""
        self.recovered_frame = 0
        """The number of the last frame that recovery has found; 0 if it found no frame."""
        self.log_checksums = LogChecksums()
        self.entries: list[Entry] = []
        """The entries in memory. The files may contain earlier entries too."""
        self.memory_size_bytes = 0
        """The total size of the contents of the entries in memory."""
        self.term = 0
        self.vote = 0
        """The id of the member that this member voted for in `term`; 0 if it has not voted."""
        self.commit_index = 0
        self.mark = 0
        self.synced_mark = 0
        self.synced_index = 0
        """All entries up to this index are on disk."""
        self._disk = disk
        self._segment_size_bytes = segment_size_bytes
        self._records: list[bytes] = []
        self._logged_commit_index = 0
        self._sequence = 0
        self._salt = 0
        self._active: str | None = None
        self._active_size = 0
        self._active_last = 0
        self._active_format = 0
        self._format = FORMAT_VERSIONS[0]
        """The format version of the next file."""
        self._closed: list[_Segment] = []
        self._closed_size = 0
        self._base = 0
        """Index of the first entry that the files must keep."""
        self._running: JournalSync | None = None
        self._running_mark = 0
        self._running_last = 0
        self._running_first = 0
        self._synced_first = 0
        self._last_frame = ("", 0, b"")
        """(file, offset, payload) of the newest frame read by recovery."""
        self._replaced: tuple[str, int] | None = None
        """The file and offset of the recovered last frame, which the next sync writes again.

        The value is None if that frame is the only one in its file, because then the whole file is replaced.
        """
        self._with_dropped = with_dropped
        self._leftovers: list[tuple[str, int]] = []
        """The files that `repair` must shorten, each with its new size. A size of 0 means that the file is removed."""
        self._end: JournalEnd | None = None
        """The newest record of the journal's end that was handed out to be written to `end_file`."""
        self._recover()
        if repair:
            self.repair()

    @property
    def empty(self) -> bool:
        """Whether this journal is new: it has no frames and no unsynced changes."""
        return self._sequence == 0 and not self._records

    @property
    def position(self) -> tuple[int, int]:
        """Term and index of the last entry."""
        return (self.entries[-1].term, self.entries[-1].index) if self.entries else (0, 0)

    @property
    def first_index(self) -> int:
        """Index of the first entry in memory."""
        return self.entries[0].index

    @property
    def last_index(self) -> int:
        return self.entries[-1].index if self.entries else 0

    @property
    def size_bytes(self) -> int:
        """Size of all files."""
        return self._active_size + self._closed_size

    @property
    def syncing(self) -> bool:
        """Whether a sync is running."""
        return self._running is not None

    def entry(self, index: int) -> Entry | None:
        """Returns the entry at an index, or None if it is not in the log."""
        entries = self.entries
        if not entries or not entries[0].index <= index <= entries[-1].index:
            return None
        return entries[index - entries[0].index]

    def append(self, content: bytes, index: int, term: int) -> None:
        """Appends the next entry."""
        if self.entries and index != self.last_index + 1:
            raise FatalError(f"entry {index} can't follow entry {self.last_index} in the log")
        if not self.entries:
            self._base = index
        self.entries.append(Entry(content, index, term))
        self.memory_size_bytes += len(content)
        self._note_kind(content)
        self.log_checksums.note(index, term, content)
        self._record(ENTRY, index, term, content)

    def _note_kind(self, content: bytes) -> None:
        self._format = max(self._format, _FORMATS.get(content[:1], 0))

    def cut(self, index: int) -> None:
        """Drops the entry at `index` and all later ones."""
        if index > self.last_index:
            return
        self._forget(max(0, index - self.first_index), len(self.entries))
        self.log_checksums.cut(index)
        self.synced_index = min(self.synced_index, index - 1)
        self._running_last = min(self._running_last, index - 1)
        self._record(CUT, index)

    def clear(self) -> None:
        """Drops all entries."""
        self.entries.clear()
        self.log_checksums.cut(0)
        self.memory_size_bytes = 0
        self.synced_index = self._running_last = 0
        self._record(CLEAR)

    def drop_before(self, index: int) -> None:
        """Drops the entries before `index`, which must be in the log. Their files are removed after the next sync."""
        if self.entries and self._base < index <= self.last_index:
            self.forget_before(index)
            self._base = index
            self._record(BASE, index)

    def forget_before(self, index: int) -> None:
        """Drops the entries before `index` from memory, but keeps them on disk. The last entry is never dropped."""
        if self.entries and self.first_index < index <= self.last_index:
            self._forget(0, index - self.first_index)

    def _forget(self, start: int, stop: int) -> None:
        self.memory_size_bytes -= sum(len(entry.content) for entry in self.entries[start:stop])
        del self.entries[start:stop]

    def set_state(self, term: int, vote: int) -> None:
        """Sets the current term and the vote in it."""
        if (term, vote) != (self.term, self.vote):
            self.term, self.vote = term, vote
            self._record(STATE, vote, term)

    def start_sync(self) -> JournalSync | None:
        """Returns a sync that writes all unsynced changes as one frame, or None if there are no changes.

        Only one sync may run at a time. If only the commit index has changed, no sync is needed, as the stored commit
        index is only a hint.
        """
        if self._running is not None:
            raise FatalError("a sync of the journal is already under way")
        if not self._records:
            return None
        creates = (
            self._active is None
            or self._active_size >= self._segment_size_bytes
            or self._active_format != self._format
        )
        prefix = self._begin_segment() if creates else b""
        if self.commit_index > self._logged_commit_index:
            self._logged_commit_index = self.commit_index
            self._records.append(_RECORD.pack(COMMIT, self.commit_index, 0, 0))
        content = prefix + self._seal(b"".join(self._records))
        self._records.clear()
        self._active_size += len(content)
        self._active_last = self.last_index
        assert self._active is not None
        commit_index = min(self.commit_index, self.last_index)
        end = JournalEnd(self._sequence, self.term, self.vote, *self.position, commit_index)
        self._running = JournalSync(
            self._disk,
            self._active,
            content,
            creates=creates,
            replaced=self._replaced,
            # When a new file begins, `end_file` is synced too. So the loss of a whole journal file is noticed even
            # right after a power failure.
            record_end=self._recording(end, sync=creates),
        )
        self._replaced = None
        self._running_mark, self._running_last = self.mark, self.last_index
        self._running_first = self._base if self.entries else 0
        return self._running

    def _recording(self, end: JournalEnd, *, sync: bool = False) -> Callable[[], None] | None:
        self._end = end
        return None if self.end_file is None else partial(self.end_file.write, end, sync=sync)

    def record_commit(self) -> Callable[[], None] | None:
        """Returns a function that writes a new commit index to `end_file`, or None if there is nothing to record now.

        The returned function must run on the thread that syncs the journal. It does not sync `end_file`. Without this
        record, a restarted member would not know that its last entries were committed, and would let a leader replace
        them.
        """
        commit_index, end = min(self.commit_index, self.synced_index), self._end
        if end is None or commit_index <= end.commit_index or self._running is not None:
            return None
        return self._recording(end._replace(commit_index=commit_index))

    def finish_sync(self, sync: JournalSync) -> list[str]:
        """Must be called after `sync.run` has returned. Returns the names of files that are no longer needed.

        The caller passes them to `remove_segments`, which may run on another thread.
        """
        if sync is not self._running:
            raise FatalError("this sync of the journal is not under way")
        self._running = None
        self.synced_mark, self.synced_index = self._running_mark, self._running_last
        self._synced_first = self._running_first
        obsolete: list[str] = []
        whole = self._closed and self._closed[0].name == _FIRST_SEGMENT
        if whole and self.size_bytes < self._segment_size_bytes:
            # Remove no files while the journal is small and still begins at entry 1. If the snapshot gets damaged, the
            # state can then be rebuilt from the journal alone.
            return obsolete
        while self._closed and self._closed[0].last_index < self._synced_first:
            segment = self._closed.pop(0)
            self._closed_size -= segment.size
            obsolete.append(segment.name)
        return obsolete

    def remove_segments(self, names: Sequence[str]) -> None:
        """Removes files one by one, oldest first, and syncs each removal.

        Otherwise a crash could leave a gap between the remaining files, which recovery would take for damage.
        """
        for name in names:
            self._disk.remove(name)
            self._disk.sync_folder()

    def sync(self) -> None:
        """Syncs on this thread and removes files that are no longer needed. Raises OSError."""
        sync = self.start_sync()
        if sync is not None:
            sync.run()
            self.remove_segments(self.finish_sync(sync))
        if (record := self.record_commit()) is not None:
            record()

    def close(self) -> None:
        """Closes the current file. Changes that were not synced are lost."""
        if self._active is not None:
            self._disk.close(self._active)
        if self.end_file is not None:
            self.end_file.close()

    def repair(self) -> None:
        """Cuts off the leftover frames that recovery has found at the ends of files. Raises OSError.

        A leftover frame is either torn (partly written), or has been written again at the beginning of the next file.
        """
        for name, size in self._leftovers:
            if size:
                self._disk.truncate(name, size)
            else:
                self.remove_segments([name])
        self._leftovers.clear()

    def _record(self, kind: int, index: int = 0, term: int = 0, content: bytes = b"") -> None:
        self.mark += 1
        self._records.append(_RECORD.pack(kind, index, term, len(content)))
        if content:
            self._records.append(content)

    def _seal(self, payload: bytes) -> bytes:
        self._sequence += 1
        return seal_frame(self._salt, self._sequence, payload)

    def _begin_segment(self) -> bytes:
        """Starts a new file. Its first frame begins with the term, the vote and the commit index."""
        if self._active is not None:
            self._close_segment(self._active, self._active_last, self._active_size)
            self._disk.close(self._active)
        self._salt = int.from_bytes(os.urandom(4), "little")
        self._active, self._active_size = segment_name(self._sequence + 1), 0
        self._active_format = self._format
        opening = [_RECORD.pack(STATE, self.vote, self.term, 0)]
        if self._logged_commit_index:
            opening.append(_RECORD.pack(COMMIT, self._logged_commit_index, 0, 0))
        self._records[:0] = opening
        return segment_header(self._salt, self._sequence + 1, self._format)

    def _close_segment(self, name: str, last_index: int, size: int) -> None:
        self._closed.append(_Segment(name, last_index, size))
        self._closed_size += size

    def _recover(self) -> None:
        names = matching(SEGMENT, self._disk.names())
        for name, successor in zip(names, [*names[1:], None], strict=False):
            reader = SegmentReader(self._disk, name, successor)
            size = reader.replay(self)
            if not size or size < reader.size:
                self._leftovers.append((name, size))
            if size:
                self._close_segment(name, self.last_index, size)
        self._base = self.first_index if self.entries else 0
        self.memory_size_bytes = sum(len(entry.content) for entry in self.entries)
        self._logged_commit_index = self.commit_index
        self.recovered_frame = self._sequence
        if self._sequence:
            self._take_back_last_frame()

    def _take_back_last_frame(self) -> None:
        """Makes the next sync write the last frame again, at the beginning of a new file."""
        name, offset, payload = self._last_frame
        self._last_frame = ("", 0, b"")
        self._closed_size -= self._closed.pop().size
        if name != segment_name(self._sequence):
            self._close_segment(name, self.last_index, offset)
            self._replaced = (name, offset)
        self._sequence -= 1
        self._record(STATE, self.vote, self.term)
        for kind, index, term, content in read_records(name, offset, payload):
            # The new file begins with the newest STATE and COMMIT records anyway.
            if kind not in (STATE, COMMIT):
                self._record(kind, index, term, content)

    def replay_frame(self, name: str, offset: int, sequence: int, payload: bytes) -> None:
        """Applies one frame during recovery. Raises DamageError."""
        if self._sequence and sequence != self._sequence + 1:
            raise damage(name, offset, f"frame {sequence} follows frame {self._sequence}")
        self._sequence = sequence
        self._last_frame = (name, offset, payload)
        for kind, index, term, content in read_records(name, offset, payload):
            self._replay_record(name, offset, kind, index, term, content)

    def _replay_record(
        self, name: str, offset: int, kind: int, index: int, term: int, content: bytes
    ) -> None:
        entries = self.entries
        if kind == ENTRY:
            if entries and index != self.last_index + 1:
                raise damage(name, offset, f"entry {index} follows entry {self.last_index}")
            entries.append(Entry(content, index, term))
            self._note_kind(content)
            self.log_checksums.note(index, term, content)
        elif kind == CUT:
            self.log_checksums.cut(index)
            if entries:
                del entries[max(0, index - self.first_index) :]
        elif kind == BASE:
            if entries and index > self.first_index and not self._with_dropped:
                del entries[: index - self.first_index]
        elif kind == CLEAR:
            entries.clear()
            self.log_checksums.cut(0)
        elif kind == STATE:
            self.term, self.vote = term, index
        elif kind == COMMIT:
            self.commit_index = index
        else:
            raise damage(name, offset, f"a record has the unknown kind {kind}")


def read_records(name: str, offset: int, payload: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Yields (kind, index, term, content) of each record of a frame. Raises DamageError."""
    position = 0
    while position < len(payload):
        if position + _RECORD.size > len(payload):
            raise damage(name, offset, "its last record is cut short")
        kind, index, term, size = _RECORD.unpack_from(payload, position)
        position += _RECORD.size
        if size > len(payload) - position:
            raise damage(name, offset, "its last record is cut short")
        yield kind, index, term, payload[position : position + size]
        position += size
