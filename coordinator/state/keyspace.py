"""The keys with all their versions since the last compaction: live versions, old versions, and each revision's changes.

In this example with the single key `a`, `2@3` means the value 2, written at revision 3:

    revision   change      live        old versions of a      deleted
    2          put a=1     a=1@2
    3          put a=2     a=2@3       [1@2]
    4          delete a                [1@2, 2@3, deleted@4]  a
    5          put a=3     a=3@5       [1@2, 2@3, deleted@4]
    Compact(3), then tidy              [2@3, deleted@4]
    Compact(4), then tidy              []

The version of a key at revision r is the live version if that was written at or before r. Otherwise it is the newest
old version that was written at or before r. A key that was created and never changed has no old versions.

A *live* version is the current version of an existing key. *History* is the changes since the last compaction, with one
*batch* of events for each revision. The *base revision* is the oldest revision that can still be read. Compaction only
raises the base revision; `tidy` frees the memory later, except for revisions that a reader has *pinned* (`pin`).
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from heapq import merge, nlargest
from itertools import chain, islice
from operator import attrgetter
from typing import Any

from sortedcontainers import SortedList

from coordinator.state.copy_on_write import CopyOnWriteMap
from coordinator.state.digest import (
    RECORD_OVERHEAD_BYTES,
    contribution_of,
    contribution_of_created,
    contribution_of_keys,
    contribution_of_steps,
    hash_of,
)
from coordinator.state.history import History
from coordinator.state.holdings import Holdings
from coordinator.state.key_containers import PARTS, KeyIndex, KeyMap, untrack
from coordinator.state.last_changes import LastChanges
from coordinator.state.model import Batch, Event, KeyValue, Stamp, ZnodeBatch
from coordinator.state.results import Code, Failure
from coordinator.state.view import View
from coordinator.state.znodes.change import Steps, TreeChange, adopt
from coordinator.state.znodes.tree import Tree

FIRST_REVISION = 1
"""The revision of the empty store."""

GOLDEN_RATIO = (1 + 5**0.5) / 2
SCAN_COST = 10
"""The cost of looking up a key at an old revision, relative to checking whether a key is within a range.

