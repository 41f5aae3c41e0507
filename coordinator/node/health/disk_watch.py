"""Probes the disk of this member while no write would show that it is slow or hangs."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable

from coordinator.metrics.measures import DiskLatency
from coordinator.thresholds import DISK_SLOW_S

PROBE_PAUSE_S = 3.0
"""A disk is probed when it was not used for so long, and without a pause while it may be becoming slow."""


class DiskWatch:
    """Adds probes to the disk's latency while the journal has no syncs."""

    def __init__(self, latency: DiskLatency, probe: Callable[[], None] | None) -> None:
        """`probe` syncs something on the disk, on another thread; None: there are no probes."""
        self.latency = latency
        self._probe = probe
        self._loop = asyncio.get_running_loop()
        self._sync_count = 0
        self._used_at = self._loop.time()
        self._probing = False

    @property
    def probing_s(self) -> float:
        """For how long the running probe has lasted; 0: there is none."""
        return self._loop.time() - self._used_at if self._probing else 0.0

    def check(self, now: float) -> None:
        """Must be called regularly."""
        count = self.latency.count
        new, self._sync_count = count - self._sync_count, count
        if self._probing:
            return
        suspect = self.latency.last_s > DISK_SLOW_S and not self.latency.slow
        if new:
            self._used_at = now
        elif self._probe is not None and (suspect or now - self._used_at >= PROBE_PAUSE_S):
            self._probing, self._used_at = True, now
            self._loop.run_in_executor(None, self._time, self._probe).add_done_callback(
                self._probed
            )

    def _time(self, probe: Callable[[], None]) -> float:
        began = time.monotonic()
        with contextlib.suppress(OSError):  # The next write finds out what that means.
            probe()
        return time.monotonic() - began

    def _probed(self, duration_s: asyncio.Future[float]) -> None:
        self._probing, self._used_at = False, self._loop.time()
        if not duration_s.cancelled():
            self.latency.probed(duration_s.result())
