"""Counts the stalls of the event loop, and logs what the loop was doing during each.

While the timer of `lateness.py` is overdue, a thread samples the loop's stack.
"""

from __future__ import annotations

import gc
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from types import FrameType

import structlog

from coordinator.metrics.measures import Measures
from coordinator.thresholds import STALL_S
from coordinator.work.lateness import Lateness

SAMPLE_PAUSE_S = 0.05
LOG_PAUSE_S = 10.0
"""After a line in the log, only a stall of twice the length gets another one for this time."""
FRAMES_MAX = 6
SAMPLES_MAX = 1_000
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
        """When the timer is due, by the clock of the thread."""
        self._used_s = 0.0
        """The CPU time of the loop at the last tick."""
        self._samples: tuple[int, tuple[str, ...]] = (-1, ())
        """The tick before a stall, and where the loop was seen during it."""
        self._logged_at = self._logged_s = 0.0

    def start(self) -> None:
        """Begins to watch."""
        self._due_at, self._used_s = time.monotonic(), time.thread_time()
        self._lateness.on_tick(self._tick)
        watched = threading.get_ident()
        threading.Thread(target=self._watch, args=(watched,), name="stalls", daemon=True).start()

    def stop(self) -> None:
        """Ends the thread. Idempotent."""
        self._stopped.set()

    def _tick(self, now: float, delay_s: float, next_at: float) -> None:
        used_before_s, self._used_s = self._used_s, time.thread_time()
        if delay_s > STALL_S:
            self._measures.loop_stalls += 1
            if now > self._logged_at + LOG_PAUSE_S or delay_s > 2 * self._logged_s:
                self._logged_at, self._logged_s = now, delay_s
                self._report(delay_s, self._used_s - used_before_s)
        self._ticks += 1
        self._due_at = time.monotonic() + next_at - now

    def _report(self, delay_s: float, used_s: float) -> None:
        tick, places = self._samples
        # Not the last one: the thread often gets its turn just when the loop has finished the work.
        place = Counter(places).most_common(1)[0][0] if tick == self._ticks else "unknown"
        figures = {"delay_ms": round(1000 * delay_s), "processor_ms": round(1000 * used_s)}
        if used_s > min(delay_s / 2, STALL_S):
            log.warning("the event loop stalled", cause=place, **figures)
        else:
            log.info("the event loop stalled", cause=NOT_RUNNING, place=place, **figures)

    def _watch(self, watched: int) -> None:
        while not self._stopped.wait(max(self._due_at - time.monotonic(), 0.0) + SAMPLE_PAUSE_S):
            ticks = self._ticks
            if time.monotonic() > self._due_at + SAMPLE_PAUSE_S / 2:
                places = _sample(watched)
                tick, earlier = self._samples
                earlier = earlier[1 - SAMPLES_MAX :] if tick == ticks else ()
                self._samples = ticks, (*earlier, " < ".join(places[:FRAMES_MAX]))


def _sample(thread: int) -> list[str]:
    """Returns the places in the stack of another thread.

    On Python 3.11, creating a frame object can start a garbage collection. Its finalizers let the other thread go on
    and free that frame, which crashes the process. So the collector is off meanwhile.
    """
    collecting = gc.isenabled()
    gc.disable()
    try:
        return list(_places(sys._current_frames().get(thread)))
    finally:
        if collecting:
            gc.enable()


def _places(frame: FrameType | None) -> Iterator[str]:
    """Yields the innermost function of a stack, and then the innermost one in each of our modules."""
    known = set[str]()
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if not known or (module.startswith("coordinator") and module not in known):
            known.add(module)
            yield f"{module}.{frame.f_code.co_qualname}"
        frame = frame.f_back
