"""A sorted map that can be read as it was at one moment, while it changes.

`freeze` returns a *frozen map*: a view of the content at that moment, which is read in pages. Freezing copies nothing,
however large the map is. Instead, the first later change of each key saves the key's old value for the frozen map. In
this example, the map has two entries, and each page holds one entry:

    map           saved old values    page
    a=1 b=2       (freeze)            a=1
    a=9 b=2       a=1
    a=9           a=1 b=2             b=2
    a=9 c=3       a=1 b=2 c=absent    none
"""

from collections.abc import Callable, Container, Iterator
from itertools import filterfalse, islice
from typing import Any

from sortedcontainers import SortedList


class FrozenMap[Key: int | bytes | str, Value]:
    """A view of a `CopyOnWriteMap`, its *source*, as it was at one moment. It can be read until it is released.

    The values are shared with the source, so the reader must not change them.
    """

    def __init__(self, source: CopyOnWriteMap[Key, Value]) -> None:
        self._source = source
        # The old values of the keys that were set or removed since the freeze. None means that the key did not exist.
        self._old_values: dict[Key, Value | None] = {}
        self._removed: SortedList = (
            SortedList()
        )  # keys that existed and were removed since, ascending

    def get(self, key: Key) -> Value | None:
        """Returns the value that a key had; None if it did not exist."""
        return self._old_values[key] if key in self._old_values else self._source.get(key)

    def pages(self, limit: int) -> Iterator[list[tuple[Key, Value]]]:
        """Yields pages of the entries, in ascending order of the key. At most `limit` keys are visited for a page.

        Between pages the source may change.
        """
        last: Key | None = None
        while True:
            keys: list[Any] = self._source.keys_after(last, limit)
            removed = list(islice(self._removed.irange(last, None, (False, False)), limit))
            if removed:
                # A key that was removed and set again is in both lists.
                keys = sorted({*keys, *removed})[:limit]
            entries = ((key, self.get(key)) for key in keys)
            yield [(key, value) for key, value in entries if value is not None]
            if len(keys) < limit:
                return
            last = keys[-1]

    def save_old_value(self, key: Key, value: Value | None, removed: bool) -> None:
        """Saves the current value of a key. The source map calls this just before the key changes."""
        if key not in self._old_values:
            self._old_values[key] = value
            if removed:
                self._removed.add(key)
        elif removed and self._old_values[key] is not None and key not in self._removed:
            self._removed.add(key)


class CopyOnWriteMap[Key: int | bytes | str, Value]:
    """A sorted map that can be frozen.

    A value that a frozen map may share must be replaced, not changed in place (see `freeze_count`).
    """

    def __init__(self) -> None:
        self._values: dict[Key, Value] = {}
        self.get: Callable[[Key], Value | None] = self._values.get
        self._keys: SortedList = SortedList()  # the keys of _values, ascending
        self._frozen: list[FrozenMap[Key, Value]] = []
        self.freeze_count = 0
        """How many times the map has been frozen.

        A value that was set after the last freeze is shared with no frozen map.
        """

    def __len__(self) -> int:
        return len(self._values)

    def __contains__(self, key: object) -> bool:
        return key in self._values

    def above(self, key: Key) -> Iterator[Value]:
        """Yields the values of the keys after `key`, in the order of the keys. The map must not change meanwhile."""
        return map(self._values.__getitem__, self._keys.irange(key, None, (False, False)))

    def between(self, low: Key, high: Key) -> Iterator[Value]:
        """Yields the values of the keys within [low, high), like `above`."""
        return map(self._values.__getitem__, self._keys.irange(low, high, (True, False)))

    def count(self, low: Key, high: Key | None) -> int:
        """Returns how many keys are within [low, high). If `high` is None, there is no upper bound."""
        stop = len(self._keys) if high is None else self._keys.bisect_left(high)
        return max(int(stop) - int(self._keys.bisect_left(low)), 0)

    def keys_after(self, key: Key | None, limit: int) -> list[Key]:
        """Returns at most `limit` keys after `key`, ascending. If `key` is None, it starts at the first key."""
        return list(islice(self._keys.irange(key, None, (False, False)), limit))

    def keys_without(self, others: Container[Key]) -> list[Key]:
        """Returns the keys that are not in `others`, in no particular order."""
        return list(filterfalse(others.__contains__, self._values))

    def set(self, key: Key, value: Value) -> None:
        old = self._values.get(key)
        for frozen in self._frozen:
            frozen.save_old_value(key, old, removed=False)
        if old is None:
            self._keys.add(key)
        self._values[key] = value

    def remove(self, key: Key) -> Value | None:
        """Removes a key; returns its value, None if it did not exist."""
        value = self._values.get(key)
        if value is None:
            return None
        for frozen in self._frozen:
            frozen.save_old_value(key, value, removed=True)
        self._keys.remove(key)
        return self._values.pop(key)

    def freeze(self) -> FrozenMap[Key, Value]:
        """Returns a view of the map as it is now, which is readable until `release`.

        The map itself can still change.
        """
        self.freeze_count += 1
        frozen = FrozenMap(self)
        self._frozen.append(frozen)
        return frozen

    def release(self, frozen: FrozenMap[Key, Value]) -> None:
        """Stops saving old values for a frozen map, which must not be read any more."""
        self._frozen.remove(frozen)

    def containers(self) -> Iterator[dict[Any, Any] | SortedList]:
        """Yields the containers that grow with the content, so that `ReplacedStates` can empty them in steps."""
        yield self._values
        yield self._keys
