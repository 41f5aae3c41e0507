"""The archive: keeps earlier versions of configuration documents and feature flags, even after compaction.

A version enters the archive when it is overwritten or deleted, and stays until a `TrimArchive` command names it. The
leader decides which versions to drop (`node/upkeep/retention.py`), so the retention limits are not part of the state.

If the archive has no version of a key at a revision, either the key did not exist then, or its version was dropped. To
tell these cases apart, a dropped version leaves a *gap*: the range of revisions at which it was current. Gaps take
space too, so they are merged as their keys disappear. When a key has no archived version left, its gap is merged into
the gap of its *group* (`group_of`). The gap of a group can in turn be merged into one gap for all keys. A merged gap
may cover more revisions than were lost, but never fewer.
"""

import enum
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any

import msgspec
from sortedcontainers import SortedList

from coordinator.state.copy_on_write import CopyOnWriteMap
from coordinator.state.digest import RECORD_OVERHEAD_BYTES, hash_of
from coordinator.state.key_containers import untrack
from coordinator.state.keyspace import FIRST_REVISION, Keyspace
from coordinator.state.model import Batch, Cause, KeyValue, Stamp, without_details
from coordinator.state.view import with_prefix

DOCUMENTS = b"/config/"
FLAGS = b"/flags/"
ROOTS = (DOCUMENTS, FLAGS)
"""The prefixes of the keys that are archived."""


