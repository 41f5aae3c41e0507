"""A stall of the event loop is counted, and the log names its cause."""

from __future__ import annotations

import asyncio
import time

from structlog.testing import capture_logs

from coordinator.metrics.measures import Measures
from coordinator.work import stalls


def test_the_log_names_what_held_the_loop(monkeypatch):
    # No other delay is logged first.
    monkeypatch.setattr(stalls, "LOG_PAUSE_S", 0)
    measures = Measures()
    monitor = stalls.StallMonitor(measures)

    def hold_the_loop():
        ends_at = time.thread_time() + stalls.PERIOD_S + 2 * stalls.STALL_S
        while time.thread_time() < ends_at or "hold_the_loop" not in monitor._sample[1]:
            pass

    async def run():
        monitor.start()
        hold_the_loop()
        later = asyncio.Event()
        asyncio.get_running_loop().call_later(0.001, later.set)
        await later.wait()
        monitor.stop()

    with capture_logs() as lines:
        asyncio.run(run())
    assert measures.loop_stalls >= 1
    assert lines[0]["event"] == "the event loop stalled" and "hold_the_loop" in lines[0]["cause"]
