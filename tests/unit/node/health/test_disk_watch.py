"""A slow or hanging disk is noticed with and without writes, and so is its recovery."""

import asyncio
import threading

import pytest

from coordinator.metrics import measures
from coordinator.metrics.measures import DiskLatency
from coordinator.node.health.disk_watch import PROBE_PAUSE_S, DiskWatch
from tests.support.waiting import until


def test_only_several_slow_syncs_in_a_row_count() -> None:
    syncs = DiskLatency()
    for durations_s, slow in (
        ((0.3, 0.3), False),
        ((0.3,), True),
        ((), True),
        ((0.3, 0.001), False),
    ):
        for duration_s in durations_s:
            syncs.observe(duration_s)
        assert syncs.slow == slow


async def test_an_idle_disk_is_probed_once_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    syncs, working, probes = DiskLatency(), threading.Event(), []
    watch = DiskWatch(syncs, lambda: probes.append(working.wait()))
    monkeypatch.setattr(measures, "DISK_SLOW_S", 100)
    for _ in range(3):
        syncs.observe(300)
    began = asyncio.get_running_loop().time() - 2 * PROBE_PAUSE_S
    watch.check(began)
    watch.check(began + PROBE_PAUSE_S / 2)
    assert syncs.slow and not watch.probing_s
    watch.check(began + 1.1 * PROBE_PAUSE_S)
    watch.check(began + 5 * PROBE_PAUSE_S)
    try:
        assert watch.probing_s > PROBE_PAUSE_S / 2
    finally:
        working.set()
    await until(lambda: not watch.probing_s)
    assert not syncs.slow and probes == [True]
