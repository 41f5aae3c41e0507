"""Evaluates range reads and the compares of transactions on a *view*, which is an ordered set of keys.

There are three views: the live keys, the keys at an old revision, and the keys in the middle of a transaction. Ranges
and compares work the same on each.

A range with a delimiter lists keys like a directory: all keys that have the same prefix up to the next delimiter are
returned as that one prefix, which is called a *child*.
"""

import operator
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Protocol

from coordinator.state.commands import Compare, Operator, Order, Range, Selector, Target
from coordinator.state.model import KeyValue, with_details
from coordinator.state.results import Code, Failure, RangeResult

KV_OVERHEAD_BYTES = 48
CHILD_OVERHEAD_BYTES = 8
"""The bytes that a key, or a child prefix, takes in a response message in addition to its content.

For a key, these are three revision numbers and a session id of up to ten bytes each, plus field tags and lengths. If
this overhead were not counted, a message with many short keys would be several times the requested size.
"""
MEASURED_KEYS = 256
"""The number of keys whose sizes are added up in one step when a range must fit into a size limit."""


class View(Protocol):
    """An ordered set of keys, each in one version. Bounds are [low, high); a `high` of None means no upper bound."""

    def get(self, key: bytes) -> KeyValue | None: ...

    def scan(self, low: bytes, high: bytes | None) -> Iterator[KeyValue]:
        """Yields the keys within the bounds in ascending order. The keys must not change during the iteration."""
        ...

    def count(self, low: bytes, high: bytes | None) -> int:
        """Returns how many keys `scan` would yield."""
        ...


class Meter:
    """Counts the keys that one command reads or changes, against a limit. An exceeded meter stays exceeded."""

    __slots__ = ("left",)

    def __init__(self, limit: int) -> None:
        self.left = limit

    @property
    def exceeded(self) -> bool:
        return self.left < 0

    def take(self, count: int = 1) -> bool:
        """Counts keys; returns False if that exceeds the limit."""
        self.left = self.left - count if self.left >= 0 else -1
        return self.left >= 0


class Metered:
    """A view that uses a `Meter` to count each key that its scans yield.

    When the meter is exceeded, scans end early, and their results must be discarded.
    """

    def __init__(self, view: View, meter: Meter) -> None:
        self._view = view
        self._meter = meter

    def get(self, key: bytes) -> KeyValue | None:
        return self._view.get(key)

    def scan(self, low: bytes, high: bytes | None) -> Iterator[KeyValue]:
        take = self._meter.take
        for kv in self._view.scan(low, high):
            if not take():
                return
            yield kv

    def count(self, low: bytes, high: bytes | None) -> int:
        return self._view.count(low, high)


def bounds(selector: Selector) -> tuple[bytes, bytes | None]:
    """Returns the half-open bounds of a selector."""
    if selector.end is None:
        return selector.key, selector.key + b"\0"
    return selector.key, selector.end or None


