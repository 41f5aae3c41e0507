"""Schedules the passes of the engine: one in each turn of the event loop that had an event, and one at each deadline.

A pass is one round of the engine's work, such as committing, applying and replicating; see `replica.py`.
"""

import asyncio
from collections.abc import Callable

GRAIN_S = 0.002
"""The shortest delay for which a timer is set.

A timer that fires a little early is set again for the remaining time. Without this minimum, that could repeat many
times, each time with a shorter delay.
"""
EARLY_S = 0.001
"""The time by which the event loop's timers may fire early.

Each timer is set this much after its deadline. Otherwise most timers would fire early, and have to be set again.
"""


class PassScheduler:
    """Calls `run_pass` at most once in each turn of the event loop."""

    def __init__(
        self,
        run_pass: Callable[[], None],
        *,
        wait_s: Callable[[], float],
        again_s: float,
        rest_s: float,
        stalled_s: float,
        stalled: Callable[[], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """`wait_s` returns the seconds until the next deadline.

        If the deadline is still in the past after a pass, the next pass comes after `again_s`. There is a pass at least
        every `rest_s`. `stalled` is called before a pass that comes more than `stalled_s` after the previous pass.

        If a pass raises an exception, `failed` is called with it, and no further passes run.
        """
        self._run_pass = run_pass
        self._wait_s = wait_s
        self._again_s = again_s
        self._rest_s = rest_s
        self._stalled_s = stalled_s
        self._stalled = stalled
        self._failed = failed
        self._due = False
        self._running = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._last_pass = 0.0
        self._loop: asyncio.AbstractEventLoop | None = None

    def start(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._running = True
        self._last_pass = self._loop.time()
        self.request_pass()

    def stop(self) -> None:
        """Stops the scheduler, so that no further passes run."""
        self._running = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def request_pass(self) -> None:
        """Schedules a pass that runs after the callbacks that are already queued on the event loop."""
        if self._running and not self._due:
            self._due = True
            assert self._loop is not None
            self._loop.call_soon(self.run)

    def run(self) -> None:
        """Runs a pass now."""
        self._due = False
        if not self._running:
            return
        assert self._loop is not None
        now = self._loop.time()
        try:
            if now - self._last_pass > self._stalled_s:
                self._stalled()
            self._last_pass = now
            self._run_pass()
            left_s = self._left_s(now)
            self._set_timer(now + (max(left_s + EARLY_S, GRAIN_S) if left_s > 0 else self._again_s))
        except Exception as error:
            self.stop()
            self._failed(error)

    def _set_timer(self, at: float) -> None:
        """Sets the timer to fire at the time `at`.

        If the timer is already set to fire slightly earlier, it is left alone. When it fires, `_on_timer` sets it again
        for the remaining time.
        """
        if not self._running:
            return
        if self._timer is not None and 0 <= at - self._timer_at < self._rest_s / 2:
            return
        assert self._loop is not None
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = at
        self._timer = self._loop.call_at(at, self._on_timer)

    def _left_s(self, now: float) -> float:
        return min(self._wait_s(), self._last_pass + self._rest_s - now)

    def _on_timer(self) -> None:
        self._timer = None
        assert self._loop is not None
        now = self._loop.time()
        left_s = self._left_s(now)
        if left_s > 0:
            self._set_timer(now + max(left_s + EARLY_S, GRAIN_S))
        else:
            self.request_pass()
