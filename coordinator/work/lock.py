"""A lock for work that many requests wait for, such as encoding a reply that they share."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from coordinator.work.scheduler import Turn, current_scheduler


class TurnLock:
    """Passes from waiter to waiter, in their order, for as long as the scheduler has time.

    `asyncio.Lock` lets only one pass in each turn of the event loop, in which a flood brings many new ones.
    """

    def __init__(self) -> None:
        self._held = False
        self._waiting: OrderedDict[Turn[None], str] = OrderedDict()

    @asynccontextmanager
    async def held(self, user: str) -> AsyncIterator[None]:
        """Holds the lock in the block. `user`: for whom the work is done."""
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
