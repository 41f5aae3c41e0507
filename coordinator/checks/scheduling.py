"""Tracks when each health check of this node is due, and limits how many checks run at once and per second."""

import heapq
from collections import Counter, OrderedDict, deque

SHARE_FACTOR = 4
"""A service gets no further place while it holds this many times the number of places that are free."""


class Schedule[T]:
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


class _Places:
    """Counts the places that each service holds."""

    def __init__(self, count: int) -> None:
        self.free = count
        self._held: Counter[str] = Counter()

    def admit(self, service: str) -> bool:
        return self._held[service] < SHARE_FACTOR * self.free

    def count(self, service: str, step: int) -> None:
        self.free -= step
        self._held[service] += step
        if not self._held[service]:
            del self._held[service]


class ConcurrencyLimit[T]:
    """Limits how many items run at the same time. Services take turns, and each leaves places free for the others.

    A check of an unresponsive target holds its place until its timeout. Such items therefore start after all others,
    and may use no more than half of the limit.
    """

    def __init__(self, limit: int) -> None:
        every, half = _Places(limit), _Places(max(1, limit // 2))
        self._places = {False: [every], True: [every, half]}
        """The places that an item needs, by whether its target is unresponsive."""
        self._waiting = {kind: OrderedDict[str, deque[T]]() for kind in self._places}
        self._running: dict[T, tuple[str, bool]] = {}

    @property
    def running(self) -> int:
        """The number of running items."""
        return len(self._running)

    def add(self, item: T, service: str, unresponsive: bool) -> None:
        """Adds an item that is to run."""
        self._waiting[unresponsive].setdefault(service, deque()).append(item)

    def start_next(self) -> T | None:
        """Returns the next item, which now counts as running, or None if no item may start."""
        for unresponsive, waiting in self._waiting.items():
            needed = self._places[unresponsive]
            for service in waiting if all(places.free for places in needed) else ():
                if all(places.admit(service) for places in needed):
                    queue = waiting.pop(service)
                    item = queue.popleft()
                    if queue:
                        waiting[service] = queue
                    self._running[item] = service, unresponsive
                    for places in needed:
                        places.count(service, 1)
                    return item
        return None

    def done(self, item: T) -> None:
        """Records that an item has finished running. A second call has no effect."""
        if item not in self._running:
            return
        service, unresponsive = self._running.pop(item)
        for places in self._places[unresponsive]:
            places.count(service, -1)


class SharedRate:
    """Spaces out runs. Half of the rate goes to whoever asks first, and half to the services in equal parts."""

    def __init__(self, per_s: float) -> None:
        self._gap_s = 2 / per_s
        self._next_common = 0.0
        self._next_own: dict[str, float] = {}
        self._expiries: Schedule[str] = Schedule()

    def earliest(self, service: str, now: float) -> float:
        """Returns the earliest time that a service can book."""
        for idle in self._expiries.take(now, len(self._expiries)):
            del self._next_own[idle]
        first = now + self._gap_s * len(self._next_own)
        return min(self._next_common, self._next_own.get(service, first))

    def book(self, service: str, due: float) -> None:
        """Records a run that is planned for `due`, which is not before `earliest`."""
        if due >= self._next_common:
            self._next_common = due + self._gap_s
        else:
            services = len(self._next_own) + (service not in self._next_own)
            self._next_own[service] = due + self._gap_s * services
            self._expiries.put(service, self._next_own[service])
