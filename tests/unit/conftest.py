"""Chooses the clock of each asynchronous unit test."""

import asyncio
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest
from pysyncobj import syncobj
from structlog.testing import CapturingLogger

from coordinator import limit_log
from coordinator.work import scheduler, steps
from coordinator_client._process import clock
from tests.support.clocks import ControlledLoop, IdleClockLoop, VirtualClockLoop, WorkClock


def pytest_asyncio_loop_factories(
    item: pytest.Item,
) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    if item.get_closest_marker("real_clock"):
        return {"real": asyncio.new_event_loop}
    if item.get_closest_marker("virtual_clock"):
        return {"virtual": VirtualClockLoop}
    return {"idle": IdleClockLoop}


def monotonic() -> float:
    """Returns the time of this thread's event loop, if it has a controlled clock, or else the real time."""
    loop = asyncio._get_running_loop()
    return loop.time() if isinstance(loop, ControlledLoop) else time.monotonic()


@pytest.fixture(autouse=True)
def one_clock() -> Iterator[None]:
    """Makes the consensus engine and the client library read the clock of the test's event loop.

    Slices of work are measured in CPU time, which does not depend on what else the machine does.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(syncobj, "monotonicTime", monotonic)
        patch.setattr(clock, "_CLOCK", None)
        patch.setattr(clock, "time", SimpleNamespace(monotonic=monotonic))
        patch.setattr(scheduler, "perf_counter", time.thread_time)
        patch.setattr(steps, "perf_counter", time.thread_time)
        yield


@pytest.fixture
def work_clock(one_clock: None) -> Iterator[WorkClock]:
    """Makes the scheduler measure work with a clock that only the test advances."""
    clock = WorkClock()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scheduler, "perf_counter", lambda: clock.now)
        patch.setattr(steps, "perf_counter", lambda: clock.now)
        yield clock


@pytest.fixture
def reported(monkeypatch) -> Callable[..., list]:
    """Returns a function that lists one field of each line that `limit_log` has written during the test."""
    lines = CapturingLogger()
    monkeypatch.setattr(limit_log, "log", lines)
    monkeypatch.setattr(limit_log, "_periods", {})
    monkeypatch.setattr(limit_log, "PERIOD_S", 3600)
    return lambda field="what": [call.kwargs.get(field) for call in lines.calls]
