"""The clock for all bounds on time. It nearly stops while the machine is starved."""

import asyncio
import math
import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path

TICK_S = 0.1
DELAY_S_MAX = 0.025
"""The machine is starved if a process waits longer than this for a processor within one tick."""
SYNC_S_MAX = 0.1
RECENT_S = 2
STARVED_SPEED = 0.05
"""The clock never stops completely, so that a day ends on any machine."""


def waited_s(pid: int) -> float:
    """Returns how long a process has waited for a processor since its start. Only Linux reports that."""
    try:
        return int(Path(f"/proc/{pid}/schedstat").read_text().split()[1]) / 1e9
    except OSError:
        return 0.0


class Clock:
    """Measures starvation without asking the nodes, whose own judgement of overload is under test."""

    def __init__(self) -> None:
        self.now = 0.0
        self.starved_s = 0.0
        self.delayed_at = self.starved_at = -math.inf
        """The last starved tick, and the last time at which most of the recent ticks were starved."""
        self.lag_s = 0.0
        """How late the last tick was, up to the length of a tick."""
        self._share = 0.0
        self._syncing_since = math.inf

    def advance(self, seconds: float, *, starved: bool) -> None:
        self.now += seconds * (STARVED_SPEED if starved else 1)
        if starved:
            self.starved_s += seconds
            self.delayed_at = self.now
        self._share += (starved - self._share) * min(1, seconds / RECENT_S)
        if self._share > 0.5:
            self.starved_at = self.now

    async def run(self, pids: Callable[[], Iterable[int]]) -> None:
        before: dict[int, float] = {}
        while True:
            began = time.monotonic()
            await asyncio.sleep(TICK_S)
            waits = {pid: waited_s(pid) for pid in pids()}
            ended = time.monotonic()
            delays = [total - before.get(pid, total) for pid, total in waits.items()]
            self.lag_s = min(ended - began - TICK_S, TICK_S)
            no_processor = max(self.lag_s, *delays) > DELAY_S_MAX
            slow_disk = ended - self._syncing_since > SYNC_S_MAX
            self.advance(ended - began, starved=no_processor or slow_disk)
            before = waits

    async def measure_disk(self, path: Path) -> None:
        def sync() -> None:
            with path.open("ab", buffering=0) as file:
                file.write(b".")
                os.fsync(file.fileno())

        while True:
            self._syncing_since = time.monotonic()
            await asyncio.to_thread(sync)
            self._syncing_since = math.inf
            await asyncio.sleep(3 * TICK_S)
