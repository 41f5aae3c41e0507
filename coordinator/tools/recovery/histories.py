"""Finds out which data folders and backups belong together, and joins their logs."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import product

from coordinator.consensus.journal import Entry
from coordinator.consensus.landmarks import Fingerprint
from coordinator.consensus.member_set import MemberSet
from coordinator.tools.recovery.remains import Remains, newest_members


def conflict(one: Remains, other: Remains) -> str:
    """Returns why two copies can't be joined; empty: they can."""
    both = f"{one.path} and {other.path}"
    if _of_different_clusters(one, other):
        return f"{both} belong to different clusters"
    places = [
        min(a.index, b.index)
        for a, b in product(_Terms([one]).bounds(), _Terms([other]).bounds())
        if a.contradicts(b)
    ]
    for index in one.entries.keys() & other.entries.keys():
        a, b = one.entries[index], other.entries[index]
        # A no-op may stand for the last entry of a snapshot.
        if a.term == b.term and a != b and min(len(a.content), len(b.content)) > 1:
            places.append(index)
    for index in one.landmarks.keys() & other.landmarks.keys():
        if one.landmarks[index].contradicts(other.landmarks[index]):
            places.append(index)
    return f"{both} have different histories, at entry {min(places)}" if places else ""


def _of_different_clusters(one: Remains, other: Remains) -> bool:
    if one.identity and other.identity and one.identity.cluster_key != other.identity.cluster_key:
        return True
    if one.member_ids and other.member_ids and one.member_ids.isdisjoint(other.member_ids):
        return True
    # A cluster that is founded again with the same settings has the same key and member ids.
    return len({one.cluster_id, other.cluster_id} - {0}) > 1


def histories(copies: Iterable[Remains]) -> list[History]:
    """Groups copies, the latest write first. A copy from before a fork is in the groups of both branches."""
    groups: list[list[Remains]] = []
    for copy in sorted(copies, key=lambda each: each.position, reverse=True):
        fitting = [group for group in groups if not any(conflict(copy, each) for each in group)]
        for group in fitting:
            group.append(copy)
        if not fitting:
            groups.append([copy])
    return sorted(
        map(History, groups), key=lambda each: (each.time_ms, len(each.folders)), reverse=True
    )


class _Terms:
    """The first and the last known index of each term of a log. It begins with what some copies have committed."""

    def __init__(self, copies: Iterable[Remains]) -> None:
        self._spans: dict[int, tuple[int, int]] = {}
        for copy in copies:
            for term, index in copy.committed_positions():
                self.add(term, index)

    def add(self, term: int, index: int) -> None:
        first, last = self._spans.get(term, (index, index))
        self._spans[term] = min(first, index), max(last, index)

    def bounds(self) -> list[Fingerprint]:
        return [Fingerprint(i, term, None) for term, span in self._spans.items() for i in span]

    def allow(self, entry: Entry) -> bool:
        return not any(map(Fingerprint(entry.index, entry.term, None).contradicts, self.bounds()))


class History:
    """Copies without a conflict, and the log that they have together."""

    def __init__(self, copies: Sequence[Remains]) -> None:
        self.copies = sorted(copies, key=lambda each: each.position, reverse=True)
        self.folders = [each for each in self.copies if not each.is_backup]
        self.snapshots = [each for copy in self.copies for each in copy.snapshots]
        self.time_ms = max(each.time_ms for each in copies)
        self.entries: dict[int, Entry] = {}
        """All committed ones, and those others that no later leader is known to have replaced."""
        terms = _Terms(copies)
        for doubtful, copy in product((False, True), self.copies):
            for index, entry in copy.entries.items():
                if (index in copy.doubtful) != doubtful:
                    continue
                if copy.has_committed(index) or terms.allow(entry):
                    terms.add(entry.term, index)
                    if len(self.entries.setdefault(index, entry).content) < len(entry.content):
                        self.entries[index] = entry
                elif not doubtful:
                    break

    @property
    def member_set(self) -> MemberSet | None:
        """The newest one that can be read."""
        first = (each.identity.member_set for each in self.copies if each.identity)
        return newest_members(self.snapshots, self.entries) or next(first, None)

    def may_be_replaced(self, index: int) -> bool:
        """Whether an entry ends its term in this log, and nothing shows that the next leader kept it."""
        entry, following = self.entries[index], self.entries.get(index + 1)
        if following is None or following.term == entry.term:
            return False
        return not any(
            copy.has_committed(index) or copy.entries.get(index + 1) == following
            for copy in self.folders
            if copy.entries.get(index) == entry and index not in copy.doubtful
        )

    def folders_by_member(self) -> dict[int, Remains]:
        """Returns the folder that goes furthest for each member id."""
        owners = {folder: id for each in self.folders for id, folder in each.met.items()}
        if (members := self.member_set) and len(members.members) == len(self.folders) == 1:
            owners[self.folders[0].folder_id] = members.members[0].id
        return {
            each.identity.member_id if each.identity else owners.get(each.folder_id, 0): each
            for each in reversed(self.folders)
        }

    def unseen(self) -> list[str]:
        """Returns the names of the members of which no entry or snapshot was read."""
        members = self.member_set
        seen = {id for id, folder in self.folders_by_member().items() if folder.position[1] > 1}
        # The name of a member is lost with the entry or snapshot that added it.
        names = {id: f"member {id}" for each in self.folders for id in each.met}
        if members:
            names.update((each.id, each.name) for each in members.members)
            seen.update(members.removed)
        return sorted(name for id, name in names.items() if id not in seen)
