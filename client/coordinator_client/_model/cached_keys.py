"""The keys of a cache in memory, and their changes. Does no input or output."""

from bisect import bisect_left, insort
from collections.abc import Iterable
from dataclasses import dataclass

from coordinator_client._model.values import Cause, EventBatch, KeyValue, Pending
from coordinator_client.errors import InvalidArgument
from coordinator_common import validation
from coordinator_common.prefixes import prefix_end

SINGLE_MOVES_MAX = 64
"""The largest number of keys that one revision may add and delete for the sorted key list to be edited in place.

After a larger change, the whole list is sorted again.
"""


@dataclass(frozen=True, slots=True)
class CacheChange:
    """One key of a cache was created, changed or deleted."""

    key: bytes
    kv: KeyValue | None
    """The current key and value; None if the key was deleted."""
    prev: KeyValue | None
    """The key and value before this change; None if the key is new.

    If several changes were merged because your iterator or callback fell behind, this is the state before the first of
    them. `prev` is also None in the changes with which `Cache.changes` first reports the existing keys.
    """
    revision: int
    """The revision of the cache after the change."""
    cause: Cause = Cause.UNSPECIFIED
    """Why the key was deleted. It is UNSPECIFIED if the cache missed the delete event because history was compacted."""


class SortedKeys:
    """All keys with a prefix, sorted, as of one revision. They are updated from a watch that starts with a snapshot."""

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.revision = 0
        """The revision up to which all changes are applied."""
        self._keys: list[bytes] = []
        self._kvs: dict[bytes, KeyValue] = {}
        self._changing = False

    def restart_in_child(self) -> None:
        """Sorts the keys again if a fork interrupted a change; see `forks`."""
        if self._changing:
            self._keys = sorted(self._kvs)
            self._changing = False

    def __len__(self) -> int:
        return len(self._keys)

    def get(self, key: str | bytes) -> KeyValue | None:
        """Returns a key, or None if it does not exist; raises InvalidArgument for a key without the prefix."""
        wanted = validation.to_bytes(key, "key")
        if not wanted.startswith(self.prefix):
            raise self._outside("key", wanted)
        return self._kvs.get(wanted)

    def range(
        self, start: bytes, *, prefix: bool, range_end: bytes | None, limit: int
    ) -> tuple[KeyValue, ...]:
        """Returns keys in order: the key `start`, all keys with that prefix, or the keys in [start, range_end)."""
        if not start.startswith(self.prefix):
            raise self._outside("key", start)
        if prefix:
            end = end_of_prefix(start)
        elif range_end is None:
            end = start + b"\0"
        else:
            end = None if range_end == b"\0" else range_end
            limit_of_all = end_of_prefix(self.prefix)
            if limit_of_all is not None and (end is None or end > limit_of_all):
                raise self._outside("range_end", range_end)
        first = bisect_left(self._keys, start)
        last = len(self._keys) if end is None else bisect_left(self._keys, end)
        if limit:
            last = min(last, first + limit)
        return tuple(self._kvs[key] for key in self._keys[first:last])

    def apply(self, batch: EventBatch) -> list[CacheChange]:
        """Applies a snapshot, all events of one revision, or a progress notification; returns the changes."""
        # A snapshot's revision is adopted even if it is lower than the current revision. That only happens if the
        # snapshot comes from another cluster.
        self.revision = batch.revision if batch.snapshot else max(self.revision, batch.revision)
        self._changing = True
        changes = self._apply_snapshot(batch) if batch.snapshot else self._apply_events(batch)
        self._changing = False
        return changes

    def _apply_events(self, batch: EventBatch) -> list[CacheChange]:
        changes: list[CacheChange] = []
        for event in batch.events:
            prev = self._kvs.get(event.key)
            if event.is_put:
                self._kvs[event.key] = event.kv
                changes.append(CacheChange(event.key, event.kv, prev, batch.revision))
            elif prev is not None:
                del self._kvs[event.key]
                changes.append(CacheChange(event.key, None, prev, batch.revision, event.cause))
        self._update_order(changes)
        return changes

    def _apply_snapshot(self, batch: EventBatch) -> list[CacheChange]:
        before = self._kvs
        self._kvs = {kv.key: kv for kv in batch.kvs}
        self._keys = sorted(self._kvs)
        gone = [key for key in before if key not in self._kvs]
        return [
            CacheChange(key, self._kvs.get(key), before.get(key), batch.revision)
            for key in (*sorted(gone), *self._keys)
            if before.get(key) != self._kvs.get(key)
        ]

    def _update_order(self, changes: list[CacheChange]) -> None:
        added = [change.key for change in changes if change.prev is None]
        gone = [change.key for change in changes if change.kv is None]
        if len(added) + len(gone) > SINGLE_MOVES_MAX:
            self._keys = [key for key in self._keys if key in self._kvs] + added
            self._keys.sort()
            return
        for key in gone:
            del self._keys[bisect_left(self._keys, key)]
        for key in added:
            insort(self._keys, key)

    def _outside(self, argument: str, key: bytes) -> InvalidArgument:
        prefix = self.prefix.decode(errors="backslashreplace")
        return InvalidArgument(
            f"{argument} {validation.shown(key)} is outside of the cache of {prefix}*"
        )


def end_of_prefix(prefix: bytes) -> bytes | None:
    """Returns the first possible key after all keys with the prefix; None if there is none."""
    end = prefix_end(prefix)
    return None if end == b"\0" else end


class CacheChangeBuffer(Pending[CacheChange]):
    """Changes that a reader has not taken yet, combined to at most one for each key."""

    def __init__(self, known: Iterable[KeyValue], revision: int) -> None:
        self._pending = {kv.key: CacheChange(kv.key, kv, None, revision) for kv in known}

    def add(self, change: CacheChange) -> None:
        """Adds a change."""
        pending = self._pending.pop(change.key, None)
        prev = change.prev if pending is None else pending.prev
        if change.kv is not None or prev is not None:
            self._pending[change.key] = CacheChange(
                change.key, change.kv, prev, change.revision, change.cause
            )
