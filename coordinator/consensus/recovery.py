"""Reads the journal and the snapshots of a data folder, and finds out whether any of their data has been lost.

The journal is the Raft log on disk, together with the term and the vote. It is written in frames, one for each sync. A
frame is torn if a crash interrupted its write.
"""

import contextlib
import re

from coordinator.consensus.disk import Disk, replace_file
from coordinator.consensus.file_names import REMOVED_PARTNER, UNMET_VOTER
from coordinator.consensus.journal import Journal
from coordinator.consensus.journal_end import END, LOST, EndFile, JournalEnd
from coordinator.consensus.member_set import ConfigurationHistory, MemberSet
from coordinator.consensus.snapshots import Snapshot, SnapshotStore, index_in_name
from coordinator.errors import DamageError, HistoryForked, NewerFormat

IDENTITY = "identity.json"
FORKED = "journal.forked"
"""The file that says why the member stopped with `HistoryForked`. The member does not start while this file exists.

`HistoryForked` means that the leader lacked entries that this member had committed.
"""
_VOTER_PREFIX = "journal.voter-"
"""An empty file with this prefix and a member's id records one of `Recovery.unmet_voters`."""
_REMOVED_PREFIX = "journal.removed-"
"""An empty file with this prefix and a member's id records one of `Recovery.removed_partners`."""
DAMAGED_PREFIX = "damaged-"
"""The prefix that is added to the name of a damaged snapshot, so that the file is kept but no longer used."""


def check_not_forked(disk: Disk) -> None:
    """Raises HistoryForked if the folder's member has stopped with that error before. May also raise OSError."""
    if FORKED in disk.names():
        raise HistoryForked(disk.read(FORKED, 0, 1_000).decode(errors="replace").strip())


def _ids_in_names(disk: Disk, pattern: re.Pattern[str]) -> set[int]:
    return {int(match[1]) for name in disk.names() if (match := pattern.fullmatch(name))}


def removed_partners_in(disk: Disk) -> set[int]:
    """Returns `Recovery.removed_partners` of a data folder, even if its journal is damaged."""
    return _ids_in_names(disk, REMOVED_PARTNER)


