"""Reads a backup, or the intact parts of a data folder that may be damaged anywhere. Changes nothing."""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Literal

from coordinator.consensus import journal, staging
from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.engine.catching_up import admitted_position
from coordinator.consensus.file_names import SEGMENT, matching
from coordinator.consensus.folder import LOCK, Identity, is_alone, read_identity
from coordinator.consensus.folder_ids import read_folder_ids
from coordinator.consensus.journal import Entry
from coordinator.consensus.journal_end import END, LOST, EndFile
from coordinator.consensus.log_checksums import Fingerprint, LogChecksums, fingerprint
from coordinator.consensus.member_set import MemberSet, read_members
from coordinator.consensus.recovery import check_not_forked, removed_partners_in
from coordinator.consensus.segments import SegmentReader
from coordinator.consensus.snapshots import Snapshot, SnapshotStore, index_in_name
from coordinator.errors import DamageError, FatalError, NewerFormat
from coordinator.state import commands
from coordinator.state.machine import StateMachine
from coordinator.state.model import Head
from coordinator.state.new_cluster import split_head
from coordinator.tools.recovery.read_only_disk import ReadOnlyDisk
from coordinator.tools.recovery.stored_state import load_state, open_snapshot, recover


@dataclass(frozen=True)
class FoundSnapshot:
    """A snapshot file, which may be damaged."""

    path: Path
    store: SnapshotStore
    index: int
    intact: Snapshot | None

    @cached_property
    def head(self) -> Head | None:
        """The header of the snapshot's state, which usually survives damage, or None if it is unreadable."""
        try:
            return split_head(iter(self.store.unchecked_slices(self.path.name)))[0]
        except DamageError, ValueError, RecursionError:
            return None


@contextlib.contextmanager
def unless_damaged() -> Iterator[None]:
    """Suppresses DamageError, except NewerFormat: data that a later release can read must not be given up as lost."""
    try:
        yield
    except NewerFormat:
        raise
    except DamageError:
        pass


