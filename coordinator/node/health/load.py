"""Records when this member could not keep up with its clients, and advises clients how to spread their reconnects.

The member *lags* while its event loop is late, or while connections or keep-alives pile up. It is *overloaded* while it
lags, and while its scheduler delays requests. The leader extends the TTLs of sessions by these periods; see "Overload
and expiry" in `../DESIGN.md`. Only measured delays count: a member that serves many clients promptly is merely busy.

The member was *paused* if its event loop was late by at least `PAUSE_S`. (In this module's names, "stall" means a
pause, and not the shorter delay that `work/stalls.py` logs.) A pause of at least `OUTAGE_S` is an *outage*.
"""

import math
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable

from coordinator.thresholds import LAG_S, OUTAGE_S, PAUSE_S
from coordinator.work.lateness import Lateness
from coordinator.work.scheduler import current_scheduler

BACKLOG_MIN = 16
"""A threshold: the member lags while at least this many connections wait to be accepted."""
WINDOW_S = 60.0
"""How long an overload is remembered. This is also the most by which overloads can extend the TTL of a session."""
PERIODS_MAX = 512
"""The maximum number of overload periods, and of lag periods, that are remembered."""

STORM_CLIENTS_MIN = 100
"""The number of clients that makes a reconnect storm. Fewer clients may all reconnect at once, without jitter."""
COUNT_S = 1.0
"""Clients leave or arrive *at once* if their number changes by `STORM_CLIENTS_MIN` within this time."""
SPREAD_MS_PER_CLIENT = 1
SPREAD_MS_MAX = 5_000

Period = tuple[float, float]
"""The start and the end of a period, in seconds of the event loop's clock."""


