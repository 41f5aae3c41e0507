"""Supervises background tasks: starts them, starts them again after an error, and stops them in order."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

import structlog

from coordinator.consensus.interface import Role
from coordinator.node.interface import Node

PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 5.0
"""The bounds of the exponential backoff before a restart. It is reset once a task has run for `PAUSE_S_MAX`."""
STOP_S = 1.0
"""How long a cancelled task may take to end."""

Run = Callable[[], Awaitable[None]]
Callback = Callable[[], Awaitable[None] | None]

log = structlog.get_logger()


@dataclass
class _Task:
    name: str
    run: Run
    running: asyncio.Task[None] | None = None

    async def stop(self) -> None:
        if self.running is not None:
            self.running.cancel()
            _, late = await asyncio.wait({self.running}, timeout=STOP_S)
            if late:
                log.warning("a background task does not end and is abandoned", task=self.name)


class Supervisor:
    """The background work of one part of a node; implements `Background`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._tasks: list[_Task] = []
        self._stops: list[Callback] = []
        self._started = False
        self.failures: Counter[str] = Counter()
        """How often each task has failed."""

    def task(self, name: str, run: Run, *, leader_only: bool = False) -> None:
        if self._started:
            raise RuntimeError(f"the task {name!r} must be registered before the node starts")
        supervised: Run = partial(self._supervise, name, run)
        task = _Task(name, partial(self._while_leading, supervised) if leader_only else supervised)
        self._tasks.append(task)
        self._stops.append(task.stop)
        self.failures[name] = 0

    def on_stop(self, callback: Callback) -> None:
        self._stops.append(callback)

    def start(self) -> None:
        """Starts all tasks."""
        self._started = True
        for task in self._tasks:
            task.running = asyncio.ensure_future(task.run())
            task.running.set_name(task.name)

    async def stop(self) -> None:
        """Cancels the tasks and calls the callbacks, in reverse order of registration. Idempotent."""
        while self._stops:
            try:
                if (waiting := self._stops.pop()()) is not None:
                    await waiting
            except Exception:
                log.exception("background work failed while it stopped")

    async def _supervise(self, name: str, run: Run) -> None:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None
        pause_s = PAUSE_S_MIN
        while True:
            began = loop.time()
            try:
                await run()
            except (Exception, asyncio.CancelledError) as error:
                # Re-raise only if this task itself was cancelled. CancelledError can also come from a cancelled future
                # that the task awaited, which counts as a failure.
                if isinstance(error, asyncio.CancelledError) and task.cancelling():
                    raise
                self.failures[name] += 1
                log.exception("a background task failed unexpectedly and starts again", task=name)
            if task.cancelling():
                return
            if loop.time() - began >= PAUSE_S_MAX:
                pause_s = PAUSE_S_MIN
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    async def _while_leading(self, run: Run) -> None:
        """Runs a task once for each term in which this member leads."""
        while True:
            while (term := self._term_led()) is None:
                await self._node.leadership_change()
            running = asyncio.ensure_future(run())
            try:
                while self._term_led() == term:
                    await self._node.leadership_change()
            finally:
                running.cancel()
                await asyncio.wait({running})

    def _term_led(self) -> int | None:
        status = self._node.consensus_status
        return status.term if status.role is Role.LEADER else None
