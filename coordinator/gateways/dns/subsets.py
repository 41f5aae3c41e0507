"""Chooses a subset of the items for a client when not all fit into an answer, by consistent hashing.

The items lie on a ring, in the order of their hashes, and a client gets the items that follow its own hash. So a client
gets the same items each time and from every node. Adding or removing an item changes at most one item of a client's
subset, and the subsets of many clients spread over all items.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from zlib import crc32


def ring_of[ItemT](items: Iterable[ItemT], name: Callable[[ItemT], bytes]) -> list[ItemT]:
    """Sorts items by the hash of their names, which is their position on the ring."""
    return sorted(items, key=lambda item: _place(name(item)))


def for_client[ItemT](
    ring: Sequence[ItemT], name: Callable[[ItemT], bytes], client: bytes, count: int
) -> list[ItemT]:
    """Returns up to `count` items that follow the hash of the client's address on the ring."""
    start = bisect_left(ring, _place(client), key=lambda item: _place(name(item)))
    first = ring[start : start + count]
    return [*first, *ring[: min(count - len(first), start)]]


def _place(name: bytes) -> int:
    # CRC-32 is linear, so similar names would form patterns on the ring. The multiplication scatters them.
    return crc32(name) * 0x9E3779B1 & 0xFFFFFFFF
