"""The sequence counters, which provide the number that a put with `sequence` appends to its key.

There is one counter for each *parent*. The parent of a key is its prefix up to and including the last slash.

The counter of a parent without keys can be freed. Every counter that is created later starts at the *floor*, a number
that is at least as high as every freed counter. So no parent ever gets the same number twice, or a lower number than
before.
"""

from collections.abc import Iterable

from coordinator.state.keyspace import Keyspace
from coordinator.state.view import prefix_end
from coordinator_common.snapshot_format import FLOOR as FLOOR


def next_number(keyspace: Keyspace, parent: bytes) -> int:
    """Returns the lowest sequence number that the next key below a parent may get."""
    return keyspace.counters.get(parent) or keyspace.counters.get(FLOOR) or 0


def count_parents(keyspace: Keyspace, low: bytes = b"", high: bytes | None = None) -> int:
    """Returns how many parents within [low, high) have a counter."""
    floor = low <= FLOOR and (high is None or high > FLOOR) and FLOOR in keyspace.counters
    return keyspace.counters.count(low, high) - floor


def within(
    keyspace: Keyspace, low: bytes, high: bytes | None, limit: int
) -> list[tuple[bytes, int]]:
    """Returns the first `limit` parents within [low, high) that have a counter, each with its next number."""
    parents = [low] if low in keyspace.counters else []
    parents += keyspace.counters.keys_after(low, limit + 1)
    found = (each for each in parents if each != FLOOR and (high is None or each < high))
    return [(parent, next_number(keyspace, parent)) for parent in found][:limit]


def is_unused(keyspace: Keyspace, parent: bytes) -> bool:
    """Returns whether a parent has a counter, but no keys below it."""
    if parent == FLOOR or parent not in keyspace.counters:
        return False
    return next(keyspace.scan(parent, prefix_end(parent)), None) is None


def free(keyspace: Keyspace, parents: Iterable[bytes]) -> None:
    """Frees the counter of each listed parent that has no keys."""
    for parent in parents:
        if is_unused(keyspace, parent):
            number = keyspace.remove_counter(parent)
            keyspace.set_counter(FLOOR, max(number, keyspace.counters.get(FLOOR) or 0))