class Load:
    """The load of this member. All times are in seconds of the event loop's clock."""

    def __init__(self, lateness: Lateness) -> None:
        self._lateness = lateness
        lateness.on_lag(self._lagged)
        lateness.on_tick(self._tick)
        self._scheduler = current_scheduler()
        self.connections: Callable[[], int] = lambda: 0
        """A function that returns the number of connected clients. The server sets it."""
        self.backlog: Callable[[], int] = lambda: 0
        """A function that returns how many connections wait to be accepted. The server sets it."""
        self._overloads: deque[Period] = deque(maxlen=PERIODS_MAX)
        self._lags: deque[Period] = deque(maxlen=PERIODS_MAX)
        self._left_at = self._outage_ended_at = -math.inf
        self._ticked_at = math.inf
        self._stall_ended_at = -math.inf
        self._counts: deque[tuple[float, int]] = deque()
        """The numbers of clients in the last `COUNT_S`, or since `arrived_at`, each with the time when it ended."""
        self._counted = 0
        """The number of clients at the last tick."""
        self.arrived_at = -math.inf
        """When many clients last connected at once. That is no overload, but they may be a fleet that returns."""

    @property
    def spread_ms(self) -> int:
        """The time over which the clients should spread their reconnects (the jitter) if they all lose this member."""
        count = self.connections()
        return 0 if count < STORM_CLIENTS_MIN else min(count * SPREAD_MS_PER_CLIENT, SPREAD_MS_MAX)

    def _tick(self, now: float, delay_s: float, next_at: float) -> None:
        self._count_clients(now)
        if self._ticked_at < now:
            if self.backlog() >= BACKLOG_MIN:
                self._add_lag(self._ticked_at, now)
            elif self._scheduler.delays_requests:
                _add(self._overloads, self._ticked_at, now)
        self._ticked_at = now

    def _count_clients(self, now: float) -> None:
        counts, clients = self._counts, self.connections()
        if clients == self._counted:
            return
        counts.append((now, self._counted))
        self._counted = clients
        while counts[0][0] <= now - COUNT_S:
            counts.popleft()
        if max(count for _, count in counts) - clients >= STORM_CLIENTS_MIN:
            self._left_at = now
        if clients - min(count for _, count in counts) >= STORM_CLIENTS_MIN:
            self.arrived_at = now
            counts.clear()

    def _lagged(self, start: float, end: float) -> None:
        self._add_lag(start, end)
        # One delay can be reported twice: first by a caller that measures the lateness, and again when the late timer
        # finally runs. So count only the time since the last outage ended. Otherwise the second report would move the
        # end of the outage past work that was done after the outage.
        late_s = end - max(start, self._outage_ended_at)
        if late_s >= PAUSE_S:
            self._stall_ended_at = self._left_at = end
        if late_s >= OUTAGE_S:
            self._outage_ended_at = end

    def kept_waiting(self, since: float, now: float) -> None:
        """Records a lag if keep-alives waited too long in the leader's queue, which they entered at `since`.

        The leader calls this method when it begins to process these keep-alives.
        """
        if now - since > LAG_S:
            self._add_lag(since, now)

    def _add_lag(self, start: float, end: float) -> None:
        _add(self._lags, start, end)
        _add(self._overloads, start, end)

    def refusing(self, now: float) -> None:
        """Records that this member is refusing clients, so that they go to other members.

        Must be called in each periodic check while the member refuses clients.

        If the member has lagged within the last `PAUSE_S`, the lag is taken to be the reason. The last `PAUSE_S` then
        count as overload, because no keep-alive gets through while the member refuses clients.
        """
        self._left_at = now
        if self._lags and now - self._lags[-1][1] < PAUSE_S:
            _add(self._overloads, now - PAUSE_S, now)

    def lags(self, now: float) -> list[Period]:
        """Returns the recent periods in which this member lagged, the oldest first."""
        self._lateness.measure(now)
        return [period for period in self._lags if period[1] > now - WINDOW_S]

    def overloads(self, now: float) -> list[Period]:
        """Returns the recent periods of overload, the oldest first.

        They include the lags, and the times in which requests had to wait.
        """
        self._lateness.measure(now)
        return [period for period in self._overloads if period[1] > now - WINDOW_S]

    def left_at(self, now: float) -> float:
        """Returns the last time at which clients may have left this member for other members.

        Clients may leave after a pause, and while this member refuses them. They are also assumed to leave when many of
        them disconnect at once.
        """
        self._lateness.measure(now)
        return self._left_at

    def outage_ended_at(self, now: float) -> float:
        """Returns when this member's last outage (a pause of at least `OUTAGE_S`) ended."""
        self._lateness.measure(now)
        return self._outage_ended_at

    def just_stalled(self, now: float) -> bool:
        """Returns whether a pause of this member has just ended.

        Requests that the member reads now may then come from clients that have since moved to other members.
        """
        self._lateness.measure(now)
        return now - self._stall_ended_at < PAUSE_S


def _add(periods: deque[Period], start: float, end: float) -> None:
    while periods and periods[-1][1] >= start:
        start = min(start, periods.pop()[0])
    periods.append((start, end))


class Overloads:
    """The union of the given periods, limited to the last `WINDOW_S`. Overlapping time counts only once."""

    def __init__(self, periods: Iterable[Period], now: float) -> None:
        self._starts: list[float] = []
        self._ends: list[float] = []
        """The starts and the ends of the periods after their overlaps were removed, the oldest first."""
        self._totals = [0.0]
        """Prefix sums: item i is the total length of the first i periods."""
        covered_until = now - WINDOW_S
        for start, end in sorted(periods):
            if end > covered_until:
                self._starts.append(max(start, covered_until))
                self._ends.append(end)
                self._totals.append(self._totals[-1] + end - self._starts[-1])
                covered_until = end

    def since(self, moment: float) -> float:
        """Returns how many seconds of the periods lie after `moment`.

        The leader calls this for each session whose deadline has passed, so it must be fast.
        """
        first = bisect_right(self._ends, moment)
        if first == len(self._ends):
            return 0.0
        return self._totals[-1] - self._totals[first] - max(moment - self._starts[first], 0.0)
