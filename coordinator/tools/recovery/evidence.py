"""Compares two copies of a cluster's data, to find out whether one copy's history continues the other's.

A *copy* is a data folder or a backup. Equal Raft terms and log indexes don't prove a shared history. A member that was
started from an outdated data folder uses the same terms and indexes again for different entries. So the proof must be
something that both copies store: a log entry, the checksum of a leader's first entry, or the same keys at one revision.

A virtual machine that is rolled back together with its memory continues as the same leader, so the checksums of leaders
don't reveal that fork. Only different entries or keys for the same index or revision do.
"""

from collections.abc import Iterable
from functools import cache, lru_cache
from itertools import pairwise

from coordinator.consensus.journal import Entry
from coordinator.consensus.log_checksums import Fingerprint
from coordinator.tools.recovery.outline import Outline
from coordinator.tools.recovery.remains import Remains, decoded


class Terms:
    """The first and last known log index of each term, initialised from the committed entries of `copies`."""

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


class Evidence:
    """Compares data folders and backups in pairs, and caches the results. Its methods raise OSError."""

    def __init__(self) -> None:
        self._outline = cache(Outline)
        self._versions_at = lru_cache(4)(Outline.versions_at)
        self._conflicts: dict[frozenset[Remains], str] = {}

    def conflict(self, one: Remains, other: Remains) -> str:
        """Returns a message with proof that two copies have diverged, or an empty string if there is no proof."""
        pair = frozenset((one, other))
        if pair not in self._conflicts:
            self._conflicts[pair] = conflict_of_logs(one, other) or self._of_states(one, other)
        return self._conflicts[pair]

    def continues(self, later: Remains, earlier: Remains) -> bool:
        """Returns whether the stored data proves that `later` continues the whole committed history of `earlier`."""
        index = earlier.last_committed.index
        if index > later.last_committed.index or self.conflict(later, earlier):
            return False
        if not index or _share_entry(later, earlier) or _share_leader(later, earlier):
            return True
        old, new = self._outline(earlier), self._outline(later)
        if _share_time(later, new, earlier):
            return True
        return old.index >= index and self._has_state(new, old)

    def was_restored_from(self, copy: Remains, backup: Remains) -> bool:
        """Returns whether a copy's cluster was created from the state in a backup, or from a later state."""
        old, new = self._outline(backup), self._outline(copy)
        return (
            any(old.revision < each.first_revision for each in new.restores)
            and not any(each.covers(old.revision) for each in new.restores)
            and bool(kept := self._versions_at(new, old.revision))
            and kept <= self._versions_at(old, old.revision)
        )

    def _has_state(self, new: Outline, old: Outline) -> bool:
        """Returns whether `new` provably evolved from the state `old`. The caller has ruled out a conflict."""
        if old.revision > new.revision or not old.accounts <= new.accounts:
            return False
        if old.auth_revision == new.auth_revision and old.accounts != new.accounts:
            return False
        kept = self._versions_at(new, old.revision)
        return kept == self._versions_at(old, old.revision) or new.has_version_of(old.revision)

    def _of_states(self, one: Remains, other: Remains) -> str:
        earlier, later = sorted((one, other), key=lambda each: each.last_committed.index)
        if _share_entry(later, earlier):
            return ""
        old, new = sorted(map(self._outline, (one, other)), key=lambda each: each.index)
        if old.revision <= new.revision:
            theirs, own = self._versions_at(new, old.revision), self._versions_at(old, old.revision)
            if theirs == own or (theirs < own and new.compacted_revision > old.revision):
                return ""
        return f"{one.path} and {other.path} have different histories: their keys differ at revision {old.revision}"


def conflict_of_logs(one: Remains, other: Remains) -> str:
    """Like `Evidence.conflict`, but faster: it compares only ids and Raft logs, and loads no keys or values."""
    both = f"{one.path} and {other.path}"
    if of_different_clusters(one, other):
        return f"{both} belong to different clusters"
    bounds = sorted(
        (*Terms([one]).bounds(), *Terms([other]).bounds()), key=lambda each: (each.index, each.term)
    )
    places = [a.index for a, b in pairwise(bounds) if a.contradicts(b)]
    for index in one.entries.keys() & other.entries.keys():
        a, b = one.entries[index], other.entries[index]
        # A difference proves nothing if one entry is a no-op (one byte long). A journal may store a no-op as a
        # placeholder for the last entry that a snapshot covers.
        if a.term == b.term and a != b and min(len(a.content), len(b.content)) > 1:
            places.append(index)
    for marked, copy in ((one, other), (other, one)):
        for index, mark in marked.log_checksums.items():
            theirs = copy.fingerprint(index)
            if theirs and theirs.term == mark.term and theirs.contradicts(mark):
                places.append(index)
    return f"{both} have different histories, at entry {min(places)}" if places else ""


def of_different_clusters(one: Remains, other: Remains) -> bool:
    if one.identity and other.identity and one.identity.cluster_key != other.identity.cluster_key:
        return True
    if one.member_ids and other.member_ids and one.member_ids.isdisjoint(other.member_ids):
        return True
    # Compare the cluster ids too: a cluster that is founded again with the same settings has the same `cluster_key` and
    # member ids.
    return len({one.cluster_id, other.cluster_id} - {0}) > 1


def _share_entry(later: Remains, earlier: Remains) -> bool:
    """Returns whether the last committed entry of `earlier` is in both journals."""
    entry = earlier.entries.get(earlier.last_committed.index)
    return entry is not None and later.entries.get(entry.index) == entry


def _share_leader(later: Remains, earlier: Remains) -> bool:
    """Returns whether both copies got their entries of one term from the same leader.

    The term in question is that of the last committed entry of `earlier`. `later` must also have at least as many
    entries of that term as `earlier` has committed.
    """
    last = earlier.last_committed
    marks = (*earlier.log_checksums.values(), *later.log_checksums.values())
    if not any(
        mark.term == last.term
        and mark.checksum is not None
        and earlier.fingerprint(mark.index) == mark == later.fingerprint(mark.index)
        for mark in marks
    ):
        return False
    term, index = min(
        (each for each in later.committed_positions() if each[1] >= last.index),
        key=lambda each: each[1],
        default=(-1, 0),
    )
    # `index` is the first known committed entry of `later` at or after `last`. If it has the term of `last`, then
    # `later` has enough entries of that term. A newer term is accepted only if the entry is a no-op, which has no
    # checksum. A no-op is the first entry of its term, so the preceding term ended directly before `index`.
    opening = later.fingerprint(index)
    return term == last.term or (opening is not None and opening.checksum is None)


def _share_time(later: Remains, state: Outline, earlier: Remains) -> bool:
    """Returns whether the timestamp of the last committed entry of `earlier` also occurs in `later`.

    It may occur in the log of `later`, or in its history of key changes, which `state` summarises.
    """
    last = earlier.last_committed.index
    heads = (s.head.time_ms for s in earlier.snapshots if s.intact and s.head and s.index == last)
    time_ms = decoded(earlier.entries[last])[0] if last in earlier.entries else next(heads, 0)
    times = (decoded(each)[0] for each in reversed(later.entries.values()) if each.index <= last)
    return time_ms > 0 and (time_ms == next(filter(None, times), 0) or time_ms in state.times_ms)
