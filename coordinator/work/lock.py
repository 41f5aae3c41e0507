"""A lock for work that many requests wait for, such as encoding a reply that they share."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from coordinator.work.scheduler import Turn, current_scheduler


class TurnLock:
    """A FIFO lock that many waiters can hold one after another within a single turn (iteration) of the event loop.

    Only the scheduler's time budget for that turn limits their number.

    `asyncio.Lock` would fall behind: it serves only one waiter per turn, while a flood of requests adds many new
    waiters in each turn.
    """

    def __init__(self) -> None:
        self._held = False
        self._waiting: OrderedDict[Turn[None], str] = OrderedDict()

    @asynccontextmanager
    async def held(self, user: str) -> AsyncIterator[None]:
        """Holds the lock during an `async with` block. A task that had to wait resumes in `user`'s scheduler queue."""
        turn: Turn[None] | None = None
        try:
            if self._held:
                turn = Turn(loop=asyncio.get_running_loop())
                self._waiting[turn] = user
                await turn
            self._held = True
            yield
        finally:
            if turn is not None and turn in self._waiting:
                del self._waiting[turn]
            elif self._waiting:
                current_scheduler().hand_over(*self._waiting.popitem(last=False))
            else:
                self._held = False