def in_use(path: Path) -> bool:
    """Returns whether a process uses a data folder now."""
    try:
        lock = os.open(path / LOCK, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        return False
    except OSError:
        return True
    finally:
        os.close(lock)


def newest_members(snapshots: list[FoundSnapshot], entries: dict[int, Entry]) -> MemberSet | None:
    """Returns the latest cluster membership recorded in these snapshots and log entries, or None."""
    found = {each.index: each.intact.description.member_set for each in snapshots if each.intact}
    for entry in entries.values():
        if entry.content[:1] == journal.MEMBERS:
            found[entry.index] = read_members(entry.content)
    return found[max(found)] if found else None


def newest_state(snapshots: list[FoundSnapshot]) -> tuple[FoundSnapshot | None, StateMachine]:
    """Returns the newest snapshot that can be loaded, and its state; else None and an empty state. Raises OSError."""
    for each in sorted(snapshots, key=lambda each: each.index, reverse=True):
        if each.intact is not None:
            with unless_damaged():
                return each, load_state(each.store.slices(each.intact))
    return None, StateMachine()


def decoded(entry: Entry) -> tuple[int, list[commands.DecodedProposal]]:
    """Returns the time of an entry in milliseconds (0 if it has no time), and the commands in it."""
    if entry.content[:1] in journal.APPLICATION_KINDS:
        with contextlib.suppress(*commands.UNREADABLE):
            return commands.decode_commands(entry.content[1:])
    return 0, []


class Remains:
    """The entries and snapshots that can still be read in one copy of a cluster's data."""

    def __init__(self, path: Path) -> None:
        """Raises OSError, ConfigError or NewerFormat. Raises DamageError only for a damaged backup."""
        self.path = path
        self.is_backup = path.is_file()
        self.identity: Identity | None = None
        self.entries: dict[int, Entry] = {}
        """The log entries by index, in ascending order, with gaps where the journal is damaged."""
        self.unverified: set[int] = set()
        """The indexes of entries that may be outdated.

        A later part of the journal is unreadable, and it may have overwritten these entries.
        """
        self.commit_index = 0
        self.end = (0, 0)
        """The term and index that the journal is known to have reached."""
        self.folder_id = 0
        self.met: dict[int, int] = {}
        """Maps the id of each peer that this member was ever connected to, to the id of that peer's data folder."""
        self.log_checksums: dict[int, Fingerprint] = {}
        """The fingerprints (term and checksum) of some committed entries, by index."""
        if self.is_backup:
            file = open_snapshot(path)
            self.snapshots = [FoundSnapshot(path, file.store, file.snapshot.index, file.snapshot)]
        else:
            self._disk = ReadOnlyDisk(LocalDisk(path))
            self._read_folder()
        for each in self.snapshots:
            for mark in each.intact.log_checksums if each.intact else ():
                self.log_checksums.setdefault(mark.index, mark)

    def has_committed(self, index: int) -> bool:
        return index <= self.commit_index and index not in self.unverified

    def committed_positions(self) -> Iterator[tuple[int, int]]:
        """Yields term and index of the entries that are known to be committed."""
        # A backup that was salvaged from a damaged snapshot has no term.
        yield from ((s.intact.term, s.index) for s in self.snapshots if s.intact and s.intact.term)
        yield from ((e.term, i) for i, e in self.entries.items() if self.has_committed(i))
        yield from ((mark.term, index) for index, mark in self.log_checksums.items())

    @cached_property
    def last_committed(self) -> Fingerprint:
        """The fingerprint of the last readable committed entry, ignoring no-ops, or of a snapshot if that is later.

        The index is 0 if the copy has neither.
        """
        found = [Fingerprint(s.index, s.intact.term, None) for s in self.snapshots if s.intact]
        for index, entry in reversed(self.entries.items()):
            if self.has_committed(index) and entry.content != journal.NO_OP:
                found.append(fingerprint(index, entry.term, entry.content))
                break
        return max(found, key=lambda each: each.index, default=Fingerprint(0, 0, None))

    def fingerprint(self, index: int) -> Fingerprint | None:
        """Returns the fingerprint of a log entry, from the journal or from a stored log checksum; None if unknown."""
        if (entry := self.entries.get(index)) is None:
            return self.log_checksums.get(index)
        return fingerprint(index, entry.term, entry.content)

    def committed_state(self) -> tuple[int, StateMachine]:
        """Applies this copy's committed entries up to the first gap; returns the index and state. Raises OSError."""
        base, machine = newest_state(self.snapshots)
        index = 1 if base is None else base.index
        while index + 1 in self.entries and self.has_committed(index + 1):
            index += 1
            if (content := self.entries[index].content)[:1] in journal.APPLICATION_KINDS:
                machine.apply(content[1:])
        return index, machine

    @property
    def position(self) -> tuple[int, int]:
        """Term and index of the last entry that can be read, in the journal or a snapshot."""
        last = next(reversed(self.entries.values()), None)
        saved = [(each.intact.term, each.index) for each in self.snapshots if each.intact]
        return max([(0, 0) if last is None else (last.term, last.index), *saved])

    @cached_property
    def time_ms(self) -> int:
        """The time of the last readable write, or 0 if it is unknown."""
        times = (decoded(entry)[0] for entry in reversed(self.entries.values()))
        saved = [each.head.time_ms for each in self.snapshots if each.intact and each.head]
        return max([next(filter(None, times), 0), *saved])

    @cached_property
    def cluster_id(self) -> int:
        """The random id that the cluster's first leader chose, or 0 if it is unknown."""
        heads = [(each, each.head.cluster_id) for each in self.snapshots if each.head]
        if verified := [id for each, id in heads if each.intact and id > 0]:
            return verified[0]
        index = max((each.index for each, id in heads if id <= 0), default=1) + 1
        while index in self.entries and self.has_committed(index):
            for proposal in decoded(self.entries[index])[1]:
                if isinstance(proposal.command, commands.LeaderElected):
                    return proposal.command.cluster_id
            index += 1
        return max([0, *(id for _, id in heads)])

    @cached_property
    def member_set(self) -> MemberSet | None:
        """The newest member set that can be read."""
        first = None if self.identity is None else self.identity.member_set
        return newest_members(self.snapshots, self.entries) or first

    @property
    def member_ids(self) -> set[int]:
        """The ids of the current and the removed members."""
        found = self.member_set
        return {*(each.id for each in found.members), *found.removed} if found else set()

    @property
    def alone(self) -> bool:
        """Whether the cluster has only one voter, as far as this copy shows."""
        member_set = self.member_set
        if member_set is None:
            return not self.met
        return is_alone(min(member_set.voters, default=0), member_set, self.met)

    @cached_property
    def condition(self) -> Literal["intact", "cut short", "damaged"]:
        """The condition of a data folder. Raises OSError.

        The node starts normally if the folder is `intact`, waits to catch up from a leader if it is `cut short`, and
        refuses to start if it is `damaged`.
        """
        try:
            check_not_forked(self._disk)
            read_folder_ids(self._disk)
            recovery = recover(ReadOnlyDisk(self._disk), owned=True)
        except FatalError:
            return "damaged"
        if self.identity is None or self.member_set is None:
            return "damaged"
        sole_voter = is_alone(self.identity.member_id, self.member_set, self.met)
        if sole_voter and recovery.lacks_entries:
            return "damaged"
        return "intact" if recovery.lost is None or sole_voter else "cut short"

    def may_have_led_alone(self, last_voters: frozenset[int]) -> bool:
        """Returns whether this member may have become the only voter, and then lost an unknown number of writes.

        `last_voters` are the newest voters in any copy. A voter that was added later has received those writes.
        """
        voters = self.member_set.voters if self.member_set else last_voters
        removed = removed_partners_in(self._disk)
        no_copy_has_removal = bool(removed & last_voters)
        only_partner_has_removal = bool(removed & voters) and last_voters <= voters
        if not (no_copy_has_removal or only_partner_has_removal):
            return False
        try:
            lost = recover(ReadOnlyDisk(self._disk), owned=True).lost
        except FatalError:
            return True
        return lost is not None and not lost.exact

    def admits(self, candidate: int, position: tuple[int, int]) -> bool:
        """Returns whether this folder's member may vote for a candidate whose log ends at `position`.

        The folder's `condition` must be `intact` or `cut short`. Raises OSError.
        """
        assert self.identity is not None
        recovery = recover(ReadOnlyDisk(self._disk), owned=True)
        this, history = self.identity.member_id, recovery.member_sets(self.identity.member_set)
        return bool(
            admitted_position(
                this, recovery, history, self.met, candidate=candidate, theirs=position
            )
        )

    def _read_folder(self) -> None:
        disk = self._disk
        with unless_damaged():
            staging.finish(disk)
        with unless_damaged():
            self.identity = read_identity(self.path, disk)
        with unless_damaged():
            if (ids := read_folder_ids(disk)) is not None:
                self.folder_id, self.met = ids.own, ids.members
        frame = self._read_journal()
        end, lost = (EndFile(disk, name, self.folder_id).read() for name in (END, LOST))
        self.end = max((each.position for each in (end, lost) if each), default=(0, 0))
        if end is not None and end.frame == frame:
            self.commit_index = max(self.commit_index, end.commit_index)
        self.snapshots = list(map(self._snapshot, SnapshotStore(disk).names()))
        owner, members = self.identity, self.member_set
        if owner and members and is_alone(owner.member_id, members, self.met):
            # A sole voter is a majority by itself. So all entries on its disk are committed, even if the journal
            # records a lower commit index.
            self.commit_index = max([self.commit_index, *self.entries])
        marks = LogChecksums()
        marks.load(disk, self.folder_id)
        for index, entry in self.entries.items():
            if self.has_committed(index):
                marks.note(index, entry.term, entry.content)
        self.log_checksums = {each.index: each for each in marks}

    def _snapshot(self, name: str) -> FoundSnapshot:
        store, intact = SnapshotStore(self._disk), None
        with unless_damaged():
            intact = store.check(name)
        index = index_in_name(name) if intact is None else intact.index
        return FoundSnapshot(self.path / name, store, index, intact)

    def _read_journal(self) -> int:
        """Replays the journal's intact frames (batches of records), and returns the last frame's sequence number."""
        last = 0
        for name in matching(SEGMENT, self._disk.names()):
            for frame, payload in SegmentReader(self._disk, name, None).intact_frames():
                if frame > last + 1:
                    self.unverified.update(i for i in self.entries if i > self.commit_index)
                # A frame number may repeat, because a starting node rewrites the last frame with further records.
                if frame >= last:
                    last = frame
                    with contextlib.suppress(DamageError):
                        self._replay(name, payload)
        return last

    def _replay(self, name: str, payload: bytes) -> None:
        """Applies the records of one frame.

        Entries that a snapshot has replaced are kept, in case the snapshot is damaged.
        """
        cleared = False
        for kind, index, term, content in journal.read_records(name, 0, payload):
            if kind == journal.ENTRY:
                self._cut(index)
                # Skip the first entry after CLEAR, which is only a placeholder for a snapshot's last entry.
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
            self.unverified.discard(self.entries.popitem()[0])
