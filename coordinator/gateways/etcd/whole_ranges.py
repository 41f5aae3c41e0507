"""Remembers the ranges that clients read or delete in one call, to warn before such a range outgrows a limit.

Many programs read a whole range only when they start. If the range outgrows the size limit of a reply while such a
program runs, nobody notices until the program fails to restart.
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import nlargest
from typing import Literal

from msgspec.structs import replace

from coordinator.node.interface import Node
from coordinator.state.commands import VISITED_KEYS_MAX, DeleteRange, Op, Range, Selector, leaves_of
from coordinator.state.results import RangeResult
from coordinator.state.view import filters, size_of
from coordinator_common.diagnosis.facts import LargeRange
from coordinator_common.printing import spell_key

RANGES_MAX = 256
"""The maximum number of remembered ranges. When it is reached, only the half with the most keys is kept."""
BOUNDS_SIZE_BYTES_MAX = 1024
"""A range is not remembered if its start and end keys together are longer than this."""
SAMPLED_KEYS = 4_096
"""The total number of keys that are sampled to estimate the sizes of all ranges."""
REPORTED_SHARE = 0.8
"""Warn about a range once it has reached this fraction of what one call may read or delete."""
REPORTED_MAX = 5
ALL = Selector(b"", b"")

_Use = Literal["read", "list", "delete"]
"""How a client has used a range. `list` reads keys without their values."""


class WholeRanges:
    """The ranges that clients have read or deleted in one call since this member started."""

    def __init__(self, node: Node, has_clients: Callable[[], bool]) -> None:
        self._has_clients = has_clients
        self._node = node
        self._ranges: set[tuple[Selector, _Use]] = set()

    def note(self, op: Op) -> None:
        """Records the ranges of an operation that has passed the permission check.

        Both branches of a transaction count, as either may run later.
        """
        for leaf in leaves_of(op):
            if isinstance(leaf, DeleteRange):
                self._add(leaf.selector, "delete")
            elif isinstance(leaf, Range) and not (leaf.limit or leaf.count_only or filters(leaf)):
                self._add(leaf.selector, "list" if leaf.keys_only else "read")

    def _add(self, selector: Selector, use: _Use) -> None:
        if selector.end is None or len(selector.key) + len(selector.end) > BOUNDS_SIZE_BYTES_MAX:
            return
        self._ranges.add((selector, use))
        if len(self._ranges) >= RANGES_MAX:
            self._ranges = set(
                nlargest(RANGES_MAX // 2, self._ranges, lambda each: self._count(each[0]))
            )

    def _count(self, selector: Selector) -> int:
        found = self._node.state.range(Range(selector, count_only=True))
        assert isinstance(found, RangeResult)
        return found.count

    def large(self) -> list[LargeRange]:
        """Returns the ranges that are closest to their limits, or have exceeded them."""
        if found := _fullest(self._measured(self._ranges)):
            return found
        # No recorded range is near its limit. But a client may have read a larger range on another member, or before
        # this member started. So also check the worst case: a read of all keys.
        everything = _fullest(self._measured({(ALL, "read")})) if self._has_clients() else []
        return [replace(each, assumed=True) for each in everything]

    def _measured(self, ranges: set[tuple[Selector, _Use]]) -> Iterator[LargeRange]:
        state, size_max = self._node.state, self._node.limits.etcd_reply_size_bytes_max
        for selector, use in ranges:
            start, count = spell_key(selector.key), self._count(selector)
            if use == "delete":
                yield LargeRange(start=start, deleted=True, used=count, limit=VISITED_KEYS_MAX)
            elif count and state.size_bytes >= REPORTED_SHARE * size_max:
                sample = state.sample(selector, SAMPLED_KEYS // len(ranges))
                size = sum(size_of(kv) - (len(kv.value) if use == "list" else 0) for kv in sample)
                yield LargeRange(
                    start=start, deleted=False, used=size * count // len(sample), limit=size_max
                )


def _fullest(ranges: Iterable[LargeRange]) -> list[LargeRange]:
    near = (each for each in ranges if each.used >= REPORTED_SHARE * each.limit)
    return nlargest(REPORTED_MAX, near, lambda each: each.used / each.limit)
