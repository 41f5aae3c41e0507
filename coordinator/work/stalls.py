"""Counts the stalls of the event loop, and logs what the loop was doing during each.

While the timer of `lateness.py` is overdue, a thread asks the loop's thread to sample its own stack. Another thread
could not read that stack during a call into C, and the frames would change while it reads them.

A node without sessions and writes can miss a stall of less than 0.6 s. If the process did not run, the field `place` in
the log only says where the node happened to be.
"""

import _thread
import signal
import threading
import time
from collections.abc import Iterator
from itertools import islice
from types import FrameType

import structlog

from coordinator.metrics.measures import Measures
from coordinator.thresholds import STALL_S
from coordinator.work.lateness import Lateness

SAMPLE_PAUSE_S = 0.05
LOG_PAUSE_S = 10.0
"""For this long after a stall was logged, another stall is only logged if it lasts more than twice as long."""
FRAMES_MAX = 6
SAMPLES_MAX = 100
"""The maximum number of samples requested during one stall.

Each request adds a byte to the loop's wakeup socket, which must keep room for real signals.
"""
SAMPLE_SIGNAL = signal.SIGURG
"""The handler of this signal takes a sample. The signal is only simulated, so it interrupts no system call."""
NOT_RUNNING = "the process did not run: look for a lack of processors or memory, a slow disk, or a paused machine"

log = structlog.get_logger()


class StallMonitor:
    """Watches the event loop on which it is started."""

    def __init__(self, measures: Measures, lateness: Lateness) -> None:
        self._measures = measures
        self._lateness = lateness
        self._stopped = threading.Event()
        self._ticks = 0
        self._due_at = 0.0
        """When the timer is due, by `time.monotonic`, which the sampling thread uses."""
        self._used_s = 0.0
        """The CPU time of the loop at the last tick."""
        self._sampled_at = 0.0
        self._seconds_by_place: dict[str, float] = {}
        """Maps each sampled call stack to the seconds that the loop has spent there since the last tick."""
        self._logged_at = self._logged_s = 0.0

    def start(self) -> None:
        """Begins to watch. Python runs signal handlers in the main thread, so only a loop in that thread is sampled."""
        self._due_at, self._used_s = time.monotonic(), time.thread_time()
        self._lateness.on_tick(self._tick)
        if threading.current_thread() is threading.main_thread():
            signal.signal(SAMPLE_SIGNAL, self._sample)
            threading.Thread(target=self._request_samples, name="stalls", daemon=True).start()

    def stop(self) -> None:
        """Ends the thread. Idempotent."""
        self._stopped.set()

    def _tick(self, now: float, delay_s: float, next_at: float) -> None:
        used_before_s, self._used_s = self._used_s, time.thread_time()
        # Swap the dictionary first, because `_sample` can interrupt this method and would change it while it is read.
        seconds_by_place, self._seconds_by_place = self._seconds_by_place, {}
        if delay_s > STALL_S:
            self._measures.loop_stalls += 1
            if now > self._logged_at + LOG_PAUSE_S or delay_s > 2 * self._logged_s:
                self._logged_at, self._logged_s = now, delay_s
                self._report(delay_s, self._used_s - used_before_s, seconds_by_place)
        self._ticks += 1
        self._due_at = time.monotonic() + next_at - now

    def _report(self, delay_s: float, used_s: float, seconds_by_place: dict[str, float]) -> None:
        place = max(seconds_by_place, key=seconds_by_place.__getitem__, default="unknown")
        figures = {"delay_ms": round(1000 * delay_s), "processor_ms": round(1000 * used_s)}
        if used_s > min(delay_s / 2, STALL_S):
            log.warning("the event loop stalled", cause=place, **figures)
        else:
            log.info("the event loop stalled", cause=NOT_RUNNING, place=place, **figures)

    def _request_samples(self) -> None:
        ticks, requests = self._ticks, 0
        while not self._stopped.wait(max(self._due_at - time.monotonic(), 0.0) + SAMPLE_PAUSE_S):
            if ticks != self._ticks:
                ticks, requests = self._ticks, 0
            if requests < SAMPLES_MAX and time.monotonic() > self._due_at + SAMPLE_PAUSE_S / 2:
                requests += 1
                _thread.interrupt_main(SAMPLE_SIGNAL)

    def _sample(self, _signal: int, frame: FrameType | None) -> None:
        """Attributes all the time since the last sample to the current stack.

        Counting the samples instead would give a wrong picture, because a long call into C is sampled only once, when
        it returns.
        """
        now = time.monotonic()
        seconds = now - max(self._sampled_at, self._due_at)
        self._sampled_at = now
        if seconds > 0:
            place = " < ".join(islice(_places(frame), FRAMES_MAX))
            self._seconds_by_place[place] = self._seconds_by_place.get(place, 0.0) + seconds


def _places(frame: FrameType | None) -> Iterator[str]:
    """Yields the innermost function of a stack, and then the innermost one in each of our modules."""
    known = set[str]()
    while frame is not None:
        module = str(frame.f_globals.get("__name__", ""))
        if not known or (module.startswith("coordinator") and module not in known):
            known.add(module)
            yield f"{module}.{frame.f_code.co_qualname}"
        frame = frame.f_back
