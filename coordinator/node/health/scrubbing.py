"""Scrubs the state continuously: recomputes its hashes to detect corrupted memory. See `state/scrub.py`."""

import asyncio
from collections.abc import Callable

import structlog

from coordinator.errors import FatalError
from coordinator.node.health.integrity import REPAIR_STEPS
from coordinator.settings.core import Limits, Timing
from coordinator.state.machine import StateMachine
from coordinator.state.scrub import Scrub

SLICE_RECORDS = 1_000
"""The number of records that are checked in one turn of the event loop, which takes less than 2 ms."""
SPEEDUP_MAX = 8
"""The highest speed of a scrub, as a multiple of the normal speed.

While a scrub runs, `StateMachine.tidy` can't free compacted history. If too much history piles up, the scrub is
cancelled, and the next scrub runs twice as fast. Each faster scrub, whether completed or cancelled, is followed by a
pause, so that the average cost of scrubbing stays the same.
"""

log = structlog.get_logger()


class Scrubbing:
    """Runs one scrub after the other, in small steps."""

    def __init__(
        self,
        state: StateMachine,
        limits: Limits,
        timing: Timing,
        fail: Callable[[FatalError], None],
    ) -> None:
        self._state = state
        self._fail = fail
        self._limits = limits
        self._pause_s = timing.scrub_pause_ms / 1000
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._scrub: Scrub | None = None
        self._began_at = 0
        self._speedup = 1
        self._began_s = 0.0
        self._rest_s = 0.0
        self.rounds = 0
        """The number of completed scrubs."""

    def start(self) -> None:
        """Schedules the next step; does nothing if scrubs are disabled."""
        if self._pause_s:
            pause_s = max(self._pause_s / self._speedup, self._rest_s)
            self._timer = self._loop.call_later(pause_s, self._turn)

    def stop(self) -> None:
        """Stops scrubbing permanently. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()
        self._cancel()

    def state_replaced(self) -> None:
        """Cancels the current scrub, as a snapshot has replaced the state."""
        self._cancel()

    def _cancel(self) -> None:
        if self._scrub is not None:
            self._scrub.release()
            self._scrub = None

    def _turn(self) -> None:
        try:
            sound = self.look()
        except Exception as error:  # Damaged memory can break the scrub itself.
            self._fail(_failure(f"checking it failed: {error!r}"))
        else:
            if sound:
                self.start()

    def look(self) -> bool:
        """Runs one step; returns False if damage was found."""
        if self._scrub is None:
            self._rest_s = 0.0
            if self._state.unfreed_size_bytes > self._limits.history_size_bytes_max:
                # Don't start a scrub while too much history waits to be freed. Either a snapshot that is being written
                # keeps that history alive, or the history is being freed right now.
                return True
            self._scrub = self._state.scrub()
            self._began_at = self._state.compacted_revision
            self._began_s = self._loop.time()
        finding = self._scrub.step(SLICE_RECORDS)
        if finding is not None:
            self._scrub = None
            self._rest()
            self._speedup = max(self._speedup // 2, 1)
            self.rounds += 1
            if finding.damaged:
                parts = ", ".join(finding.damaged)
                self._fail(_failure(f"at revision {finding.revision}: {parts}"))
                return False
        elif self._delays_freeing():
            # History is not freed during a scrub, so a scrub must not take too long.
            self._cancel()
            self._rest()
            self._speedup = min(2 * self._speedup, SPEEDUP_MAX)
            log.debug("scrub cancelled", next_speedup=self._speedup)
        return True

    def _rest(self) -> None:
        """Sets the next pause, so that scrub and pause together last as long as the scrub would at normal speed."""
        self._rest_s = (self._speedup - 1) * (self._loop.time() - self._began_s)

    def _delays_freeing(self) -> bool:
        revisions = self._state.compacted_revision - self._began_at
        return (
            revisions > self._limits.history_revisions_max
            or self._state.unfreed_size_bytes > self._limits.history_size_bytes_max
        )


def _failure(what: str) -> FatalError:
    return FatalError(
        f"the memory of this member does not match what it applied ({what}); its hardware may be faulty. {REPAIR_STEPS}"
    )
