"""Measures how far the event loop lags, by the delay of the member's periodic timer. All parts use this measure."""

from __future__ import annotations

import math
from collections.abc import Callable

from coordinator.thresholds import LAG_S


class Lateness:
    """Tells its observers about the timer. All times are in seconds of the event loop's clock."""

    def __init__(self) -> None:
        self._due_at = math.inf
        self._on_lag: list[Callable[[float, float], None]] = []
        self._on_tick: list[Callable[[float, float, float], None]] = []

    def on_lag(self, observer: Callable[[float, float], None]) -> None:
        """Calls a function with the start and the end of each lag; again with a later end if that lag goes on."""
        self._on_lag.append(observer)

    def on_tick(self, observer: Callable[[float, float, float], None]) -> None:
        """Calls a function whenever the timer is set, with the time, its delay, and when it is due again."""
        self._on_tick.append(observer)

    def measure(self, now: float) -> float:
        """Returns for how long the timer is overdue, and reports a lag.

        Whoever depends on lags calls this first, because after a stall, other callbacks may run before the timer.
        """
        delay_s = max(now - self._due_at, 0.0)
        if delay_s > LAG_S:
            for observer in self._on_lag:
                observer(self._due_at, now)
        return delay_s

    def tick(self, now: float, next_at: float) -> None:
        """Called by the timer, which is due again at `next_at`."""
        delay_s = self.measure(now)
        self._due_at = next_at
        for observer in self._on_tick:
            observer(now, delay_s, next_at)
