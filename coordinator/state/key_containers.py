"""Containers that can hold a million keys, and that avoid pauses which grow with the number of keys.

A dict that grows copies all of its entries at once, and the garbage collector looks at all items of every new list.
Either would stop the event loop for 50 ms and more.
"""

import ctypes
from bisect import bisect_left
from collections.abc import Iterable

from sortedcontainers import SortedList

PARTS = 64
"""The number of dicts in a `KeyMap`; a power of two. A dict with 50,000 keys takes 4 ms to grow."""

untrack = ctypes.pythonapi.PyObject_GC_UnTrack
"""Hides a list from the garbage collector. Use it only for lists that can't be part of a reference cycle."""
untrack.argtypes = (ctypes.py_object,)
untrack.restype = None


class KeyMap[Value]:
    """A map that spreads its keys over many dicts, so that growing copies only one small dict at a time."""

    __slots__ = ("parts",)

    def __init__(self) -> None:
        self.parts: list[dict[bytes, Value]] = [{} for _ in range(PARTS)]

    def get(self, key: bytes) -> Value | None:
        return self.parts[hash(key) % PARTS].get(key)

    def __getitem__(self, key: bytes) -> Value:
        return self.parts[hash(key) % PARTS][key]

    def __setitem__(self, key: bytes, value: Value) -> None:
        self.parts[hash(key) % PARTS][key] = value

    def __delitem__(self, key: bytes) -> None:
        del self.parts[hash(key) % PARTS][key]

    def __contains__(self, key: bytes) -> bool:
        return key in self.parts[hash(key) % PARTS]

    def has_any(self, keys: Iterable[bytes]) -> bool:
        parts = self.parts
        return bool([key for key in keys if key in parts[hash(key) % PARTS]])


class KeyIndex(SortedList):  # type: ignore[misc]  # sortedcontainers has no types
    """An ascending list of keys. It is hidden from the garbage collector, as keys refer to no other objects."""

    def add_all(self, keys: Iterable[bytes]) -> None:
        """Adds keys that are not in the list yet. Keys that sort after all existing keys are appended very quickly."""
        ascending = sorted(keys)
        between = bisect_left(ascending, self._maxes[-1]) if self._maxes else 0
        for key in ascending[:between]:
            self.add(key)
        for start in range(between, len(ascending), self._load):
            block = ascending[start : start + self._load]
            if self._lists and len(self._lists[-1]) < self._load:
                self._lists[-1] += block
                self._maxes[-1] = block[-1]
            else:
                untrack(block)
                self._lists.append(block)
                self._maxes.append(block[-1])
            self._len += len(block)
        self._index.clear()

    def has_within(self, low: bytes, high: bytes) -> bool:
        """Returns whether there is a key within the bounds [low, high). This is several times quicker than counting."""
        if (position := bisect_left(self._maxes, low)) == len(self._maxes):
            return False
        keys: list[bytes] = self._lists[position]
        return keys[bisect_left(keys, low)] < high

    def names(
        self, low: bytes, high: bytes | None, start: int, delimiter: bytes, limit: int
    ) -> list[bytes]:
        """Lists the keys within [low, high) like a directory, without visiting those in its subdirectories.

        A name is a key from the position `start` on, up to and including the next delimiter, which is UTF-8 and may be
        empty. The keys must not differ before `start`. The list ends soon after it has exceeded `limit`.
        """
        names: list[bytes] = []
        append, size = names.append, len(delimiter)
        while len(names) <= limit and (block := bisect_left(self._maxes, low)) < len(self._maxes):
            keys: list[bytes] = self._lists[block]
            at, stop = (
                bisect_left(keys, low),
                len(keys) if high is None else bisect_left(keys, high),
            )
            if at >= stop:
                break
            low = keys[stop - 1] + b"\0"
            if not size or keys[at].find(delimiter, start) < 0:
                plain = [key[start:] for key in keys[at:stop]]
                if not size or delimiter not in b"".join(plain):
                    names += plain
                    continue
            after, beyond = delimiter[:-1] + bytes((delimiter[-1] + 1,)), low
            while at < stop:
                key = keys[at]
                at += 1
                if (end := key.find(delimiter, start)) < 0:
                    append(key[start:])
                else:
                    append(key[start : end + size])
                    beyond = key[:end] + after
                    if at < stop and keys[at] < beyond:
                        at = bisect_left(keys, beyond, at, stop)
            low = max(low, beyond)
        return names

    def _expand(self, pos: int) -> None:
        count = len(self._lists)
        super()._expand(pos)
        if len(self._lists) > count:
            # `SortedList` has split one of its inner lists, so both halves must be hidden from the garbage collector.
            untrack(self._lists[pos])
            untrack(self._lists[pos + 1])
