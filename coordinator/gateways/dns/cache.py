"""Caches values that are derived from a service, until that service changes."""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Sized


class RevisionCache[V: Sized]:
    """Caches lists that are derived from services. A list is valid for one revision of its service.

    If all lists together have more than `items_max` items, the least recently used lists are evicted.
    """

    def __init__(self, items_max: int) -> None:
        self._items_max = items_max
        self._values: OrderedDict[Hashable, tuple[int, V, int]] = OrderedDict()
        self.size = 0
        """The number of items in all lists; an empty list counts as one."""

    def get(self, key: Hashable, revision: int, make: Callable[[], V]) -> V:
        """Returns the cached value of a key. Calls `make` if the value is missing or is from another revision."""
        known = self._values.get(key)
        if known is not None:
            if known[0] == revision:
                self._values.move_to_end(key)
                return known[1]
            self._drop(key)
        made = make()
        size = max(1, len(made))
        if size <= self._items_max:
            self._values[key] = (revision, made, size)
            self.size += size
            while self.size > self._items_max:
                self._drop(next(iter(self._values)))
        return made

    def _drop(self, key: Hashable) -> None:
        self.size -= self._values.pop(key)[2]