def prefix_end(prefix: bytes) -> bytes | None:
    """Returns the lowest key that sorts after all keys that start with `prefix`; None if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else None


def with_prefix(prefix: bytes) -> Selector:
    """Returns the selector of all keys that start with `prefix`."""
    return Selector(prefix, prefix_end(prefix) or b"")


def child_of(key: bytes, prefix: bytes, delimiter: bytes) -> bytes | None:
    """Returns `key` up to and including the first delimiter after the prefix; None if there is no such delimiter."""
    if not key.startswith(prefix):
        return None
    found = key.find(delimiter, len(prefix))
    return None if found < 0 else key[: found + len(delimiter)]


def size_of(item: KeyValue | bytes) -> int:
    """Returns the bytes that a key, or a child prefix, takes in a message."""
    if isinstance(item, bytes):
        return len(item) + CHILD_OVERHEAD_BYTES
    return len(item.key) + len(item.value) + KV_OVERHEAD_BYTES


def read_range(
    view: View, query: Range, size_bytes_max: int | None = None, *, counted: bool = True
) -> RangeResult:
    """Runs a range on a view, which the caller has chosen to match the range's revision.

    The items of the result take at most `size_bytes_max` bytes (see `size_of`), but at least one is returned; `more` is
    set if items were left out. Without a delimiter, the cost is proportional to the items returned, plus the cost of
    `View.count`. With a delimiter, the cost is proportional to the number of matching items, where a child counts once,
    however many keys are below it. If `counted` is False, the cost is proportional to the items returned, and `count`
    is only the number of those items.
    """
    if query.selector.end is None and not (query.delimiter or query.start_after):
        return _read_one(view, query)
    low, high = bounds(query.selector)
    if query.delimiter:
        return _read_items(view, query, low, high, size_bytes_max, counted=counted)
    # An empty `start_after` means that it is not set, so the empty key itself must not be skipped.
    if query.start_after and query.start_after >= low:
        low = query.start_after + b"\0"
    if high is not None and low >= high:
        return RangeResult(())
    if not (counted or query.count_only or selects(query)):
        return _read_uncounted(view, query, low, high, size_bytes_max)
    count = view.count(low, high)
    if query.count_only or not count:
        return RangeResult((), count=count)
    if selects(query):
        return _read_selected(view.scan(low, high), query, count, size_bytes_max)
    page: Iterator[KeyValue] = islice(
        view.scan(low, high), query.limit if query.limit > 0 else None
    )
    if query.keys_only:
        page = map(without_value, page)
    kvs = list(page) if size_bytes_max is None else take(page, size_bytes_max)
    return RangeResult(tuple(kvs), more=len(kvs) < count, count=count)


def size_of_all(kvs: Sequence[KeyValue]) -> int:
    """Returns the sum of `size_of`, but much faster."""
    return sum([len(kv.key) + len(kv.value) for kv in kvs]) + KV_OVERHEAD_BYTES * len(kvs)


def take(page: Iterator[KeyValue], size_bytes_max: int) -> list[KeyValue]:
    """Returns as many of the first keys as fit into a size; at least one."""
    kvs: list[KeyValue] = []
    left = size_bytes_max
    while more := list(islice(page, MEASURED_KEYS)):
        left -= size_of_all(more)
        kvs += more
        if left < 0:
            return kvs[: _fit(kvs, size_bytes_max)]
    return kvs


def _read_uncounted(
    view: View, query: Range, low: bytes, high: bytes | None, size_bytes_max: int | None
) -> RangeResult:
    """Reads a page without counting all matches. This must be quick, because a search reads all keys this way."""
    kvs: list[KeyValue] = []
    append = kvs.append
    limit = query.limit if query.limit > 0 else sys.maxsize
    left = sys.maxsize if size_bytes_max is None else size_bytes_max
    more = False
    for kv in view.scan(low, high):
        left -= len(kv.key) + KV_OVERHEAD_BYTES
        if not query.keys_only:
            left -= len(kv.value)
        if limit == 0 or (left < 0 and kvs):
            more = True
            break
        limit -= 1
        append(kv)
    if query.keys_only:
        kvs = [without_value(kv) for kv in kvs]
    return RangeResult(tuple(kvs), more=more, count=len(kvs))


def _read_one(view: View, query: Range) -> RangeResult:
    kv = view.get(query.selector.key)
    if kv is None:
        return RangeResult(())
    if query.count_only:
        return RangeResult((), count=1)
    if selects(query):
        return _read_selected(iter((kv,)), query, 1, None)
    return RangeResult((without_value(kv) if query.keys_only else kv,), count=1)


def selects(query: Range) -> bool:
    """Returns whether a range filters by revision or sorts, so that all keys within its bounds must be read."""
    return sorts(query) or filters(query)


def filters(query: Range) -> bool:
    """Returns whether a range leaves out keys by their revisions."""
    return bool(
        query.min_mod_revision
        or query.max_mod_revision
        or query.min_create_revision
        or query.max_create_revision
    )


def passes(kv: KeyValue, query: Range) -> bool:
    """Returns whether a key passes a range's filters on `mod_revision` and `create_revision`."""
    return (
        kv.mod_revision >= query.min_mod_revision
        and kv.create_revision >= query.min_create_revision
        and (not query.max_mod_revision or kv.mod_revision <= query.max_mod_revision)
        and (not query.max_create_revision or kv.create_revision <= query.max_create_revision)
    )


def sorts(query: Range) -> bool:
    """Returns whether a range asks for an order other than ascending by key."""
    return query.order is not Order.KEY or query.descending


def arrange(kvs: list[KeyValue], query: Range) -> None:
    """Sorts keys in place, in the order that a range asks for. The list must already be sorted by key."""
    if sorts(query):
        # A stable sort, even with `reverse`: ties stay in ascending order of the key.
        kvs.sort(key=PROPERTIES[query.order], reverse=query.descending)


def _read_selected(
    found: Iterator[KeyValue], query: Range, count: int, size_bytes_max: int | None
) -> RangeResult:
    kvs = [kv for kv in found if passes(kv, query)]
    arrange(kvs, query)
    more = 0 < query.limit < len(kvs)
    if more:
        del kvs[query.limit :]
    if query.keys_only:
        kvs = [without_value(kv) for kv in kvs]
    if size_bytes_max is not None:
        fitting = _fit(kvs, size_bytes_max)
        more = more or fitting < len(kvs)
        del kvs[fitting:]
    return RangeResult(tuple(kvs), more=more, count=count)


def _fit(kvs: list[KeyValue], size_bytes_max: int) -> int:
    """Returns how many of the first keys fit into a size; at least one."""
    size = 0
    for place, kv in enumerate(kvs):
        size += size_of(kv)
        if size > size_bytes_max and place:
            return place
    return len(kvs)


def _read_items(
    view: View,
    query: Range,
    low: bytes,
    high: bytes | None,
    size_bytes_max: int | None,
    *,
    counted: bool,
) -> RangeResult:
    """Runs a range with a delimiter.

    Its items are keys and children (prefixes that end with the delimiter), merged in ascending order.

    A child sorts directly before the keys below it. So going through the keys in order finds the items in order.
    """
    page = _Page(query, size_bytes_max)
    count = 0
    for item in _items(view, query, low, high):
        count += 1
        if not page.add(item) and not counted:
            break
    if query.count_only:
        return RangeResult((), count=count)
    kvs, children = tuple(page.kvs), tuple(page.children)
    return RangeResult(kvs, children, len(kvs) + len(children) < count, count)


