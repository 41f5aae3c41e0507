"""Splits long work on the event loop into slices.

    pace = Pace(user)
    for item in items:
        handle(item)
        if pace.due:
            await pace.pause()

Of all paused work, one slice runs in each iteration of the loop, and users take turns. With `asyncio.sleep(0)`, a
hundred requests would run a hundred slices before Raft gets its next message.
"""

from __future__ import annotations

import asyncio
from time import perf_counter

from coordinator.work.turns import Turns

SLICE_S = 0.002
SMALL_BYTES_MAX = 1024

_paused: dict[asyncio.AbstractEventLoop, Turns] = {}
"""Has an entry for a loop while `_resume` is scheduled on it."""


class Pace:
    """The slices of one piece of work. The first one begins at once."""

    __slots__ = ("_ends_at", "_user")

    def __init__(self, user: str) -> None:
        """`user`: for whom the work is done."""
        self._user = user
        self._ends_at = perf_counter() + SLICE_S

    @property
    def due(self) -> bool:
        """Whether the current slice is used up."""
        return perf_counter() >= self._ends_at

    async def pause(self) -> None:
        """Waits for the next slice. Also call it before a single piece that may take several milliseconds."""
        loop = asyncio.get_running_loop()
        if loop not in _paused:
            _paused[loop] = Turns()
            loop.call_soon(_resume, loop)
        await _paused[loop].join(self._user)
        self._ends_at = perf_counter() + SLICE_S


async def before_parsing(user: str, content: bytes) -> None:
    """Waits for a slice, unless the body of a request is small."""
    if len(content) > SMALL_BYTES_MAX:
        await Pace(user).pause()


def _resume(loop: asyncio.AbstractEventLoop) -> None:
    if _paused[loop].wake() is None:
        del _paused[loop]
    else:
        loop.call_soon(_resume, loop)
