"""Reads that wait until this member has applied a revision."""

import asyncio
import heapq

from coordinator.errors import RequestError, Status
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM
from coordinator.work.scheduler import Kind, Turn, current_scheduler


class RevisionWaiters:
    """A heap of waiting reads, with the lowest revision first."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state
        self._waiting: list[tuple[int, int, Turn[None], str]] = []
        self._count = 0
        self._abandoned = 0

    def __len__(self) -> int:
        return len(self._waiting)

    async def wait(self, revision: int, deadline: float, user: str = SYSTEM) -> None:
        """Returns once the revision is applied; raises RequestError if that takes too long."""
        future: Turn[None] = Turn()
        self._count += 1
        heapq.heappush(self._waiting, (revision, self._count, future, user))
        try:
            async with asyncio.timeout_at(deadline):
                await future
        except TimeoutError:
            raise RequestError(
                Status.DEADLINE_EXCEEDED,
                "REVISION_NOT_REACHED",
                f"this member is at revision {self._state.revision}, not yet at {revision}",
                {"revision": str(self._state.revision)},
            ) from None
        finally:
            if future.cancelled():
                self._remove_cancelled()

    def _remove_cancelled(self) -> None:
        """Counts a cancelled read; removes all cancelled ones once they are more than half of the heap."""
        self._abandoned += 1
        if self._abandoned > len(self._waiting) // 2:
            self._waiting = [w for w in self._waiting if not w[2].done()]
            heapq.heapify(self._waiting)
            self._abandoned = 0

    def wake(self) -> None:
        """Releases the reads whose revision has been applied. Must be called when the state's revision has grown."""
        waiting = self._waiting
        while waiting and (waiting[0][0] <= self._state.revision or waiting[0][2].done()):
            _, _, future, user = heapq.heappop(waiting)
            current_scheduler().release(user, Kind.READS, future, None)
