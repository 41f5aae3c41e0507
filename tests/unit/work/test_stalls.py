"""A stall of the event loop is counted, and the log names its cause."""

import signal
import threading
import time

import pytest
from structlog.testing import capture_logs

from coordinator.metrics.measures import Measures
from coordinator.work import stalls
from coordinator.work.lateness import Lateness


@pytest.fixture
def timer():
    return Lateness()


@pytest.fixture
def monitor(timer, monkeypatch):
    # Turn off the log's rate limit, so that an earlier delay can't suppress the expected line.
    monkeypatch.setattr(stalls, "LOG_PAUSE_S", 0)
    monitor, handler = (
        stalls.StallMonitor(Measures(), timer),
        signal.getsignal(stalls.SAMPLE_SIGNAL),
    )
    others = set(threading.enumerate())
    monitor.start()
    (thread,) = (each for each in set(threading.enumerate()) - others if each.name == "stalls")
    yield monitor
    monitor.stop()
    thread.join()
    signal.signal(stalls.SAMPLE_SIGNAL, handler)


def stall(timer, work):
    """Holds the loop with `work`, and returns the line of the log."""
    with capture_logs() as lines:
        timer.tick(time.monotonic(), time.monotonic())
        work()
        timer.tick(time.monotonic(), time.monotonic())
    assert lines[0]["event"] == "the event loop stalled"
    return lines[0]


def compute():
    ends_at = time.thread_time() + 4 * stalls.STALL_S
    while time.thread_time() < ends_at:
        pass


def block():
    """Waits in a single call into C, as a read from a slow disk does."""
    with (lock := threading.Lock()):
        lock.acquire(timeout=6 * stalls.STALL_S)


@pytest.mark.ci
def test_the_log_names_what_held_the_loop(monitor, timer):
    assert "compute" in stall(timer, compute)["cause"]
    assert "block" in stall(timer, block)["place"]
    assert monitor._measures.loop_stalls == 2


@pytest.mark.ci
def test_only_the_loop_reads_its_frames_and_not_too_often(monitor, timer, monkeypatch):
    readers = []
    monkeypatch.setattr(stalls, "SAMPLES_MAX", 2)
    monkeypatch.setattr(stalls, "_places", lambda _: readers.append(threading.get_ident()) or ())
    stall(timer, compute)
    # The requests before and after the stall have their own limits.
    assert set(readers) == {threading.get_ident()} and len(readers) <= 6


def test_a_last_sample_from_after_the_work_does_not_hide_it(timer):
    with capture_logs() as lines:
        stalls.StallMonitor(Measures(), timer)._report(1.0, 1.0, {"work": 0.9, "select": 0.1})
    assert lines[0]["cause"] == "work"
