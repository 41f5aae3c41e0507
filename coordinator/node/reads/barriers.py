"""Linearizable reads. A read waits until this member has applied everything that was committed when it arrived.

Consensus provides this wait as a *read barrier* (Raft's ReadIndex).
"""

import asyncio
import contextlib
import math
from collections.abc import Callable
from time import perf_counter
from typing import Any

import msgspec

from coordinator.consensus.interface import Consensus
from coordinator.errors import RequestError, Status
from coordinator.metrics.measures import Measures
from coordinator.node.interface import one_read
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM
from coordinator.work.scheduler import Kind, Turn, current_scheduler

ATTEMPT_S = 1.0
"""How long one attempt to confirm reads may take, before the leader is looked up again."""
PAUSE_S = 0.1
"""The longest pause before the next attempt."""


class _Read(msgspec.Struct):
    future: Turn[Any]
    user: str
    value: Any
    deadline: float
    count: Callable[[], int]


class Barriers:
    """Asks consensus for one barrier for all reads that arrive in one turn of the event loop."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        measures: Measures | None = None,
        refusal: Callable[[float], RequestError | None] = lambda deadline: None,
    ) -> None:
        """`refusal` returns an error if a read with this deadline should fail instead of waiting."""
        self._refusal = refusal
        self._consensus = consensus
        self._state = state
        self._measures = measures or Measures()
        self._loop = asyncio.get_running_loop()
        self._scheduler = current_scheduler()
        self._gathered: list[_Read] = []
        self._leader_known = asyncio.Event()
        self._stopping = False
        self._tasks: set[asyncio.Task[None]] = set()

    def wait[ValueT](
        self,
        value: ValueT,
        deadline: float,
        user: str = SYSTEM,
        count: Callable[[], int] = one_read,
    ) -> asyncio.Future[ValueT]:
        """Returns a future that completes with `value` once the state can be read linearizably.

        If the deadline passes first, the future fails with RequestError. See `Node.readable` for `count`.

        Reads that were confirmed together don't all complete at once: each waits until the scheduler, which divides the
        member's time fairly among users, gives its user a turn.
        """
        future: Turn[ValueT] = Turn(loop=self._loop)
        if not self._gathered:
            task = self._loop.create_task(self._confirm())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._gathered.append(_Read(future, user, value, deadline, count))
        return future

    def leader_known(self) -> None:
        """Retries the waiting reads at once, as there may be a leader now."""
        self._leader_known.set()

    def give_up(self) -> None:
        """Makes all reads fail after their current attempt, because this member is stopping."""
        self._stopping = True
        self._leader_known.set()

    async def _confirm(self) -> None:
        # Reads that arrive later need a barrier of their own: more may be committed by then.
        reads, self._gathered = self._gathered, []
        try:
            await self._ask(reads)
        except Exception as error:
            # No code awaits this task, so the error must reach the callers through their futures.
            for read in reads:
                if not read.future.done():
                    read.future.set_exception(error)

    async def _ask(self, reads: list[_Read]) -> None:
        began = perf_counter()
        while reads := self._waiting(reads):
            first, count = math.inf, 0
            for read in reads:
                first = min(first, read.deadline)
                count += read.count()
            self._leader_known.clear()
            confirmed = await self._consensus.read_barrier(
                min(first - self._loop.time(), ATTEMPT_S)
            )
            # Also wait for the cluster id, as replies contain it. The first command of the first leader sets it.
            if confirmed and self._state.cluster_id:
                self._measures.read.observe(perf_counter() - began, count)
                for read in reads:
                    self._scheduler.release(read.user, Kind.READS, read.future, read.value)
                return
            if self._stopping or self._consensus.stopped:
                self._refuse(reads, "STOPPING", "this member is stopping")
                return
            # Pause even if a leader is known: an attempt that failed at once would otherwise repeat without end.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(max(first - self._loop.time(), 0.0), PAUSE_S)):
                    await self._leader_known.wait()

    def _waiting(self, reads: list[_Read]) -> list[_Read]:
        """Returns the reads that are still waiting; ends those that are refused, or whose deadline has passed."""
        now, waiting = self._loop.time(), []
        for read in reads:
            if read.deadline <= now:
                message = "no majority confirmed the read before the deadline"
                self._refuse([read], "NO_LEADER", message)
            elif (error := self._refusal(read.deadline)) is not None:
                self._refuse([read], error.reason, error.message)
            elif not read.future.done():
                waiting.append(read)
        return waiting

    def _refuse(self, reads: list[_Read], reason: str, message: str) -> None:
        for read in reads:
            if not read.future.done():
                self._measures.reads_failed[reason] += read.count()
                read.future.set_exception(RequestError(Status.UNAVAILABLE, reason, message))