def _items(
    view: View, query: Range, first: bytes, high: bytes | None
) -> Iterator[KeyValue | bytes]:
    """Yields the keys and children that match, each child once; skips the keys below a child."""
    prefix, delimiter = query.selector.key, query.delimiter
    low: bytes | None = first
    if query.start_after and query.start_after >= first:
        # If `start_after` is below a child, the whole child is skipped: the child is one item, which sorts before
        # `start_after`.
        child = child_of(query.start_after, prefix, delimiter)
        low = query.start_after + b"\0" if child is None else prefix_end(child)
    while low is not None and (high is None or low < high):
        for kv in view.scan(low, high):
            child = child_of(kv.key, prefix, delimiter)
            if child is None:
                yield kv
            else:
                yield child
                low = prefix_end(child)
                break
        else:
            return


class _Page:
    """Collects items until a limit or a size is reached; ignores all further ones."""

    def __init__(self, query: Range, size_bytes_max: int | None) -> None:
        self.kvs: list[KeyValue] = []
        self.children: list[bytes] = []
        self._keys_only = query.keys_only
        self._limit = query.limit if query.limit > 0 else None
        self._size = 0
        self._size_max = size_bytes_max
        self._full = query.count_only

    def add(self, item: KeyValue | bytes) -> bool:
        """Adds an item; returns False if there was no space for it."""
        if self._full:
            return False
        if isinstance(item, KeyValue) and self._keys_only:
            item = without_value(item)
        taken = len(self.kvs) + len(self.children)
        self._size += size_of(item)
        if taken == self._limit or (
            self._size_max is not None and self._size > self._size_max and taken
        ):
            self._full = True
        elif isinstance(item, bytes):
            self.children.append(item)
        else:
            self.kvs.append(item)
        return not self._full


def without_value(kv: KeyValue) -> KeyValue:
    """Returns a key with an empty value, for ranges with `keys_only`."""
    empty = KeyValue(
        kv.key, b"", kv.create_revision, kv.mod_revision, kv.version, kv.session, kv.stamp
    )
    return empty if type(kv) is KeyValue else with_details(empty, kv.flags, kv.lock_index, kv.znode)


# --- compares ---------------------------------------------------------------------------------

_OPERATORS: dict[Operator, Callable[[Any, Any], bool]] = {
    Operator.EQUAL: operator.eq,
    Operator.NOT_EQUAL: operator.ne,
    Operator.LESS: operator.lt,
    Operator.LESS_OR_EQUAL: operator.le,
    Operator.GREATER: operator.gt,
    Operator.GREATER_OR_EQUAL: operator.ge,
}
PROPERTIES: dict[Order, Callable[[KeyValue], Any]] = {
    Order.KEY: operator.attrgetter("key"),
    Order.VERSION: operator.attrgetter("version"),
    Order.CREATE_REVISION: operator.attrgetter("create_revision"),
    Order.MOD_REVISION: operator.attrgetter("mod_revision"),
    Order.VALUE: operator.attrgetter("value"),
}
_PROPERTY_OF_TARGET: dict[Target, Callable[[KeyValue], Any]] = {
    Target.VERSION: operator.attrgetter("version"),
    Target.CREATE_REVISION: operator.attrgetter("create_revision"),
    Target.MOD_REVISION: operator.attrgetter("mod_revision"),
    Target.SESSION: operator.attrgetter("session"),
    Target.VALUE: operator.attrgetter("value"),
}
_MEANINGLESS = Failure(
    Code.UNDECODABLE, "the operand or operator of a compare is not one its target takes"
)


def holds(view: View, compare: Compare) -> bool | Failure:
    """Returns whether a compare holds in the view; a Failure if its operand or operator does not fit its target.

    Over a range, the evaluation stops at the first key that decides the result.
    """
    operand, holds_for = compare.operand, _OPERATORS[compare.operator]
    if compare.target is Target.EXISTS:
        if operand not in (0, 1) or compare.operator > Operator.NOT_EQUAL:
            return _MEANINGLESS
        exists = any(True for _ in _matches(view, compare.selector))
        return holds_for(exists, operand == 1)
    if isinstance(operand, bytes) is not (compare.target is Target.VALUE):
        return _MEANINGLESS
    property = _PROPERTY_OF_TARGET[compare.target]
    found = False
    for kv in _matches(view, compare.selector):
        if not holds_for(property(kv), operand):
            return False
        found = True
    return found or (compare.target is not Target.VALUE and holds_for(0, operand))


def _matches(view: View, selector: Selector) -> Iterable[KeyValue]:
    if selector.end is None:
        kv = view.get(selector.key)
        return () if kv is None else (kv,)
    low, high = bounds(selector)
    return () if high is not None and low >= high else view.scan(low, high)
