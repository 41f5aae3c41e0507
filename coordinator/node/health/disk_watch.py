"""Probes this member's disk while there are no writes, so that a slow or hanging disk is still noticed.

Some file systems answer the probe without touching the disk, so a hung disk may show only at the next write.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable

from coordinator.metrics.measures import DiskLatency
from coordinator.thresholds import DISK_SLOW_S

PROBE_PAUSE_S = 3.0
"""How long a disk must have been idle before it is probed with a small write and sync.

After a slow sync, the disk is probed without a pause, until it has either recovered or is classified as slow.
"""


class DiskWatch:
    """Measures the disk's latency with probes while the journal is not being synced."""

    def __init__(self, latency: DiskLatency, probe: Callable[[], None] | None) -> None:
        """`probe` writes and syncs something on the disk; it is called on another thread. None disables the probes."""
        self.latency = latency
        self._probe = probe
        self._loop = asyncio.get_running_loop()
        self._sync_count = 0
        self._used_at = self._loop.time()
        self._probing = False

    @property
    def probing_s(self) -> float:
        """How long the current probe has been running; 0 if no probe is running."""
        return self._loop.time() - self._used_at if self._probing else 0.0

    def check(self, now: float) -> None:
        """Starts a probe if one is due. Must be called regularly."""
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
        # Only the duration matters here. If the disk is broken, the next real write will report the error.
        with contextlib.suppress(OSError):
            probe()
        return time.monotonic() - began

    def _probed(self, duration_s: asyncio.Future[float]) -> None:
        self._probing, self._used_at = False, self._loop.time()
        if not duration_s.cancelled():
            self.latency.probed(duration_s.result())
