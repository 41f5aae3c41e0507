"""Measures how far the event loop lags, by the delay of a periodic timer. The whole node shares this measurement."""

import math
from collections.abc import Callable

from coordinator.thresholds import LAG_S


class Lateness:
    """Reports the periodic timer's ticks and lags to observers. All times are in seconds of the event loop's clock."""

    def __init__(self) -> None:
        self._due_at = math.inf
        self._on_lag: list[Callable[[float, float], None]] = []
        self._on_tick: list[Callable[[float, float, float], None]] = []

    def on_lag(self, observer: Callable[[float, float], None]) -> None:
        """Registers a callback that gets the start and end time of each lag.

        If the same lag goes on, the callback is called again with a later end.
        """
        self._on_lag.append(observer)

    def on_tick(self, observer: Callable[[float, float, float], None]) -> None:
        """Registers a callback for each tick. It gets the time, the timer's delay, and when the next tick is due."""
        self._on_tick.append(observer)

    def measure(self, now: float) -> float:
        """Returns how long the timer has been overdue. If that exceeds `LAG_S`, reports a lag to the observers.

        After a stall, other callbacks may run before the timer has reported the lag. Code that must not miss a lag
        therefore calls this method first.
        """
        delay_s = max(now - self._due_at, 0.0)
        if delay_s > LAG_S:
            for observer in self._on_lag:
                observer(self._due_at, now)
        return delay_s

    def tick(self, now: float, next_at: float) -> None:
        """Records a tick of the timer. `next_at` is when the next tick is due."""
        delay_s = self.measure(now)
        self._due_at = next_at
        for observer in self._on_tick:
            observer(now, delay_s, next_at)
