"""Finds out from what two copies of a cluster's data have stored whether one continues the other.

Terms and indexes alone prove nothing: a member that was started from an old copy of its folder uses both again.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from itertools import chain, pairwise

from coordinator.consensus.journal import Entry
from coordinator.consensus.landmarks import Fingerprint
from coordinator.state.archive import Scope
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue, Role, Stamp, User
from coordinator.tools.recovery.remains import Remains, decoded

STATES_KEPT = 3
"""How many states a comparison holds in memory, however many backups it is given."""

Version = tuple[bytes, int, bytes | None, Stamp | None]
"""The key, the revision, the value (None: deleted) and the stamp of a change."""


class Terms:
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


class Evidence:
    """Compares copies in pairs. Its methods raise OSError."""

    def __init__(self) -> None:
        self._state = lru_cache(STATES_KEPT)(Remains.committed_state)
        self._conflicts: dict[frozenset[Remains], str] = {}

    def conflict(self, one: Remains, other: Remains) -> str:
        """Returns what shows that two copies are not of one history; empty: nothing does."""
        pair = frozenset((one, other))
        if pair not in self._conflicts:
            self._conflicts[pair] = conflict_of_logs(one, other) or self._of_states(one, other)
        return self._conflicts[pair]

    def continues(self, later: Remains, earlier: Remains) -> bool:
        """Returns whether something in both shows that `later` descends from all that `earlier` has committed."""
        index = earlier.last_committed.index
        if index > later.last_committed.index or self.conflict(later, earlier):
            return False
        if not index or _share_entry(later, earlier) or _share_leader(later, earlier):
            return True
        (state_index, old), (_, new) = self._state(earlier), self._state(later)
        if _share_time(later, new, earlier):
            return True
        return state_index >= index and _has_state(new, old)

    def was_restored_from(self, copy: Remains, backup: Remains) -> bool:
        """Returns whether a copy's cluster was created from the state in a backup, or from a later state."""
        old, new = self._state(backup)[1], self._state(copy)[1]
        jumps = list(new.archive.gaps_within(Scope.RESTORE))
        return (
            any(old.revision < each.first_revision for each in jumps)
            and not any(each.covers(old.revision) for each in jumps)
            and bool(kept := _versions_kept(new, old.revision))
            and kept <= _versions_kept(old, old.revision)
        )

    def _of_states(self, one: Remains, other: Remains) -> str:
        earlier, later = sorted((one, other), key=lambda each: each.last_committed.index)
        if _share_entry(later, earlier):
            return ""
        (_, old), (_, new) = sorted(map(self._state, (one, other)), key=lambda each: each[0])
        if old.revision <= new.revision:
            theirs, own = _versions_kept(new, old.revision), _versions_kept(old, old.revision)
            if theirs == own or (theirs < own and new.compacted_revision > old.revision):
                return ""
        return f"{one.path} and {other.path} have different histories: their keys differ at revision {old.revision}"


def conflict_of_logs(one: Remains, other: Remains) -> str:
    """Like `Evidence.conflict`, but quick, as it loads no state."""
    both = f"{one.path} and {other.path}"
    if of_different_clusters(one, other):
        return f"{both} belong to different clusters"
    bounds = sorted(
        (*Terms([one]).bounds(), *Terms([other]).bounds()), key=lambda each: (each.index, each.term)
    )
    places = [a.index for a, b in pairwise(bounds) if a.contradicts(b)]
    for index in one.entries.keys() & other.entries.keys():
        a, b = one.entries[index], other.entries[index]
        # A no-op may stand for the last entry of a snapshot.
        if a.term == b.term and a != b and min(len(a.content), len(b.content)) > 1:
            places.append(index)
    for marked, copy in ((one, other), (other, one)):
        for index, mark in marked.landmarks.items():
            theirs = copy.fingerprint(index)
            if theirs and theirs.term == mark.term and theirs.contradicts(mark):
                places.append(index)
    return f"{both} have different histories, at entry {min(places)}" if places else ""


def of_different_clusters(one: Remains, other: Remains) -> bool:
    if one.identity and other.identity and one.identity.cluster_key != other.identity.cluster_key:
        return True
    if one.member_ids and other.member_ids and one.member_ids.isdisjoint(other.member_ids):
        return True
    # A cluster that is founded again with the same settings has the same key and member ids.
    return len({one.cluster_id, other.cluster_id} - {0}) > 1


def _share_entry(later: Remains, earlier: Remains) -> bool:
    """Returns whether the last committed entry of `earlier` is in both journals."""
    entry = earlier.entries.get(earlier.last_committed.index)
    return entry is not None and later.entries.get(entry.index) == entry


def _share_leader(later: Remains, earlier: Remains) -> bool:
    """Returns whether one leader wrote the last term of `earlier` in both, and `later` has at least as much of it."""
    last = earlier.last_committed
    marks = (*earlier.landmarks.values(), *later.landmarks.values())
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
    # A leader begins with a no-op, so the term before lasted until there.
    opening = later.fingerprint(index)
    return term == last.term or (opening is not None and opening.checksum is None)


def _share_time(later: Remains, state: StateMachine, earlier: Remains) -> bool:
    """Returns whether `later` has an entry or a change of the millisecond in which `earlier` ends."""
    last = earlier.last_committed.index
    heads = (s.head.time_ms for s in earlier.snapshots if s.intact and s.head and s.index == last)
    time_ms = decoded(earlier.entries[last])[0] if last in earlier.entries else next(heads, 0)
    times = (decoded(each)[0] for each in reversed(later.entries.values()) if each.index <= last)
    if time_ms and time_ms in (next(filter(None, times), 0), state.head.time_ms):
        return True
    with state.freeze() as frozen:
        return any(each.stamp and each.stamp.time_ms == time_ms for each in frozen.batches())


def _has_state(new: StateMachine, old: StateMachine) -> bool:
    """Returns whether a state that does not contradict an earlier one shows that it has had all of it."""
    if old.revision > new.revision or not accounts_of(old) <= accounts_of(new):
        return False
    if old.head.auth_revision == new.head.auth_revision and accounts_of(old) != accounts_of(new):
        return False
    kept = _versions_kept(new, old.revision)
    return kept == _versions_kept(old, old.revision) or any(v[1] == old.revision for v in kept)


def _versions_kept(state: StateMachine, revision: int) -> set[Version]:
    """Returns the keys at a revision. If history no longer has it, these are only the keys that outlasted it."""
    with state.freeze() as frozen:
        kvs = chain.from_iterable(frozen.keys_at(max(revision, state.compacted_revision)))
        return {version_of(each) for each in kvs if each.mod_revision <= revision}


def version_of(kv: KeyValue) -> Version:
    return kv.key, kv.mod_revision, kv.value, kv.stamp


def accounts_of(state: StateMachine) -> set[User | Role]:
    return {*state.accounts.users(), *state.accounts.roles()}
