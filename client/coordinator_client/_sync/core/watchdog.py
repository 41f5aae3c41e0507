# Generated from coordinator_client/_async/core/watchdog.py by scripts/unasync.py; edit that file instead.
"""Checks a program's sessions against the clock, so that their loss is reported even if the keep-alives hang."""

import math
from collections.abc import Callable

from coordinator_client._process import forks, signals
from coordinator_client._transport import io_sync as io

Look = Callable[[], float]
"""A function that checks a session against the clock. It returns the seconds left; 0 for a lost or closed session.
"""


class Watchdog:
    """Checks each session at the end of its TTL.

    The watchdog shares no lock with other work and runs no code of the program, so neither can make it hang.
    """

    def __init__(self) -> None:
        self._mutex = io.Mutex()
        self._changed = io.Flag()
        self.restart_in_child()
        forks.register(self)

    def restart_in_child(self) -> None:
        """Called in the child process after a fork. Forgets all sessions, which stay with the parent."""
        self._looks: dict[Look, None] = {}
        self._worker: io.Worker | None = None
        self._wakes_at_s = math.inf

    def add(self, look: Look) -> None:
        """Begins to watch a session."""
        with self._mutex:
            self._looks[look] = None
            if self._worker is None:
                # The process may be at its limit of threads. Even without the watchdog, `Session.lost` checks the
                # clock whenever the program reads it.
                with signals.suppress(RuntimeError):
                    self._worker = io.LastingWorker(self._run, "coordinator-watchdog")
        if io.now_s() + look() < self._wakes_at_s:
            self._changed.set()

    def remove(self, look: Look) -> None:
        """Stops watching a session."""
        self._looks.pop(look, None)

    def close(self, timeout_s: float) -> None:
        """Ends the background work, after all sessions have ended."""
        if (worker := self._worker) is not None:
            self._changed.set()
            worker.join(timeout_s)

    def _run(self) -> None:
        while True:
            self._changed.clear()
            self._wakes_at_s = math.inf
            now_s, wait_s = io.now_s(), self._look_at_all()
            if wait_s < math.inf:
                self._wakes_at_s = now_s + wait_s
                self._changed.wait(wait_s)
                continue
            with self._mutex:
                if not self._looks:
                    self._worker = None
                    return

    def _look_at_all(self) -> float:
        """Checks all sessions, and returns the seconds until the first of them can expire.

        This loop is not in `_run`, where the loop variable would keep a closed session in memory during the wait.
        """
        wait_s = math.inf
        for look in list(self._looks):
            if left_s := look():
                wait_s = min(wait_s, left_s)
            else:
                self.remove(look)
        return wait_s
