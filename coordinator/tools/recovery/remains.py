"""Reads what is intact in a data folder that may be damaged anywhere. Changes nothing."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from pathlib import Path

from coordinator.consensus import journal, staging
from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.folder import Identity, is_alone, read_identity
from coordinator.consensus.folder_ids import read_folder_ids
from coordinator.consensus.journal import Entry
from coordinator.consensus.journal_end import END, LOST, EndFile
from coordinator.consensus.member_set import MemberSet, read_members
from coordinator.consensus.segments import PREFIX, SegmentReader
from coordinator.consensus.snapshots import Snapshot, SnapshotStore, index_in_name
from coordinator.errors import DamageError, NewerFormat
from coordinator.tools.recovery.read_only_disk import ReadOnlyDisk


@dataclass(frozen=True)
class FoundSnapshot:
    """A snapshot file, which may be damaged."""

    path: Path
    store: SnapshotStore
    index: int
    intact: Snapshot | None


class Remains:
    """The entries and snapshots that can still be read."""

    def __init__(self, path: Path) -> None:
        """Raises OSError, ConfigError, or NewerFormat."""
        self.path = path
        self._disk = disk = ReadOnlyDisk(LocalDisk(path))
        self.identity: Identity | None = None
        self.entries: dict[int, Entry] = {}
        """By index, in ascending order, with gaps where the journal is damaged."""
        self.commit_index = 0
        self.end_index = 0
        """How far the journal is known to have gone."""
        self._met: list[int] = []
        with contextlib.suppress(DamageError):
            staging.finish(disk)
        with contextlib.suppress(DamageError):
            self.identity = read_identity(path, disk)
        with contextlib.suppress(DamageError):
            if (ids := read_folder_ids(disk)) is not None:
                self._met = list(ids.members)
                ends = (EndFile(disk, name, ids.own).read() for name in (END, LOST))
                self.end_index = max((end.last_index for end in ends if end), default=0)
        self._read_journal()
        self.snapshots = list(map(self._snapshot, SnapshotStore(disk).names()))

    @property
    def position(self) -> tuple[int, int]:
        """Term and index of the last entry that can be read."""
        last = next(reversed(self.entries.values()), None)
        return (0, 0) if last is None else (last.term, last.index)

    @property
    def member_set(self) -> MemberSet | None:
        """The newest one that can be read."""
        found = {
            each.index: each.intact.description.member_set for each in self.snapshots if each.intact
        }
        for entry in self.entries.values():
            if entry.content[:1] == journal.MEMBERS:
                found[entry.index] = read_members(entry.content)
        if found:
            return found[max(found)]
        return None if self.identity is None else self.identity.member_set

    @property
    def alone(self) -> bool:
        """Whether nothing shows that the cluster has another voter."""
        member_set = self.member_set
        if member_set is None:
            return not self._met
        return is_alone(min(member_set.voters, default=0), member_set, self._met)

    def _snapshot(self, name: str) -> FoundSnapshot:
        store, intact = SnapshotStore(self._disk), None
        try:
            intact = store.check(name)
        except NewerFormat:
            raise
        except DamageError:
            pass
        index = index_in_name(name) if intact is None else intact.index
        return FoundSnapshot(self.path / name, store, index, intact)

    def _read_journal(self) -> None:
        last = 0
        for name in sorted(name for name in self._disk.names() if name.startswith(PREFIX)):
            for frame, payload in SegmentReader(self._disk, name, None).intact_frames():
                # A start writes the last frame again, with further records.
                if frame >= last:
                    last = frame
                    with contextlib.suppress(DamageError):
                        self._replay(name, payload)

    def _replay(self, name: str, payload: bytes) -> None:
        """Keeps the entries that were dropped for a snapshot, which may be damaged."""
        cleared = False
        for kind, index, term, content in journal.read_records(name, 0, payload):
            if kind == journal.ENTRY:
                self._cut(index)
                # The first entry after CLEAR only stands for the last one of a snapshot.
                if not cleared:
                    self.entries[index] = Entry(content, index, term)
                cleared = False
            elif kind == journal.CUT:
                self._cut(index)
            elif kind == journal.CLEAR:
                self._cut(self.commit_index + 1)
                cleared = True
            elif kind == journal.COMMIT:
                self.commit_index = index

    def _cut(self, index: int) -> None:
        while self.entries and next(reversed(self.entries)) >= index:
            self.entries.popitem()