class OldVersion(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A version of a key, and the change that ended it."""

    kv: KeyValue
    end_revision: int
    end_stamp: Stamp | None
    cause: Cause | None
    """Why the key was deleted; None if the version was overwritten."""

    @property
    def size_bytes(self) -> int:
        return len(self.kv.key) + len(self.kv.value) + 2 * RECORD_OVERHEAD_BYTES


class Scope(enum.IntEnum):
    """The keys to which a gap applies."""

    KEY = 0
    GROUP = 1
    ALL = 2
    RESTORE = 3
    """The gap applies to all keys, and covers revisions that were skipped when a new cluster was restored.

    The old cluster may have used these revisions.
    """


class Gap(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The revisions [first_revision, end_revision), at which versions may have existed that the archive lacks."""

    scope: Scope
    name: bytes
    """The key (for scope KEY) or the group (for scope GROUP) to which the gap applies; empty for the other scopes."""
    first_revision: int
    end_revision: int

    @property
    def size_bytes(self) -> int:
        return len(self.name) + RECORD_OVERHEAD_BYTES

    @property
    def place(self) -> bytes:
        """The key by which gaps are identified and sorted.

        There is one gap for each restore, and otherwise one gap for each pair of scope and name.
        """
        if self.scope is Scope.RESTORE:
            return _place(self.scope, self.first_revision.to_bytes(8, "big"))
        return _place(self.scope, self.name)

    def covers(self, revision: int) -> bool:
        return self.first_revision <= revision < self.end_revision


class Versions(msgspec.Struct, frozen=True, gc=False):
    """The archived versions of one key: the first `count` elements of `items`, ascending. There is at least one.

    Later `Versions` objects of the key share the list and append to it. An earlier object is not affected, because it
    ignores the elements beyond its `count`. So a `FrozenArchive` needs no copy of the list.
    """

    items: list[OldVersion]
    count: int
    size_bytes: int

    def __iter__(self) -> Iterator[OldVersion]:
        return islice(self.items, self.count)

    def count_until(self, revision: int) -> int:
        """Returns how many of the versions were written at or before a revision."""
        return bisect_right(self.items, revision, hi=self.count, key=_written_at)


def group_of(key: bytes) -> bytes:
    """Returns the group of an archived key: `/config/<application>/`, or else the root `/config/` or `/flags/`."""
    if key.startswith(FLAGS):
        return FLAGS
    return key[: key.find(b"/", len(DOCUMENTS)) + 1] or DOCUMENTS


class Archive:
    """The archived versions and their gaps, with their hash and their size."""

    def __init__(self) -> None:
        self.versions: CopyOnWriteMap[bytes, Versions] = CopyOnWriteMap()
        """The archived versions of each key. Only this class may change `versions` and `gaps`."""
        self.gaps: CopyOnWriteMap[bytes, Gap] = CopyOnWriteMap()
        """The gaps, indexed by `Gap.place`."""
        self.hash = 0
        self.size_bytes = 0
        # These indexes are derived from `versions` and `gaps`. The size of a group is the size of its versions plus the
        # size of its own gap.
        self._group_sizes: dict[bytes, int] = {}
        self._largest_groups: SortedList = SortedList()  # (-size, group)
        self._largest_keys: SortedList = SortedList()  # (group, -size, key)

    # --- reading --------------------------------------------------------------------------------

    def gap(self, scope: Scope, name: bytes = b"") -> Gap | None:
        return self.gaps.get(_place(scope, name))

    def gaps_within(self, scope: Scope, low: bytes = b"", high: bytes = b"\xff") -> Iterator[Gap]:
        """Yields the gaps of a scope whose names are within [low, high)."""
        return self.gaps.between(_place(scope, low), _place(scope, high))

    def largest_groups(self) -> Iterator[tuple[bytes, int]]:
        """Yields the groups with their sizes, the largest first."""
        for size, group in self._largest_groups:
            yield group, -size

    def largest_keys(self, group: bytes) -> Iterator[Versions]:
        """Yields the versions of each key of a group, beginning with the key whose versions take the most space."""
        for _, _, key in self._largest_keys.irange((group,), (group, 0)):
            versions = self.versions.get(key)
            assert versions is not None
            yield versions

    # --- changing -------------------------------------------------------------------------------

    def begin(self, keyspace: Keyspace) -> None:
        """Fills the archive with the old versions that are not compacted yet, when a cluster begins to use it.

        The time taken depends on the archived keys and their changes, not on the history of other keys.
        """
        self.add_gap(Gap(Scope.ALL, b"", FIRST_REVISION, keyspace.base_revision))
        revisions = {
            kv.mod_revision
            for root in ROOTS
            for key in keyspace.live_or_deleted(root, with_prefix(root).end)
            for kv in keyspace.versions_of(key)[1:]
        }
        batches = (keyspace.retained_batches(revision, 1)[0] for revision in sorted(revisions))
        self.add(chain.from_iterable(map(_ended_by, batches)))

    def record(self, batch: Batch) -> None:
        """Adds the versions that a revision has overwritten or deleted."""
        if ended := _ended_by(batch):
            self.add(ended)

    def add(self, added: Iterable[OldVersion]) -> None:
        """Adds versions to the archive. Each must be newer than the versions that its key already has there."""
        by_key: dict[bytes, list[OldVersion]] = {}
        for version in added:
            by_key.setdefault(version.kv.key, []).append(version)
        growth: dict[bytes, int] = {}
        for key, versions in by_key.items():
            size = sum(version.size_bytes for version in versions)
            group, old = group_of(key), self.versions.get(key)
            if old is None:
                new = Versions(versions, len(versions), size)
                untrack(new.items)
            else:
                old.items.extend(versions)
                new = Versions(old.items, old.count + len(versions), old.size_bytes + size)
            self._replace(group, key, old, new)
            self.hash += sum(map(hash_of, versions))
            growth[group] = growth.get(group, 0) + size
        for group, size in growth.items():
            self.size_bytes += size
            self._resize(group, size)

    def drop(self, key: bytes, revision: int) -> None:
        """Drops the versions of a key that were written at a revision or before."""
        old = self.versions.get(key)
        count = 0 if old is None else old.count_until(revision)
        if old is None or not count:
            return
        dropped, left = old.items[:count], old.items[count:]
        untrack(left)
        size = sum(version.size_bytes for version in dropped)
        self.hash -= sum(map(hash_of, dropped))
        self.size_bytes -= size
        group = group_of(key)
        self._resize(group, -size)
        new = Versions(left, len(left), old.size_bytes - size) if left else None
        self._replace(group, key, old, new)
        self.add_gap(Gap(Scope.KEY, key, dropped[0].kv.mod_revision, dropped[-1].end_revision))
        if new is None:
            self._move_gap(self.gap(Scope.KEY, key), Scope.GROUP, group)

    def drop_gap(self, group: bytes) -> None:
        """Merges the gap of a group into the gap for all keys."""
        self._move_gap(self.gap(Scope.GROUP, group), Scope.ALL, b"")

    def add_gap(self, gap: Gap) -> None:
        """Adds a gap, or widens the existing gap that has the same `place`. An empty gap is ignored."""
        if gap.first_revision >= gap.end_revision:
            return
        if (old := self.gaps.get(gap.place)) is not None:
            self._count_gap(old, -1)
            first = min(gap.first_revision, old.first_revision)
            gap = Gap(gap.scope, gap.name, first, max(gap.end_revision, old.end_revision))
        self.gaps.set(gap.place, gap)
        self._count_gap(gap, 1)

    def _move_gap(self, gap: Gap | None, scope: Scope, name: bytes) -> None:
        if gap is not None:
            self.gaps.remove(gap.place)
            self._count_gap(gap, -1)
            self.add_gap(Gap(scope, name, gap.first_revision, gap.end_revision))

    def _count_gap(self, gap: Gap, sign: int) -> None:
        self.hash += sign * hash_of(gap)
        self.size_bytes += sign * gap.size_bytes
        if gap.scope is Scope.GROUP:
            self._resize(gap.name, sign * gap.size_bytes)

    def _replace(
        self, group: bytes, key: bytes, old: Versions | None, new: Versions | None
    ) -> None:
        if old is not None:
            self._largest_keys.remove((group, -old.size_bytes, key))
        if new is None:
            self.versions.remove(key)
        else:
            self.versions.set(key, new)
            self._largest_keys.add((group, -new.size_bytes, key))

    def _resize(self, group: bytes, change: int) -> None:
        size = self._group_sizes.pop(group, 0)
        if size:
            self._largest_groups.remove((-size, group))
        if size := size + change:
            self._group_sizes[group] = size
            self._largest_groups.add((-size, group))

    def containers(self) -> Iterator[dict[Any, Any] | SortedList]:
        """Yields the containers that grow with the content, so that `ReplacedStates` can empty them in steps."""
        yield from chain(self.versions.containers(), self.gaps.containers())
        yield from (self._group_sizes, self._largest_groups, self._largest_keys)


class FrozenArchive:
    """A view of the archive as it was at one moment. It can be read in pages until `release` is called."""

    def __init__(self, archive: Archive, page_records_max: int, page_size_bytes: int) -> None:
        self._archive = archive
        self._versions = archive.versions.freeze()
        self._gaps = archive.gaps.freeze()
        self._records_max = page_records_max
        self._size_bytes = page_size_bytes

    def release(self) -> None:
        self._archive.versions.release(self._versions)
        self._archive.gaps.release(self._gaps)

    def versions(self) -> Iterator[list[OldVersion]]:
        """Yields pages of the versions, ascending by key and revision."""
        for keys in self._versions.pages(self._records_max):
            page: list[OldVersion] = []
            size = 0
            for version in chain.from_iterable(versions for _, versions in keys):
                page.append(version)
                size += version.size_bytes
                if size >= self._size_bytes:
                    yield page
                    page, size = [], 0
            yield page

    def gaps(self) -> Iterator[list[Gap]]:
        """Yields pages of the gaps, in ascending order of `Gap.place`."""
        for page in self._gaps.pages(self._records_max):
            yield [gap for _, gap in page]


def _ended_by(batch: Batch) -> list[OldVersion]:
    ended = []
    for event in batch.events:
        if event.prev is not None and event.key.startswith(ROOTS):
            cause = event.cause if event.kv is None else None
            ended.append(
                OldVersion(without_details(event.prev), batch.revision, batch.stamp, cause)
            )
    return ended


def _place(scope: Scope, name: bytes) -> bytes:
    return bytes((scope,)) + name


def _written_at(version: OldVersion) -> int:
    return version.kv.mod_revision
