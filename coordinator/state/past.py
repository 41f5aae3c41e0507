"""Reads keys at an old revision, and the changes of keys, from history and the archive together.

*History* has the changes of all keys since the last compaction. The *archive* keeps old versions of configuration
documents and flags beyond compaction (`archive.py`).

A read at a compacted revision fails if a version may be missing: because it was dropped, or was compacted before the
cluster had an archive, or because a restore skipped that revision.
"""

from bisect import bisect_left
from collections.abc import Iterator
from heapq import merge
from itertools import islice

from coordinator.state.archive import ROOTS, Archive, Gap, Scope, group_of
from coordinator.state.commands import Selector
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Cause, KeyValue
from coordinator.state.results import Code, Failure
from coordinator.state.view import View, bounds, with_prefix

KEYS_MAX = 20_000
"""The most keys, deleted ones included, that one read looks at."""
TOO_MANY = Failure(
    Code.TOO_MUCH_WORK,
    f"earlier versions can be read of at most {KEYS_MAX} keys at once: name fewer",
    value=KEYS_MAX,
)
_COMPACTED_AND_TOO_MANY = f"the revision was compacted, and {TOO_MANY.message}"

Change = tuple[KeyValue, Cause]
"""A version of a key, and the reason why the key was deleted.

A delete appears as a tombstone, whose `version` is 0. All other versions are paired with `Cause.NONE`.
"""


def revision_of(change: Change) -> int:
    return change[0].mod_revision


def is_archived(selector: Selector) -> bool:
    """Returns whether all keys that a selector can match are below a prefix that the archive covers."""
    return any(_is_within(selector, root) for root in ROOTS)


def _is_within(selector: Selector, prefix: bytes) -> bool:
    (low, high), end = bounds(selector), with_prefix(prefix).end
    return low.startswith(prefix) and high is not None and end is not None and high <= end


