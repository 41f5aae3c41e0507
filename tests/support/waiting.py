"""Waiting for conditions and for time to pass, and deadlines for calls of a node."""

import asyncio
import inspect
import math
import time
from collections.abc import Callable
from typing import Any, NoReturn

from tests.support.clocks import ControlledLoop

POLL_S = 0.005


async def until(condition: Callable[[], Any], timeout_s: float = 10.0) -> None:
    """Calls a function, which may be asynchronous, again and again until it returns a true value."""
    async with asyncio.timeout(timeout_s):
        while True:
            held = condition()
            if await held if inspect.isawaitable(held) else held:
                return
            await asyncio.sleep(POLL_S)


def wait_until(
    condition: Callable[[], Any],
    timeout_s: float = 30.0,
    otherwise: Callable[[], str] = lambda: "the condition does not hold",
    poll_s: float = 0.05,
) -> None:
    """Like `until`, without an event loop; fails with `otherwise()` after the timeout."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, f"{otherwise()} (after {timeout_s} s)"
        time.sleep(poll_s)


async def idle(seconds: float) -> None:
    """Lets everything else run for this long, for example to show that nothing happens.

    Time in which the loop can't run does not count, so a busy machine does not cut this short.
    """
    loop = asyncio.get_running_loop()
    steps = 1 if isinstance(loop, ControlledLoop) else math.ceil(seconds / POLL_S)
    for _ in range(steps):
        await asyncio.sleep(seconds / steps)


async def forever() -> NoReturn:
    """Waits until the task is canceled."""
    while True:
        await asyncio.Event().wait()


def soon(seconds: float = 5.0) -> float:
    """Returns a deadline, as time of the event loop."""
    return asyncio.get_running_loop().time() + seconds
