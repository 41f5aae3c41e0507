"""Measures what happens to writes when the disk of the leader hangs or becomes slow.

The writer of `outage.py` runs while every `fsync` and `fdatasync` of the leader's process hangs, or takes 300 ms
longer, for six times the length of a loop. A seccomp filter delays these calls, in the same way for all systems; reads
and writes of files are not delayed. For the disk that hangs, the result is the gap of writes. For the slow one, it is
the time until the median write takes at most three times as long as before, in each half second for 3 s; clients wait
3 s for a response there.
"""

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.comparison.outage import ATTEMPT_S, Writer, longest_gap_s, writing
from benchmarks.comparison.report import Sample
from benchmarks.comparison.sync_delay import SyncDelay
from benchmarks.comparison.systems import SYSTEMS, System

WARM_UP_S = 3.0
USUAL_S = 2.0
"""The length of the period before the fault whose median latency counts as normal."""
SLOW_SYNC_S = 0.3
SLOW_ATTEMPT_S = 3.0
"""The timeout of one attempt on a slow disk, where no write could succeed within `outage.ATTEMPT_S`."""
RECOVERED_RATIO = 3
SLICE_S = 0.5
RECOVERED_SLICES = 6


class OnDelayedDisks:
    """A system whose syncs can be delayed."""

    def __init__(self, make: Callable[[Path], System], folder: Path) -> None:
        self.syncs = SyncDelay()
        self.system = self.syncs.start(partial(make, folder))
        self.name = self.system.name

    @property
    def processes(self) -> list[int]:
        return self.system.processes

    def stop(self) -> None:
        self.system.stop()
        self.syncs.close()


ON_DELAYED_DISKS = {name: partial(OnDelayedDisks, make) for name, make in SYSTEMS.items()}


async def _write_through(
    servers: OnDelayedDisks, delay_s: float, fault_s: float, attempt_s: float
) -> tuple[Writer, float]:
    """Delays the leader's syncs during steady writes; returns the writer, and when the fault began."""
    system, syncs = servers.system, servers.syncs
    async with writing(system, await system.find_leader(), attempt_s) as writer:
        await asyncio.sleep(WARM_UP_S + USUAL_S)
        pid = system.processes[await system.find_leader()]
        began = time.monotonic()
        syncs.set(pid, delay_s)
        try:
            await asyncio.sleep(fault_s)
        finally:
            syncs.set(pid, 0.0)
    if not syncs.delayed:
        raise RuntimeError("the leader made no sync that could be delayed")
    return writer, began


async def measure_hung_disk(servers: OnDelayedDisks, fault_s: float) -> Sample:
    """Returns the longest gap of writes while no sync of the leader returns, in seconds."""
    writer, began = await _write_through(servers, math.inf, fault_s, ATTEMPT_S)
    ended = began + fault_s
    times = [*(at for at in writer.acknowledged_s if at < ended), ended]
    gap_s = longest_gap_s(times, began)
    return Sample(min(gap_s, fault_s), at_least=gap_s >= fault_s)


async def measure_slow_disk(servers: OnDelayedDisks, fault_s: float) -> Sample:
    """Returns the time until writes are fast again, in seconds, with the latencies of the writes during the fault."""
    writer, began = await _write_through(servers, SLOW_SYNC_S, fault_s, SLOW_ATTEMPT_S)
    writes = [
        (at - began, latency_s)
        for at, latency_s in zip(writer.acknowledged_s, writer.latencies_s, strict=True)
    ]
    during = sorted(1000 * latency_s for at, latency_s in writes if 0 <= at < fault_s)
    p50_ms, p99_ms = (during[int(share * len(during))] if during else None for share in (0.5, 0.99))
    recovered_s = recovery_s(writes, fault_s)
    return Sample(recovered_s, p50_ms, p99_ms, at_least=recovered_s >= fault_s)


def recovery_s(writes: Sequence[tuple[float, float]], fault_s: float) -> float:
    """Returns how many seconds after the start of the fault writes became fast again, or `fault_s` if they didn't.

    Writes count as fast from the first of `RECOVERED_SLICES` consecutive slices with a low median latency. `writes`
    holds the time at which each write was acknowledged, counted from the start of the fault, and its latency.
    """
    usual_s = median(latency_s for at, latency_s in writes if -USUAL_S <= at < 0)
    fast = 0
    for number in range(int(fault_s / SLICE_S)):
        found = [latency_s for at, latency_s in writes if at // SLICE_S == number]
        fast = fast + 1 if found and median(found) <= RECOVERED_RATIO * usual_s else 0
        if fast == RECOVERED_SLICES:
            return (number + 1 - fast) * SLICE_S
    return fault_s