`PastView.count` uses it to choose the quicker way of counting.
"""

_mod_revision = attrgetter("mod_revision")


def parent_of(key: bytes) -> bytes:
    """Returns the key up to and including its last slash. Each such *parent* can have a sequence counter."""
    return key[: key.rfind(b"/") + 1]


class Keyspace:
    """Live keys, their old versions, and history. Used as a `View`, it shows the live keys."""

    def __init__(self, base_revision: int = FIRST_REVISION, compacted_revision: int = 0) -> None:
        self.revision = base_revision
        self.compacted_revision = compacted_revision
        self.counters: CopyOnWriteMap[bytes, int] = CopyOnWriteMap()
        """The next sequence number of each parent; see `counters.py`.

        Change it only through `set_counter` and `remove_counter`.
        """
        self.holdings = Holdings()
        """The number and size of the live keys of each author."""
        self.tree = Tree()
        self.hash_of_keys = self.hash_of_counters = 0
        self._size = 0  # the size of live keys and counters
        self._live: KeyMap[KeyValue] = KeyMap()
        self._index = KeyIndex()  # the keys of _live, ascending
        self._versions: dict[bytes, list[KeyValue]] = {}  # ascending; a tombstone has version 0
        self._deleted: SortedList = SortedList()  # keys of _versions that are not live, ascending
        self.forgotten = LastChanges(compacted_revision)
        """The deletions whose tombstones were freed. It is not part of the state."""
        # The live keys of each session. Sessions without keys have no entry.
        self._owned: dict[int, set[bytes]] = {}
        self.emptied: list[int] = []
        """The list that collects `Applied.emptied` for the current entry. It is not part of the state."""
        self._history = History(base_revision + 1)
        self._tidied = 0  # How many events of the first batch of history `tidy` has processed.
        self._pins: list[int] = []  # revisions that a `FrozenState` still reads, compacted or not

    # --- the view -----------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._index)

    def get(self, key: bytes) -> KeyValue | None:
        # This is `KeyMap.get`, inlined to save a call: each write of a key gets here several times.
        return self._live.parts[hash(key) % PARTS].get(key)

    def scan(self, low: bytes, high: bytes | None) -> Iterator[KeyValue]:
        parts, keys = self._live.parts, self._index.irange(low, high, (True, False))
        return (parts[hash(key) % PARTS][key] for key in keys)

    def names(
        self, low: bytes, high: bytes | None, start: int, delimiter: bytes, limit: int
    ) -> list[bytes]:
        """See `KeyIndex.names`."""
        return self._index.names(low, high, start, delimiter, limit)

    def count(self, low: bytes, high: bytes | None) -> int:
        return count_within(self._index, low, high)

    def has_within(self, low: bytes, high: bytes) -> bool:
        """Returns whether a live key is within the bounds."""
        return self._index.has_within(low, high)

    def sample(self, low: bytes, high: bytes | None, count_max: int) -> list[KeyValue]:
        """Returns at most `count_max` keys, spread over [low, high).

        If the range has no more keys than that, all of them are returned.
        """
        count = self.count(low, high)
        if count <= count_max:
            return list(islice(self.scan(low, high), count))
        first = self._index.bisect_left(low)
        # The sampled keys are unevenly spaced. If several kinds of keys alternate, even spacing might hit only one
        # kind.
        places = (first + int(count * (step * GOLDEN_RATIO % 1)) for step in range(count_max))
        return [self._live[self._index[place]] for place in places]

    def copy_keys(self, low: bytes, high: bytes | None) -> list[bytes]:
        """Returns the live keys within the bounds, without their values. This is much faster than `scan`."""
        return list(self._index.irange(low, high, (True, False)))

    def at(self, revision: int) -> View | Failure:
        """Returns a view of the keys at a revision, or a Failure if history does not have it. 0 means now."""
        if revision in (0, self.revision):
            return self
        if revision > self.revision:
            return Failure(
                Code.FUTURE_REVISION, "the revision is in the future", value=self.revision
            )
        if revision < self.base_revision:
            return Failure(
                Code.COMPACTED, "the revision was compacted", value=self.compacted_revision
            )
        return PastView(self, revision)

    def count_live_or_deleted(self, low: bytes, high: bytes | None, limit: int) -> int:
        """Returns how many keys within the bounds are live, or were deleted since compaction.

        Counting stops once the count exceeds `limit`.

        The result is the most keys that a range at an old revision can visit. It must not depend on how much `tidy` has
        freed on this member, so keys that are only waiting to be freed are not counted. Such keys are freed here,
        unless they are pinned, so that the next call does not visit them again.
        """
        count = self.count(low, high)
        stale = []
        for key in self._deleted.irange(low, high, (True, False)):
            if count > limit:
                break
            # The last version of a deleted key is its tombstone.
            if self._versions[key][-1].mod_revision <= self.compacted_revision:
                stale.append(key)
            else:
                count += 1
        horizon = self._horizon
        for key in stale:
            self._free_versions(key, horizon)
        return count

    def live_or_deleted(self, low: bytes, high: bytes | None) -> Iterator[bytes]:
        """Yields the keys within the bounds that are live, then the deleted keys that are not freed yet."""
        return chain(
            *(keys.irange(low, high, (True, False)) for keys in (self._index, self._deleted))
        )

    def known_keys(self, low: bytes, high: bytes | None) -> Iterator[bytes]:
        """Yields the same keys as `live_or_deleted`, merged in ascending order."""
        return merge(
            *(keys.irange(low, high, (True, False)) for keys in (self._index, self._deleted))
        )

    def old_versions(self, key: bytes) -> Sequence[KeyValue]:
        """Returns the old versions of a key that are not freed yet, ascending, without copying them."""
        return self._versions.get(key, ())

    def last_keys(self, low: bytes, high: bytes, limit: int) -> Iterator[bytes]:
        """Yields the last `limit` live keys within the bounds, then the last `limit` deleted keys not yet freed."""
        for keys in (self._index, self._deleted):
            yield from islice(keys.irange(low, high, (True, False), reverse=True), limit)

    def is_unchanged(self, low: bytes, high: bytes | None, revision: int, limit: int) -> bool:
        """Returns True if no key within the bounds has changed at `revision` or later.

        Returns False if a key has changed, and also if the answer is unknown: if the revision is compacted, or if the
        bounds contain more than `limit` live or deleted keys.
        """
        if revision <= self.compacted_revision or self.count(low, high) > limit:
            return False
        for count, key in enumerate(self.live_or_deleted(low, high)):
            # The last version of a deleted key is its tombstone.
            last = self.get(key) or self._versions[key][-1]
            if last.mod_revision >= revision or count == limit:
                return False
        return True

    def keys_of(self, session: int) -> tuple[bytes, ...]:
        """Returns the keys that a session owns, ascending."""
        return tuple(sorted(self._owned.get(session, ())))

    def key_count_of(self, session: int) -> int:
        return len(self._owned.get(session, ()))

    # --- history ------------------------------------------------------------------------------

    def versions_of(self, key: bytes) -> list[KeyValue]:
        """Returns the versions of a key since the last compaction, ascending.

        The list starts with the version that was current at the compaction, if the key existed then.

        A delete appears as a tombstone, whose `version` is 0.
        """
        versions = list(self._versions.get(key, ()))
        live = self._live.get(key)
        if live is not None:
            versions.append(live)
        # Leave out compacted versions that `tidy` has not freed yet on this member.
        first = max(bisect_right(versions, self.base_revision, key=_mod_revision) - 1, 0)
        if (
            versions
            and versions[first].mod_revision <= self.base_revision
            and not versions[first].version
        ):
            first += 1
        return versions[first:]

    def deletions(self, low: bytes, high: bytes | None, limit: int) -> list[KeyValue]:
        """Returns the tombstones of the most recently deleted keys within the bounds, the newest first.

        Only keys that were deleted since the last compaction and are not live again count. The time taken is
        proportional to the number of deleted keys within the bounds, whatever the limit.
        """
        deleted = self._deleted.irange(low, high, (True, False))
        # The last version of a deleted key is its tombstone.
        found = (self._versions[key][-1] for key in deleted)
        recent = (kv for kv in found if kv.mod_revision > self.base_revision)
        return nlargest(limit, recent, _mod_revision)

    def deleted_at(self, low: bytes, high: bytes | None) -> int:
        """Returns a revision after which no key within the bounds was deleted, unless it is live again.

        Compacted deletions count too, so the result is an upper bound that may differ between members.
        """
        deleted = self._deleted.irange(low, high, (True, False))
        last = max((self._versions[key][-1].mod_revision for key in deleted), default=0)
        return max(last, self.forgotten.within(low, high))

    def changed_at(self, low: bytes, high: bytes | None) -> int:
        """Returns the higher of `deleted_at` and the last `mod_revision` within the bounds.

        It first looks for a recent change in history, as long as that is cheaper than reading the keys.
        """
        left = self.count(low, high) // 4
        for revision in range(self.revision, self.base_revision, -1):
            events = self._history.events_at(revision - self._history.first_revision)
            if any(low <= e.key and (high is None or e.key < high) for e in events[:left]):
                return revision
            if (left := left - len(events) - SCAN_COST) <= 0:
                break
        written = max(map(_mod_revision, self.scan(low, high)), default=0)
        return max(written, self.deleted_at(low, high))

    def unfreed_deletions(self) -> Iterator[tuple[bytes, int]]:
        """Returns the compacted deletions that `forgotten` may still lack, as keys with revisions."""
        return self._history.deleted.until(self.base_revision)

    @property
    def base_revision(self) -> int:
        """The oldest revision that can be read. History begins with the next one."""
        return max(self.compacted_revision, FIRST_REVISION)

    @property
    def history_size(self) -> int:
        """The number of revisions in history."""
        return self.revision - self.base_revision

    def batches(self, first_revision: int, limit: int) -> list[Batch] | Failure:
        """Returns at most `limit` batches of history from a revision on, in time proportional to `limit`."""
        if first_revision <= self.compacted_revision:
            return Failure(
                Code.COMPACTED, "the revision was compacted", value=self.compacted_revision
            )
        return self._history.slice(max(first_revision, self._history.first_revision), limit)

    def commit(
        self,
        events: tuple[Event, ...],
        stamp: Stamp | None = None,
        steps: Steps = None,
        *,
        adopted: bool = False,
    ) -> Batch:
        """Applies events as the next revision. There must be at least one event, and no key may occur twice.

        Each event's `prev` is the live version of its key, and its `kv` already has the new revision and the `stamp`
        (author and time). The tree of znodes is updated to match, unless `adopted` says that the caller has already
        updated it.
        """
        root = self.tree.root
        if root and not adopted:
            for event in events:
                if event.key.startswith(root):
                    events, steps = adopt(
                        TreeChange(self.tree, self, self.revision + 1, stamp), events
                    )
                    break
        self.revision += 1
        hash = size = 0
        author = "" if stamp is None else stamp.author
        for place, event in enumerate(events):
            if event.kv is None:
                self._delete(event, stamp)
            else:
                self._put(event, event.kv)
            keys_hash, keys_size, history_hash, history_size = contribution_of(
                self.revision, place, event, stamp
            )
            self.hash_of_keys += keys_hash
            self._size += keys_size
            if author or self.holdings.by_author:
                self.holdings.change_key(event, author, keys_size)
            hash += history_hash
            size += history_size
        if steps is None:
            batch = Batch(self.revision, events, stamp)
        else:
            batch = ZnodeBatch(self.revision, events, stamp, steps)
            history_hash, history_size = contribution_of_steps(self.revision, steps)
            hash += history_hash
            size += history_size
        self._history.add(batch, hash, size)
        return batch

    def set_counter(self, parent: bytes, number: int) -> None:
        """Sets the next sequence number of a parent."""
        old = self.counters.get(parent)
        if old is None:
            self._size += len(parent) + RECORD_OVERHEAD_BYTES
        else:
            self.hash_of_counters -= hash_of((parent, old))
        self.hash_of_counters += hash_of((parent, number))
        self.counters.set(parent, number)

    def remove_counter(self, parent: bytes) -> int:
        """Removes the counter of a parent that has one; returns its number."""
        number = self.counters.remove(parent)
        assert number is not None
        self._size -= len(parent) + RECORD_OVERHEAD_BYTES
        self.hash_of_counters -= hash_of((parent, number))
        return number

    @property
    def hash_of_history(self) -> int:
        """The sum of the hashes of all revisions since compaction."""
        return self._history.hash_since(self.base_revision)

    @property
    def history_size_bytes(self) -> int:
        """The size of all revisions since compaction, with the old versions of their keys."""
        return self._history.size_since(self.base_revision)

    @property
    def unfreed_size_bytes(self) -> int:
        """The size of revisions that were compacted but not freed yet, with the old versions of their keys."""
        return self._history.size_since(self._history.first_revision - 1) - self.history_size_bytes

    @property
    def live_size_bytes(self) -> int:
        """The size of the live keys and the counters.

        A response that contained all live keys would be no larger than this.
        """
        return self._size

    @property
    def size_bytes(self) -> int:
        """The size of keys, history, counters and folders (the records that count the children of znodes)."""
        return self._size + self.history_size_bytes + self.tree.size_bytes

    def revision_to_compact(self, revisions_max: int, size_bytes_max: int) -> int | None:
        """Returns the lowest revision to compact to, so that history fits these limits; None if it already fits."""
        revision = max(
            self.revision - revisions_max,
            min(self._history.first_within(size_bytes_max), self.revision),
        )
        return revision if revision > self.base_revision else None

    def _put(self, event: Event, kv: KeyValue) -> None:
        key, prev = event.key, event.prev
        if prev is None:
            self._index.add(key)
            if key in self._versions:
                self._deleted.remove(key)
        else:
            self._archive(prev)
        self._live.parts[hash(key) % PARTS][key] = kv
        if kv.session:
            owned = self._owned.get(kv.session)
            if owned is None:
                self._owned[kv.session] = {key}
            else:
                owned.add(key)

    def _delete(self, event: Event, stamp: Stamp | None) -> None:
        key, prev = event.key, event.prev
        assert prev is not None
        self._archive(prev)
        self._versions[key].append(KeyValue(key, b"", 0, self.revision, 0, 0, stamp))
        del self._live[key]
        self._index.remove(key)
        self._deleted.add(key)

    def _archive(self, prev: KeyValue) -> None:
        versions = self._versions.get(prev.key)
        if versions is None:
            self._versions[prev.key] = versions = [prev]
            untrack(versions)
        else:
            versions.append(prev)
        if prev.session:
            owned = self._owned[prev.session]
            owned.discard(prev.key)
            if not owned:
                del self._owned[prev.session]
                self.emptied.append(prev.session)

    # --- compaction ---------------------------------------------------------------------------

    def compact(self, revision: int) -> Failure | None:
        """Drops history up to and including a revision. Its memory is freed later, by `tidy`."""
        if revision > self.revision:
            return Failure(
                Code.FUTURE_REVISION, "the revision is in the future", value=self.revision
            )
        if revision <= self.compacted_revision:
            return Failure(
                Code.COMPACTED, "the revision was compacted", value=self.compacted_revision
            )
        self.compacted_revision = revision
        return None

    def skip_to(self, revision: int) -> bool:
        """Jumps to a higher revision, as if all earlier revisions were compacted.

        Returns False and changes nothing if history is not empty.
        """
        if len(self._history):
            return False
        self.revision = self.compacted_revision = revision
        self._history = History(revision + 1)
        return True

    @property
    def pinned(self) -> bool:
        return bool(self._pins)

    @property
    def _horizon(self) -> int:
        """The oldest revision that is still read. Versions that are visible only at earlier revisions can be freed."""
        return min(self.base_revision, *self._pins) if self._pins else self.base_revision

    @property
    def untidy(self) -> bool:
        """Whether `tidy` has something to do."""
        return self._horizon >= self._history.first_revision

    def tidy(self, budget: int) -> bool:
        """Frees history that is compacted and not pinned, up to `budget` events. Returns True if more is left."""
        horizon = self._horizon
        stale = horizon + 1 - self._history.first_revision
        done = 0
        while done < stale and budget > 0:
            events = self._history.events_at(done)
            stop = min(self._tidied + budget, len(events))
            for event in events[self._tidied : stop]:
                self._free_versions(event.key, horizon)
            budget -= stop - self._tidied
            self._tidied = stop
            if stop == len(events):
                self._tidied = 0
                done += 1
        if done:
            self._history.free(done)
        return done < stale

    def _free_versions(self, key: bytes, horizon: int) -> None:
        """Frees the old versions of a key that are not visible at `horizon` or any later revision."""
        versions = self._versions.get(key)
        if versions is None:
            return
        live = self._live.parts[hash(key) % PARTS].get(key)
        if live is not None and live.mod_revision <= horizon:
            del self._versions[key]
            return
        index = bisect_right(versions, horizon, key=_mod_revision) - 1
        if index >= 0 and not versions[index].version:
            index += 1
        if live is None and index == len(versions):
            self.forgotten.add(key, versions[-1].mod_revision)
        if index > 0:
            del versions[:index]
        if not versions:
            del self._versions[key]
            if live is None:
                self._deleted.remove(key)

    # --- frozen states and snapshots ------------------------------------------------------------

    def pin(self) -> int:
        """Keeps the base revision and all later ones readable until `unpin`; returns the base revision.

        Compaction still raises the compacted revision, but `tidy` frees no version that is visible at a pinned
        revision.
        """
        self._pins.append(self.base_revision)
        return self.base_revision

    def unpin(self, revision: int) -> None:
        """Ends one `pin` of a revision."""
        self._pins.remove(revision)

    def page(
        self, revision: int, start: bytes, keys_max: int, size_bytes_max: int
    ) -> tuple[list[KeyValue], bytes | None]:
        """Returns keys from `start` on as they were at a readable or pinned revision, and the start of the next page.

        The start of the next page is None after the last page. A page ends after `keys_max` keys were visited, or with
        the key that brings the page's size to `size_bytes_max`. The key space may change between pages without
        affecting their content.
        """
        keys = list(islice(self._index.irange(start), keys_max))
        deleted = list(islice(self._deleted.irange(start), keys_max))
        if deleted:
            keys = sorted(keys + deleted)[:keys_max]
        last = keys[-1] if len(keys) == keys_max else None
        live, past = self._live, PastView(self, revision)
        kvs: list[KeyValue] = []
        size = 0
        for key in keys:
            kv = live.get(key)
            if kv is None or kv.mod_revision > revision:
                kv = past.get(key)
                if kv is None:
                    continue
            kvs.append(kv)
            size += len(key) + len(kv.value)
            if size >= size_bytes_max:
                last = key
                break
        return kvs, None if last is None else last + b"\0"

    def retained_batches(self, revision: int, limit: int) -> list[Batch]:
        """Returns batches as `batches` does, but also for revisions that are compacted and still pinned."""
        return self._history.slice(revision, limit)

    def load(self, kvs: Sequence[KeyValue]) -> None:
        """Adds keys as they were at the base revision. No change may have been committed to the key space yet."""
        self._add_all(kvs, *contribution_of_keys(kvs))

    def are_new(self, keys: Sequence[bytes]) -> bool:
        """Returns whether the keys are distinct, and none of them is live or has old versions."""
        return (
            not self._live.has_any(keys)
            and self._versions.keys().isdisjoint(keys)
            and len(set(keys)) == len(keys)
        )

    def load_created(self, revisions: Sequence[list[KeyValue]]) -> None:
        """Applies the next revisions, which only create keys. The result is the same as with `commit`, but quicker.

        The keys must be new (`are_new`) and have no metadata for Consul or ZooKeeper. No prefix may be mounted as the
        tree of znodes.
        """
        keys_hash, keys_size, hashes, sizes = contribution_of_created(revisions)
        self._add_all(list(chain.from_iterable(revisions)), keys_hash, keys_size)
        self._history.add_created(revisions, hashes, sizes)
        self.revision += len(revisions)

    def _add_all(self, kvs: Sequence[KeyValue], keys_hash: int, size_bytes: int) -> None:
        self.hash_of_keys += keys_hash
        self._size += size_bytes
        self._index.add_all([kv.key for kv in kvs])
        parts = self._live.parts
        for kv in kvs:
            key = kv.key
            parts[hash(key) % PARTS][key] = kv
            if kv.stamp is not None and kv.stamp.author:
                self.holdings.add_key(kv)
            if kv.session:
                self._owned.setdefault(kv.session, set()).add(key)

    def containers(self) -> Iterator[dict[Any, Any] | list[Any] | SortedList]:
        """Yields the containers that grow with the content, so that `ReplacedStates` can empty them in steps."""
        yield from self._live.parts
        yield from (self._index, self._versions, self._deleted, self._owned)
        yield from self._history.containers()
        yield from self.counters.containers()
        yield from self.tree.containers()

    def owners(self) -> Iterator[int]:
        """Yields the sessions that own keys, in no particular order."""
        return iter(self._owned)


class PastView:
    """A `View` of the keys as they were at an old revision, computed from the live and the old versions."""

    def __init__(self, keyspace: Keyspace, revision: int) -> None:
        self._keyspace = keyspace
        self._revision = revision

    def get(self, key: bytes) -> KeyValue | None:
        live = self._keyspace._live.get(key)
        if live is not None and live.mod_revision <= self._revision:
            return live
        versions = self._keyspace._versions.get(key)
        if versions is None:
            return None
        index = bisect_right(versions, self._revision, key=_mod_revision) - 1
        return versions[index] if index >= 0 and versions[index].version else None

    def scan(self, low: bytes, high: bytes | None) -> Iterator[KeyValue]:
        parts, versions = self._keyspace._live.parts, self._keyspace._versions
        revision = self._revision
        for key in self._keyspace.known_keys(low, high):
            # Most keys are unchanged or new since the revision, and both cases are handled without calling `get`.
            kv = parts[hash(key) % PARTS].get(key)
            if kv is None or kv.mod_revision > revision:
                kv = self.get(key) if key in versions else None
            if kv is not None:
                yield kv

    def count(self, low: bytes, high: bytes | None) -> int:
        """Counts the keys within the bounds at the view's revision.

        It either scans those keys, or corrects the current count by the creations and deletes since the revision,
        whichever is quicker.
        """
        keyspace, revision = self._keyspace, self._revision
        created, deleted = keyspace._history.created, keyspace._history.deleted
        now = keyspace.count(low, high)
        known = now + count_within(keyspace._deleted, low, high)
        if created.count_after(revision) + deleted.count_after(revision) > SCAN_COST * known:
            return sum(1 for _ in self.scan(low, high))
        return (
            now
            - created.count_within(low, high, revision)
            + deleted.count_within(low, high, revision)
        )


def count_within(keys: SortedList, low: bytes, high: bytes | None) -> int:
    """Returns how many keys of an ascending list are within the bounds [low, high)."""
    if not low and high is None:
        return len(keys)
    stop = len(keys) if high is None else keys.bisect_left(high)
    return max(stop - int(keys.bisect_left(low)), 0)