class Recovery:
    """The log of a member, as found on disk. Damaged or torn data is left unchanged until `repair` is called."""

    def __init__(self, disk: Disk, segment_size_bytes: int, folder_id: int, *, owned: bool) -> None:
        """`owned` is true if the folder has an `identity.json`. Raises DamageError or OSError."""
        self._disk = disk
        self.snapshots = SnapshotStore(disk)
        self._end_file = EndFile(disk, END, folder_id)
        self._lost_file = EndFile(disk, LOST, folder_id)
        end = self._end_file.read()
        self.journal = Journal(disk, segment_size_bytes, repair=False)
        if owned and self.journal.empty and end is None:
            raise DamageError("the journal is lost: its files are missing", "the journal")
        self.newest: Snapshot | None = None
        """The snapshot from which the state is restored before the journal is replayed; None if there is none."""
        self.snapshot_damage: DamageError | None = None
        """The error that made the newest snapshot unusable; None if there was no such error.

        If it is set, the journal has enough entries for the member to start without that snapshot.
        """
        try:
            self.newest = self.snapshots.newest()
            self._check_start()
        except NewerFormat:
            raise
        except DamageError as error:
            self.journal = Journal(disk, segment_size_bytes, repair=False, with_dropped=True)
            self.newest = self._earlier_start(error)
            self.snapshot_damage = error
        if not owned and (self.journal.last_index > 1 or self.journal.term or self.newest):
            raise DamageError(f"{IDENTITY} is missing", IDENTITY)
        self.journal.end_file = self._end_file
        self.journal.log_checksums.load(disk, folder_id)
        self.unmet_voters = _ids_in_names(disk, UNMET_VOTER)
        """The members that became voters in this member's log before it was ever connected to them."""
        self.removed_partners = removed_partners_in(disk)
        """The members whose removal made this member the only voter in its log."""
        self.lost = self._lost_file.read()
        """Where the journal ended before its newest frames were lost.

        The value is None if nothing was lost, or if the member caught up again before this start.
        """
        if end is not None:
            self._compare(end)
        if self.lost is not None:
            own = (self.journal.term, self.journal.vote)
            self.journal.set_state(*max(own, (self.lost.term, self.lost.vote)))

    @property
    def position(self) -> tuple[int, int]:
        """Term and index of the last entry in the journal or the snapshot."""
        saved = (0, 0) if self.newest is None else (self.newest.term, self.newest.index)
        return max(self.journal.position, saved)

    @property
    def lacks_entries(self) -> bool:
        """Whether the journal has lost entries, rather than nothing, or only a term or a vote."""
        return self.lost is not None and self.position < self.lost.position

    def member_sets(self, first: MemberSet) -> ConfigurationHistory:
        """Returns the member sets (Raft's configurations) in the log. Raises FatalError.

        `first` is the member set in `identity.json`.
        """
        if self.newest is None:
            return ConfigurationHistory(first, self.journal, 1)
        member_set = self.newest.description.member_set
        return ConfigurationHistory(member_set, self.journal, self.newest.index)

    def loss(self) -> DamageError:
        """Returns an error that describes what the journal has lost. `lost` must not be None."""
        assert self.lost is not None
        what = f"it has lost its vote in term {self.lost.term}"
        if self.lacks_entries:
            what = (
                f"it ends at entry {self.position[1]}, but went up to entry {self.lost.last_index}"
            )
        return DamageError(f"the journal is cut short, or its newest file is missing: {what}", END)

    def _compare(self, end: JournalEnd) -> None:
        journal = self.journal
        if journal.recovered_frame >= end.frame:
            journal.commit_index = max(journal.commit_index, end.commit_index)
        elif self.position < end.position or (journal.term, journal.vote) != (end.term, end.vote):
            self.lost = end if self.lost is None else end.merged(self.lost)

    def _check_start(self) -> None:
        snapshot_index = self.newest.index if self.newest is not None else 1
        if self.journal.entries and self.journal.first_index > snapshot_index:
            raise DamageError(
                f"a snapshot or the oldest file of the journal is missing: the journal begins at entry "
                f"{self.journal.first_index}, after the newest snapshot",
                "the journal",
            )

    def _earlier_start(self, error: DamageError) -> Snapshot | None:
        """Finds another starting point for the replay of the journal when the newest snapshot is damaged or missing.

        Returns an older snapshot whose last entry is still in the journal. Failing that, returns None if the journal
        begins at entry 1, so that no snapshot is needed. Raises `error` if there is no such starting point, or if the
        journal ends before the damaged snapshot's index.
        """
        journal, names = self.journal, self.snapshots.names()
        if journal.entries and journal.last_index >= max(map(index_in_name, names), default=0):
            for name in reversed(names):
                with contextlib.suppress(DamageError):
                    older = self.snapshots.check(name)
                    entry = journal.entry(older.index)
                    if entry and entry.term == older.term and older.index == index_in_name(name):
                        return older
            if journal.first_index == 1:
                return None
        raise error

    def repair(self) -> None:
        """Stores `lost` in a file, cuts off torn frames, and renames damaged snapshots. Raises OSError."""
        if self.lost is not None:
            replace_file(self._disk, LOST, self._lost_file.encode(self.lost))
        self.journal.repair()
        if self.snapshot_damage is not None:
            for name in self.snapshots.names():
                if self.newest is None or name > self.newest.name:
                    self._disk.rename(name, DAMAGED_PREFIX + name)
            self._disk.sync_folder()

    def store_unmet_voter(self, member: int) -> None:
        """Makes `unmet_voters` contain `member` after a restart, whatever the journal loses. Raises OSError."""
        replace_file(self._disk, f"{_VOTER_PREFIX}{member}", b"")

    def store_removed_partner(self, member: int) -> None:
        """Makes `removed_partners` contain `member` after a restart, whatever the journal loses. Raises OSError."""
        replace_file(self._disk, f"{_REMOVED_PREFIX}{member}", b"")

    def forget_failed_removals(self, voters: frozenset[int]) -> None:
        """Takes the log's newest `voters` out of `removed_partners`, if the log is intact. Raises OSError.

        Their removal was interrupted by a crash before it reached the journal, so it was never committed.
        """
        if self.lost is None:
            for member in sorted(self.removed_partners & voters):
                self.removed_partners.remove(member)
                self._disk.remove(f"{_REMOVED_PREFIX}{member}")
                self._disk.sync_folder()

    def forget_loss(self) -> None:
        """Removes the file in which `repair` has stored `lost`. Raises OSError."""
        self._disk.remove(LOST)
        self._disk.sync_folder()
