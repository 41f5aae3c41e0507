"""Finds and completes the *cut reads* of a transaction. Nothing here changes the state or a stored result.

A cut read is a range that ended at `RANGES_SIZE_BYTES_MAX`, although the transaction then changed keys within its
bounds. The client can't ask for the next page of such a range, because the keys are no longer what they were.
"""

from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from operator import attrgetter

from coordinator.state.commands import VISITED_KEYS_MAX, DeleteRange, Op, Put, Range, Selector, Txn
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import KeyValue
from coordinator.state.results import (
    DeleteResult,
    Failure,
    PutResult,
    RangeResult,
    Result,
    TxnResult,
)
from coordinator.state.view import Meter, Metered, View, bounds, read_range, size_of

Step = tuple[Range | Put | DeleteRange, Result]
WholeReads = dict[int, RangeResult]
"""The complete result of each cut read, by its position in `steps_of`."""


def steps_of(op: Op, result: Result) -> Iterator[Step]:
    """Yields the ranges, puts and deletes that have run, in their order, each with its result."""
    if not isinstance(op, Txn):
        if not isinstance(result, Failure):
            yield op, result
    elif isinstance(result, TxnResult):
        branch = op.success if result.succeeded else op.failure
        for inner, response in zip(branch, result.responses, strict=False):
            yield from steps_of(inner, response)


def find(steps: Sequence[Step]) -> Iterator[tuple[int, Range]]:
    """Yields the cut reads, each with its position."""
    changed = None
    for place, (op, result) in enumerate(steps):
        if isinstance(op, Range) and isinstance(result, RangeResult) and _is_cut(op, result):
            if changed is None:
                changed = [(at, *each) for at, step in enumerate(steps) for each in _changed(step)]
            low, high = bounds(op.selector)
            # A range shows the changes before it, unless it reads an earlier revision.
            if any(
                (at > place or op.revision) and _below(start, high) and _below(low, end)
                for at, start, end in changed
            ):
                yield place, op


def complete(
    keyspace: Keyspace,
    steps: Sequence[Step],
    revision_before: int,
    get_after: Callable[[bytes], KeyValue | None],
    size_bytes_max: int,
) -> WholeReads | None:
    """Repeats the cut reads of a transaction. `get_after` returns a key as the transaction has left it.

    Returns None if they exceed `size_bytes_max` or VISITED_KEYS_MAX in total, or if their revision is compacted.
    """
    whole, meter = WholeReads(), Meter(VISITED_KEYS_MAX)
    for place, op in find(steps):
        before = keyspace.at(op.revision or revision_before)
        if isinstance(before, Failure) or size_bytes_max <= 0 or not meter.take(place):
            return None
        first = steps[place][1]
        assert isinstance(first, RangeResult)
        earlier = () if op.revision else steps[:place]
        view = _Midway(Metered(before, meter), earlier, get_after, first.count)
        found = whole[place] = read_range(view, op, size_bytes_max)
        if meter.exceeded or _is_cut(op, found):
            return None
        size_bytes_max -= sum(map(size_of, found.kvs)) + sum(map(size_of, found.children))
    return whole


def _is_cut(op: Range, result: RangeResult) -> bool:
    return result.more and not 0 < op.limit <= len(result.kvs) + len(result.children)


def _below(key: bytes, high: bytes | None) -> bool:
    return high is None or key < high


def _changed(step: Step) -> list[tuple[bytes, bytes | None]]:
    return _deleted([step]) + [bounds(Selector(key)) for key in _written([step])]


def _written(steps: Sequence[Step]) -> list[bytes]:
    return [result.key for _, result in steps if isinstance(result, PutResult)]


def _deleted(steps: Sequence[Step]) -> list[tuple[bytes, bytes | None]]:
    return [
        bounds(op.selector)
        for op, result in steps
        if isinstance(op, DeleteRange) and isinstance(result, DeleteResult) and result.deleted
    ]


class _Midway:
    """The `View` that one range had after the `earlier` steps of its transaction, in which it counted `count` keys.

    A transaction changes no key twice, so each key is either as it was before the transaction, or as it is afterwards.
    """

    def __init__(
        self,
        before: View,
        earlier: Sequence[Step],
        get_after: Callable[[bytes], KeyValue | None],
        count: int,
    ) -> None:
        self._before, self._count = before, count
        self._written = {key: kv for key in sorted(_written(earlier)) if (kv := get_after(key))}
        self._deleted = sorted(_deleted(earlier), key=lambda each: each[0])

    def get(self, key: bytes) -> KeyValue | None:
        return next(self.scan(key, key + b"\0"), None)

    def scan(self, low: bytes, high: bytes | None) -> Iterator[KeyValue]:
        kept = (kv for kv in self._undeleted(low, high) if kv.key not in self._written)
        written = (kv for key, kv in self._written.items() if low <= key and _below(key, high))
        return iter(merge(kept, written, key=attrgetter("key")))

    def _undeleted(self, low: bytes, high: bytes | None) -> Iterator[KeyValue]:
        for start, end in self._deleted:
            if not _below(start, high):
                break
            if low < start:
                yield from self._before.scan(low, start)
            if end is None:
                return
            low = max(low, end)
        if _below(low, high):
            yield from self._before.scan(low, high)

    def count(self, low: bytes, high: bytes | None) -> int:
        return self._count
