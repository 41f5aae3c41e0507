"""Finds out which data folders and backups share one history of writes, and merges their Raft logs."""

import shlex
from collections.abc import Iterable, Sequence
from itertools import chain, product, starmap

from coordinator.consensus.journal import Entry
from coordinator.consensus.member_set import MemberSet
from coordinator.tools.recovery.evidence import Evidence, Terms, conflict_of_logs
from coordinator.tools.recovery.remains import Remains, newest_members


def histories(copies: Iterable[Remains], evidence: Evidence) -> list[History]:
    """Groups the copies (data folders and backups) that provably share a history. Raises OSError.

    The most recently written group comes first.

    If two histories have diverged, a copy that was made before they diverged is in both groups.
    """
    groups: list[list[Remains]] = []
    for copy in sorted(
        copies, key=lambda each: (each.last_committed.index, each.position), reverse=True
    ):
        fitting = [
            group
            for group in groups
            if not any(conflict_of_logs(copy, each) for each in group)
            and not evidence.conflict(copy, group[0])
            and any(evidence.continues(each, copy) for each in reversed(group))
        ]
        for group in fitting:
            group.append(copy)
        if not fitting:
            groups.append([copy])
    return sorted(
        map(History, groups), key=lambda each: (each.time_ms, len(each.folders)), reverse=True
    )


def conflict(one: History, other: History, evidence: Evidence) -> str:
    """Returns a message with proof that two groups have diverged, or "" if there is no proof. Raises OSError."""
    pairs = (pair for pair in product(one.copies, other.copies) if pair[0] is not pair[1])
    found = chain(
        starmap(conflict_of_logs, pairs), starmap(evidence.conflict, [(one.tip, other.tip)])
    )
    return next(filter(None, found), "")


class History:
    """A group of data folders and backups that don't contradict each other, and their merged log."""

    def __init__(self, copies: Sequence[Remains]) -> None:
        self.copies = sorted(copies, key=lambda each: each.position, reverse=True)
        self.tip = max(copies, key=lambda each: each.last_committed.index)
        """The data folder or backup with the highest committed log index."""
        self.folders = [each for each in self.copies if not each.is_backup]
        self.snapshots = [each for copy in self.copies for each in copy.snapshots]
        self.time_ms = max(each.time_ms for each in copies)
        self.entries: dict[int, Entry] = {}
        """The merged log: all committed entries, and uncommitted entries that are not known to be overwritten."""
        terms = Terms(copies)
        for unverified, copy in product((False, True), self.copies):
            for index, entry in copy.entries.items():
                if (index in copy.unverified) != unverified:
                    continue
                if copy.has_committed(index) or terms.allow(entry):
                    terms.add(entry.term, index)
                    if len(self.entries.setdefault(index, entry).content) < len(entry.content):
                        self.entries[index] = entry
                elif not unverified:
                    break

    @property
    def paths(self) -> str:
        """The paths of the copies, quoted as shell arguments."""
        ordered = sorted(self.copies, key=lambda each: (each.is_backup, each.path))
        return shlex.join(str(each.path) for each in ordered)

    @property
    def member_set(self) -> MemberSet | None:
        """The newest member set that can be read."""
        first = (each.identity.member_set for each in self.copies if each.identity)
        return newest_members(self.snapshots, self.entries) or next(first, None)

    def may_be_replaced(self, index: int) -> bool:
        """Returns whether a later leader may have overwritten the entry at `index`.

        That is assumed for the last entry of a term, unless a data folder proves that the next leader kept it.
        """
        entry, following = self.entries[index], self.entries.get(index + 1)
        if following is None or following.term == entry.term:
            return False
        return not any(
            copy.has_committed(index) or copy.entries.get(index + 1) == following
            for copy in self.folders
            if copy.entries.get(index) == entry and index not in copy.unverified
        )

    def folders_by_member(self) -> dict[int, Remains]:
        """Returns the folder with the most advanced log for each member id."""
        owners = {folder: id for each in self.folders for id, folder in each.met.items()}
        if (members := self.member_set) and len(members.members) == len(self.folders) == 1:
            owners[self.folders[0].folder_id] = members.members[0].id
        return {
            each.identity.member_id if each.identity else owners.get(each.folder_id, 0): each
            for each in reversed(self.folders)
        }

    def unseen(self) -> list[str]:
        """Returns the names of the members whose folders are missing, or have no readable log entry or snapshot."""
        members = self.member_set
        seen = {id for id, folder in self.folders_by_member().items() if folder.position[1] > 1}
        # Fall back to the id, because the entry or snapshot with a member's name may be lost.
        names = {id: f"member {id}" for each in self.folders for id in each.met}
        if members:
            names.update((each.id, each.name) for each in members.members)
            seen.update(members.removed)
        return sorted(name for id, name in names.items() if id not in seen)
