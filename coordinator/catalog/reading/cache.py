"""Caches values that are derived from a service, until that service changes."""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Sized


class RevisionCache[V: Sized]:
    """Caches lists or byte strings that are derived from services. Each is valid for one revision of its source.

    If all values together have more than `items_max` items or bytes, the least recently used values are evicted.
    """

    def __init__(self, items_max: int) -> None:
        self._items_max = items_max
        self._values: OrderedDict[Hashable, tuple[object, V, int]] = OrderedDict()
        self.size = 0
        """The number of items in all values; an empty value counts as one."""

    def get(self, key: Hashable, revision: object, make: Callable[[], V]) -> V:
        """Returns the cached value of a key. Calls `make` if the value is missing or is from another revision."""
        if (value := self.find(key, revision)) is None:
            self.keep(key, revision, value := make())
        return value

    def find(self, key: Hashable, revision: object) -> V | None:
        """Returns the cached value of a key, if it is from this revision."""
        known = self._values.get(key)
        if known is not None:
            if known[0] == revision:
                self._values.move_to_end(key)
                return known[1]
            self._drop(key)
        return None

    def keep(self, key: Hashable, revision: object, value: V, overhead: int = 0) -> None:
        """Caches a value. `overhead` is added to its size."""
        if key in self._values:
            self._drop(key)
        size = max(1, len(value)) + overhead
        if size <= self._items_max:
            self._values[key] = (revision, value, size)
            self.size += size
            while self.size > self._items_max:
                self._drop(next(iter(self._values)))

    def _drop(self, key: Hashable) -> None:
        self.size -= self._values.pop(key)[2]
