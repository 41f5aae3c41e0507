"""A stall of the event loop is counted, and the log names its cause."""

from __future__ import annotations

import gc
import threading
import time

import pytest
from structlog.testing import capture_logs

from coordinator.metrics.measures import Measures
from coordinator.work import stalls
from coordinator.work.lateness import Lateness


@pytest.mark.ci
def test_the_log_names_what_held_the_loop(monkeypatch):
    # No other delay is logged first.
    monkeypatch.setattr(stalls, "LOG_PAUSE_S", 0)
    measures, timer = Measures(), Lateness()
    monitor = stalls.StallMonitor(measures, timer)

    def hold_the_loop():
        ends_at = time.thread_time() + 2 * stalls.STALL_S
        # More samples than a busy machine may have added before, and than the one that may follow.
        wanted = 2 * len(monitor._samples[1]) + 4
        while time.thread_time() < ends_at or len(monitor._samples[1]) < wanted:
            pass
        monitor._stopped.set()

    with capture_logs() as lines:
        monitor.start()
        timer.tick(time.monotonic(), time.monotonic())
        hold_the_loop()
        timer.tick(time.monotonic(), time.monotonic())
    assert measures.loop_stalls >= 1
    assert lines[0]["event"] == "the event loop stalled" and "hold_the_loop" in lines[0]["cause"]


def test_no_collection_can_begin_during_a_sample(monkeypatch):
    monkeypatch.setattr(stalls, "_places", lambda frame: iter([gc.isenabled()]))
    assert stalls._sample(threading.get_ident()) == [False]
    assert gc.isenabled()


def test_a_last_sample_from_after_the_work_does_not_hide_it():
    monitor = stalls.StallMonitor(Measures(), Lateness())
    monitor._samples = 0, ("work", "work", "select")
    with capture_logs() as lines:
        monitor._report(delay_s=1.0, used_s=1.0)
    assert lines[0]["cause"] == "work"