class Past:
    """Answers a single read of old versions. The state must not change until its result has been consumed."""

    def __init__(self, keyspace: Keyspace, archive: Archive) -> None:
        self._keyspace = keyspace
        self._archive = archive
        self._causes: dict[int, dict[bytes, Cause]] = {}  # by revision and key

    def _keys(self, selector: Selector) -> list[bytes] | Failure:
        """Returns the keys that are live or have earlier versions, ascending."""
        if selector.end is None:
            return [selector.key]
        low, high = bounds(selector)
        assert high is not None
        keys = set(islice(self._keyspace.live_or_deleted(low, high), KEYS_MAX + 1))
        archived = islice(self._archive.versions.between(low, high), KEYS_MAX + 1)
        keys.update(versions.items[0].kv.key for versions in archived)
        return TOO_MANY if len(keys) > KEYS_MAX else sorted(keys)

    # --- keys at a revision -----------------------------------------------------------------------

    def at(self, selector: Selector, revision: int) -> View | Failure:
        """Returns archived keys as they were at a revision, or a Failure if the version of any of them is unknown."""
        archive = self._archive
        if any(gap.covers(revision) for gap in archive.gaps_within(Scope.RESTORE)):
            return self._lost(f"revision {revision} was skipped when the cluster was restored")
        keys = self._keys(selector)
        if isinstance(keys, Failure):
            return self._lost(_COMPACTED_AND_TOO_MANY)
        kvs = []
        for key in keys:
            if (kv := self._version_at(key, revision)) is not None:
                kvs.append(kv)
            elif (gap := archive.gap(Scope.KEY, key)) is not None and gap.covers(revision):
                return self._lost_in(gap, f"the version of {_shown(key)}", revision)
        if selector.end is None and kvs:
            return _Listed(kvs)
        for count, gap in enumerate(self._shared_gaps(selector)):
            if count > KEYS_MAX:
                return self._lost(_COMPACTED_AND_TOO_MANY)
            if gap is not None and gap.covers(revision):
                what = "the version of" if selector.end is None else "the complete content of"
                return self._lost_in(gap, f"{what} {_shown(selector.key)}", revision)
        return _Listed(kvs)

    def _version_at(self, key: bytes, revision: int) -> KeyValue | None:
        live = self._keyspace.get(key)
        if live is not None and live.mod_revision <= revision:
            return live
        versions = self._archive.versions.get(key)
        if versions is None or not (count := versions.count_until(revision)):
            return None
        version = versions.items[count - 1]
        return version.kv if revision < version.end_revision else None

    def _shared_gaps(self, selector: Selector) -> Iterator[Gap | None]:
        """Yields the gaps that are shared by several keys and may apply to the selector's keys.

        A *gap* is a range of revisions for which the archive may have dropped versions. A shared gap applies to all
        keys, or to a *group* of keys, such as the documents of one application.
        """
        archive, (low, high) = self._archive, bounds(selector)
        assert high is not None
        yield archive.gap(Scope.ALL)
        yield archive.gap(Scope.GROUP, group_of(low))
        yield from archive.gaps_within(Scope.GROUP, low, high)
        if not _is_within(selector, group_of(low)):
            # The range spans several groups. So it can include keys directly below `/config/`, which belong to no
            # application and form a group of their own.
            yield from (archive.gap(Scope.GROUP, root) for root in ROOTS if low.startswith(root))

    def _lost_in(self, gap: Gap, what: str, revision: int) -> Failure:
        return self._lost(
            f"{what} at revision {revision} is no longer kept: "
            f"revisions {gap.first_revision} to {gap.end_revision - 1} are missing"
        )

    def _lost(self, message: str) -> Failure:
        return Failure(Code.COMPACTED, message, value=self._keyspace.compacted_revision)

    # --- changes ----------------------------------------------------------------------------------

    def changes(self, selector: Selector, before: int) -> Iterator[Change] | Failure:
        """Returns the changes before a revision, the newest first.

        Changes of the same revision are in ascending order of the key.

        The selector must name a single key, or only keys that the archive covers.
        """
        keys = self._keys(selector)
        if isinstance(keys, Failure):
            return keys
        return merge(*(self.changes_of(key, before) for key in keys), key=revision_of, reverse=True)

    def changes_of(self, key: bytes, before: int) -> Iterator[Change]:
        """Yields the changes of a key before a revision, the newest first."""
        # History and the archive each have the key's newest changes, with none missing in between, but either may reach
        # further back than the other. So history is read first, and the archive adds only the older changes.
        for kv in reversed(self._keyspace.versions_of(key)):
            if kv.mod_revision < before:
                before = kv.mod_revision
                yield kv, self.cause_of(kv)
        versions = self._archive.versions.get(key)
        if versions is None:
            return
        for index in reversed(range(versions.count_until(before - 1))):
            old = versions.items[index]
            if old.cause is not None and old.end_revision < before:
                yield KeyValue(key, b"", 0, old.end_revision, 0, 0, old.end_stamp), old.cause
            yield old.kv, Cause.NONE

    def cause_of(self, kv: KeyValue) -> Cause:
        """Returns why a key was deleted, given its tombstone in history; `Cause.NONE` for any other version."""
        if kv.version:
            return Cause.NONE
        causes = self._causes.get(kv.mod_revision)
        if causes is None:
            batches = self._keyspace.batches(kv.mod_revision, 1)
            events = () if isinstance(batches, Failure) else batches[0].events
            causes = self._causes[kv.mod_revision] = {event.key: event.cause for event in events}
        return causes.get(kv.key, Cause.NONE)


class _Listed:
    """A `View` of keys in an ascending list."""

    def __init__(self, kvs: list[KeyValue]) -> None:
        self._kvs = kvs
        self._keys = [kv.key for kv in kvs]

    def get(self, key: bytes) -> KeyValue | None:
        return next(self.scan(key, key + b"\0"), None)

    def scan(self, low: bytes, high: bytes | None) -> Iterator[KeyValue]:
        return map(self._kvs.__getitem__, self._positions(low, high))

    def count(self, low: bytes, high: bytes | None) -> int:
        return len(self._positions(low, high))

    def _positions(self, low: bytes, high: bytes | None) -> range:
        stop = len(self._keys) if high is None else bisect_left(self._keys, high)
        return range(bisect_left(self._keys, low), stop)


def _shown(key: bytes) -> str:
    return key.decode(errors="backslashreplace")
