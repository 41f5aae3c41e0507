"""Measures how much each key adds to the size of the state (`digest.py`), one page at a time."""

from bisect import bisect_right
from collections.abc import Iterator
from heapq import merge
from itertools import groupby
from operator import attrgetter

from coordinator.state.archive import Archive
from coordinator.state.commands import Selector
from coordinator.state.digest import RECORD_OVERHEAD_BYTES, size_of_key
from coordinator.state.keyspace import Keyspace
from coordinator.state.results import KeySize
from coordinator.state.view import bounds

_ARCHIVE_END = b"\xff"
"""A bound that sorts after all archived keys."""
_mod_revision = attrgetter("mod_revision")


def sizes_of(
    keyspace: Keyspace, archive: Archive, selector: Selector, after_revision: int, changes_max: int
) -> Iterator[KeySize]:
    """Yields the sizes of keys that are live or have earlier versions, ascending. The state must not change meanwhile.

    If a key has more than `changes_max` changes, its `KeySize` covers only the oldest `changes_max` changes, has an
    `until_revision`, and is the last item yielded. To continue, start at that key, and pass the `until_revision` as
    `after_revision`.
    """
    low, high = bounds(selector)
    archived = (
        each.items[0].kv.key for each in archive.versions.between(low, high or _ARCHIVE_END)
    )
    for key, _ in groupby(merge(keyspace.known_keys(low, high), archived)):
        after = max(keyspace.base_revision, after_revision if key == low else 0)
        live, old = keyspace.get(key), keyspace.old_versions(key)
        first = bisect_right(old, after, key=_mod_revision)
        changes = old[first : first + changes_max]
        complete = first + len(changes) == len(old)
        if complete and live is not None and live.mod_revision > after:
            changes = [*changes, live]
        # Each change costs the size of its record in history (the key and a fixed overhead), plus the size of the
        # version that it replaced.
        replaced = old[max(first - 1, 0) : max(first + len(changes) - 1, 0)] if changes else ()
        history = len(changes) * (len(key) + RECORD_OVERHEAD_BYTES)
        history += sum(size_of_key(kv) for kv in replaced if kv.version)
        if not complete:
            yield KeySize(key, 0, history, changes[-1].mod_revision)
            return
        if (versions := archive.versions.get(key)) is not None:
            history += versions.size_bytes
        yield KeySize(key, 0 if live is None else size_of_key(live), history)
