"""Tracks when each health check of this node is due, and limits how many checks run at the same time."""

from __future__ import annotations

import heapq
from collections import deque
from typing import Generic, TypeVar

T = TypeVar("T")


class Schedule(Generic[T]):
    """A priority queue of items by the time at which they are due. Each item is in it at most once."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, T]] = []
        self._entries: dict[T, int] = {}
        self._number = 0

    def __len__(self) -> int:
        return len(self._entries)

    def put(self, item: T, due: float) -> None:
        """Adds an item, or changes the time at which it is due."""
        self._number += 1
        self._entries[item] = self._number
        heapq.heappush(self._heap, (due, self._number, item))
        if len(self._heap) > 2 * len(self._entries) + 16:
            self._heap = [entry for entry in self._heap if self._is_valid(entry)]
            heapq.heapify(self._heap)

    def remove(self, item: T) -> None:
        """Removes an item, if it is there."""
        self._entries.pop(item, None)

    def take(self, now: float, most: int) -> list[T]:
        """Removes and returns at most `most` items that are due, the earliest first."""
        taken: list[T] = []
        while len(taken) < most and (due := self.next_due()) is not None and due <= now:
            item = heapq.heappop(self._heap)[2]
            del self._entries[item]
            taken.append(item)
        return taken

    def next_due(self) -> float | None:
        """Returns when the next item is due, or None if there are no items."""
        while self._heap and not self._is_valid(self._heap[0]):
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def _is_valid(self, entry: tuple[float, int, T]) -> bool:
        return self._entries.get(entry[2]) == entry[1]


class ConcurrencyLimit(Generic[T]):
    """Limits how many items run at the same time. The others wait, in order of arrival.

    Items whose last run failed only start when no other item waits, and may use no more than half of the limit. A check
    of an unresponsive target runs until its timeout, so such checks could otherwise hold up all others.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._failed_max = max(1, limit // 2)
        self._waiting: deque[T] = deque()
        self._waiting_failed: deque[T] = deque()
        self._running: dict[T, bool] = {}
        self._running_failed = 0

    @property
    def running(self) -> int:
        """The number of running items."""
        return len(self._running)

    def add(self, item: T, failed: bool) -> None:
        """Adds an item that is to run. `failed` says whether its last run failed."""
        (self._waiting_failed if failed else self._waiting).append(item)

    def start_next(self) -> T | None:
        """Returns the next item, which now counts as running, or None if the limit is reached or no item waits."""
        if len(self._running) >= self._limit:
            return None
        if self._waiting:
            item, failed = self._waiting.popleft(), False
        elif self._waiting_failed and self._running_failed < self._failed_max:
            item, failed = self._waiting_failed.popleft(), True
        else:
            return None
        self._running[item] = failed
        self._running_failed += failed
        return item

    def done(self, item: T) -> None:
        """Records that an item has finished running."""
        self._running_failed -= self._running.pop(item)
