"""Measures when this member could not keep up with its clients, and tells them how to spread their return."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable

from coordinator.thresholds import LAG_S, OUTAGE_S, PAUSE_S
from coordinator.work.lateness import Lateness
from coordinator.work.scheduler import current_scheduler

BACKLOG_MIN = 16
"""So many connections that wait to be accepted count as a lag."""
WINDOW_S = 60.0
"""How long an overload is remembered, which is also the most by which overloads delay the end of a session."""
PERIODS_MAX = 512
"""Overloads that are remembered."""

STORM_CLIENTS_MIN = 100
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

    def __init__(self, lateness: Lateness) -> None:
        self._lateness = lateness
        lateness.on_lag(self._lagged)
        lateness.on_tick(self._tick)
        self._scheduler = current_scheduler()
        self.connections: Callable[[], int] = lambda: 0
        """Returns the number of clients; set by the server."""
        self.backlog: Callable[[], int] = lambda: 0
        """Returns how many connections wait to be accepted; set by the server."""
        self._overloads: deque[Period] = deque(maxlen=PERIODS_MAX)
        self._lags: deque[Period] = deque(maxlen=PERIODS_MAX)
        self._left_at = self._outage_ended_at = -math.inf
        self._ticked_at = math.inf
        self._stall_ended_at = self._arriving_until = self._counted_at = -math.inf
        self._counted = 0
        """The number of clients at `_counted_at`."""

    @property
    def spread_ms(self) -> int:
        """The time over which the clients should spread their return if they all lose this member."""
        count = self.connections()
        return 0 if count < STORM_CLIENTS_MIN else min(count * SPREAD_MS_PER_CLIENT, SPREAD_MS_MAX)

    def _tick(self, now: float, delay_s: float, next_at: float) -> None:
        clients = self.connections()
        if self._counted - clients >= STORM_CLIENTS_MIN:
            self._left_at = now
        if now - self._counted_at >= ARRIVAL_S:
            self._counted_at, self._counted = now, clients
        elif clients - self._counted >= STORM_CLIENTS_MIN:
            self._arriving_until = now + ARRIVING_S
        if self._ticked_at < now:
            if self.backlog() >= BACKLOG_MIN:
                self._add_lag(self._ticked_at, now)
            elif now < self._arriving_until or self._scheduler.delays_requests:
                _add(self._overloads, self._ticked_at, now)
        self._ticked_at = now

    def _lagged(self, start: float, end: float) -> None:
        self._add_lag(start, end)
        # What this member does after it has noticed an outage, before its timer runs, comes after that outage.
        late_s = end - max(start, self._outage_ended_at)
        if late_s >= PAUSE_S:
            self._stall_ended_at = self._left_at = end
        if late_s >= OUTAGE_S:
            self._outage_ended_at = end

    def kept_waiting(self, since: float, now: float) -> None:
        """Called when the leader begins with keep-alives, which may have waited for earlier ones."""
        if now - since > LAG_S:
            self._add_lag(since, now)

    def _add_lag(self, start: float, end: float) -> None:
        _add(self._lags, start, end)
        _add(self._overloads, start, end)

    def refusing(self, now: float) -> None:
        """Called after each tick while this member sends its clients to others.

        If lag is the reason, all of the last `PAUSE_S` is an overload: no keep-alive gets through then.
        """
        self._left_at = now
        if self._lags and now - self._lags[-1][1] < PAUSE_S:
            _add(self._overloads, now - PAUSE_S, now)

    def lags(self, now: float) -> list[Period]:
        """Returns the recent periods in which this member was behind with its work, the oldest first."""
        self._lateness.measure(now)
        return [period for period in self._lags if period[1] > now - WINDOW_S]

    def overloads(self, now: float) -> list[Period]:
        """Returns the same, together with the periods in which a crowd was arriving, or requests had to wait."""
        self._lateness.measure(now)
        return [period for period in self._overloads if period[1] > now - WINDOW_S]

    def left_at(self, now: float) -> float:
        """Returns when clients may last have left for other members."""
        self._lateness.measure(now)
        return self._left_at

    def outage_ended_at(self, now: float) -> float:
        """Returns when the last stall of at least `OUTAGE_S` ended."""
        self._lateness.measure(now)
        return self._outage_ended_at

    def just_stalled(self, now: float) -> bool:
        """Returns whether the requests that this member reads now may be from clients that have left it."""
        self._lateness.measure(now)
        return now - self._stall_ended_at < PAUSE_S


def _add(periods: deque[Period], start: float, end: float) -> None:
    while periods and periods[-1][1] >= start:
        start = min(start, periods.pop()[0])
    periods.append((start, end))


class Overloads:
    """The recent time that at least one of some periods covers."""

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
