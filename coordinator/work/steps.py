"""Splits long work on the event loop into slices, which wait for their turn in the scheduler.

    slicer = TimeSlicer(user)
    for item in items:
        handle(item)
        if slicer.due:
            await slicer.pause()

With `asyncio.sleep(0)` instead, a hundred requests would run a hundred slices before Raft gets its next message.
"""

from time import perf_counter

from coordinator.work.scheduler import SLICE_S, Kind, current_scheduler

SMALL_BYTES_MAX = 1024
"""Input up to this size is parsed at once, even if this turn of the event loop has no time left.

Session keep-alives are below this limit, so they don't wait to be parsed.
"""


class TimeSlicer:
    """Divides one piece of work into slices. The first slice begins at once if this turn of the loop has time left."""

    __slots__ = ("_ends_at", "_scheduler", "_user")

    def __init__(self, user: str) -> None:
        """`user` is the user who asked for the work. The slices wait in that user's queue in the scheduler."""
        self._user = user
        self._scheduler = current_scheduler()
        self._ends_at = perf_counter() + SLICE_S if self._scheduler.has_time() else 0.0

    @property
    def due(self) -> bool:
        """Whether the current slice is used up."""
        return perf_counter() >= self._ends_at

    async def pause(self) -> None:
        """Waits for the next slice. Also call it before an indivisible step that may take several milliseconds."""
        await self._scheduler.turn(self._user, Kind.LONG)
        self._ends_at = perf_counter() + SLICE_S

    async def step(self) -> None:
        """Pauses if the current slice is used up."""
        if self.due:
            await self.pause()


async def before_parsing(user: str, content: bytes) -> None:
    """Waits until the scheduler has time for parsing a request's body. A small body needs no wait."""
    if len(content) > SMALL_BYTES_MAX:
        await TimeSlicer(user).pause()
