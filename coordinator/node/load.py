"""Measures when this member could not keep up with its clients, and tells them how to spread their return."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable

from coordinator.node.pacer import Pacer

LAG_S = 0.025
"""A timer that is later than this shows an overload."""
BACKLOG_MIN = 16
"""So do this many connections that wait to be accepted."""
WINDOW_S = 60.0
"""How long an overload is remembered, which is also the most by which overloads delay the end of a session."""
PERIODS_MAX = 512
"""Overloads that are remembered."""
STALL_S = 1.0
"""Clients may have left a member whose event loop stood still for this long. What they sent is read within as long."""

CROWD_MIN = 100
"""Fewer clients than this may all return at once."""
ARRIVAL_S = 1.0
ARRIVING_S = 5.0
"""If a crowd arrives within `ARRIVAL_S`, others are probably still on their way, so this time counts as overload."""
SPREAD_MS_PER_CLIENT = 1
SPREAD_MS_MAX = 5_000

Period = tuple[float, float]
"""Its start and its end, in seconds of the event loop's clock."""


class Load:
    """The load of this member. All times are in seconds of the event loop's clock."""

    def __init__(self) -> None:
        self.pacer = Pacer()
        self.connections: Callable[[], int] = lambda: 0
        """Returns the number of clients; set by the server."""
        self.backlog: Callable[[], int] = lambda: 0
        """Returns how many connections wait to be accepted; set by the server."""
        self._overloads: deque[Period] = deque(maxlen=PERIODS_MAX)
        self._ticked_at = self._due_at = math.inf
        self._stall_ended_at = self._arriving_until = self._counted_at = -math.inf
        self._counted = 0
        """The number of clients at `_counted_at`."""

    @property
    def spread_ms(self) -> int:
        """The time over which the clients should spread their return if they all lose this member."""
        count = self.connections()
        return 0 if count < CROWD_MIN else min(count * SPREAD_MS_PER_CLIENT, SPREAD_MS_MAX)

    def tick(self, now: float, next_at: float) -> None:
        """Called by a timer, which is due again at `next_at`."""
        self._note_lag(now)
        clients = self.connections()
        if now - self._counted_at >= ARRIVAL_S:
            self._counted_at, self._counted = now, clients
        elif clients - self._counted >= CROWD_MIN:
            self._arriving_until = now + ARRIVING_S
        behind = now < self._arriving_until or self.backlog() >= BACKLOG_MIN
        if behind and self._ticked_at < now:
            self._add(self._ticked_at, now)
        self._ticked_at, self._due_at = now, next_at

    def _note_lag(self, now: float) -> None:
        # Not only in `tick`: after a stall, other callbacks may run before the timer.
        if now - self._due_at > LAG_S:
            self._add(self._due_at, now)
            if now - self._due_at >= STALL_S:
                self._stall_ended_at = now

    def _add(self, start: float, end: float) -> None:
        overloads = self._overloads
        while overloads and overloads[-1][1] >= start:
            start = min(start, overloads.pop()[0])
        overloads.append((start, end))

    def overloads(self, now: float) -> list[Period]:
        """Returns the recent overloads, the oldest first."""
        self._note_lag(now)
        return [period for period in self._overloads if period[1] > now - WINDOW_S]

    def just_stalled(self, now: float) -> bool:
        """Returns whether the requests that this member reads now may be from clients that have left it."""
        self._note_lag(now)
        return now - self._stall_ended_at < STALL_S


class Overloads:
    """The recent time in which at least one member was overloaded."""

    def __init__(self, periods: Iterable[Period], now: float) -> None:
        self._starts: list[float] = []
        self._ends: list[float] = []
        """Of periods without overlaps, the oldest first."""
        self._totals = [0.0]
        """The length of all periods before each one, and of all."""
        covered_until = now - WINDOW_S
        for start, end in sorted(periods):
            if end > covered_until:
                self._starts.append(max(start, covered_until))
                self._ends.append(end)
                self._totals.append(self._totals[-1] + end - self._starts[-1])
                covered_until = end

    def since(self, moment: float) -> float:
        """Returns how many seconds of it came after a moment. The leader asks this for each session that is due."""
        first = bisect_right(self._ends, moment)
        if first == len(self._ends):
            return 0.0
        return self._totals[-1] - self._totals[first] - max(moment - self._starts[first], 0.0)
