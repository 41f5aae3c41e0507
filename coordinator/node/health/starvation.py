"""Detects whether this process is starved: whether the operating system gives it too little CPU time."""

from collections import deque
from collections.abc import Callable

from coordinator.thresholds import STARVED_RUNNING_SHARE, STARVED_WAITING_SHARE, STARVED_WINDOW_S

WAITS_MIN = 3
"""The minimum number of measured waits for a CPU. The measuring window is extended until it contains this many."""


class Starvation:
    """Measures how long this process waits for a CPU.

    A regular timer is late either because this process was busy, or because it had to wait for a CPU. So the wait is
    the timer's delay minus the CPU time that the process has used since the previous tick.
    """

    def __init__(self, processor_s: Callable[[], float] | None) -> None:
        """`processor_s` returns the CPU time of this process. If it is None, nothing is measured."""
        self._processor_s = processor_s
        self._ticks: deque[tuple[float, float, float]] = deque()
        """For each recent tick: its time, the process's total CPU time, and the wait since the previous tick."""

    def tick(self, now: float, delay_s: float) -> None:
        """Records by how much the event loop's regular timer was late. Must be called on each tick of that timer."""
        if self._processor_s is None:
            return
        ticks, used_s = self._ticks, self._processor_s()
        ticks.append((now, used_s, max(delay_s - (used_s - ticks[-1][1]), 0.0) if ticks else 0.0))
        while len(ticks) > WAITS_MIN + 1 and ticks[1][0] < now - STARVED_WINDOW_S:
            ticks.popleft()

    @property
    def waiting_share(self) -> float:
        """The fraction of the last few seconds in which this process waited for a CPU.

        The longest wait is left out, because a single pause is not starvation.
        """
        ticks = self._ticks
        if len(ticks) <= WAITS_MIN or (span_s := ticks[-1][0] - ticks[0][0]) < STARVED_WINDOW_S:
            return 0.0
        waits = [wait_s for _, _, wait_s in ticks][1:]
        return (sum(waits) - max(waits)) / (span_s - max(waits))

    @property
    def running_share(self) -> float:
        """The fraction of the last few seconds in which this process ran on a CPU."""
        if len(self._ticks) < 2:
            return 0.0
        (began, used_before_s, _), (now, used_s, _) = self._ticks[0], self._ticks[-1]
        return (used_s - used_before_s) / (now - began) if now > began else 0.0

    @property
    def starved(self) -> bool:
        return (
            self.waiting_share > STARVED_WAITING_SHARE
            and self.running_share < STARVED_RUNNING_SHARE
        )
