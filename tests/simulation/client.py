"""Requests from clients to nodes: they take time, can be lost, and end with the process or with their timeout."""

import asyncio
import random
from collections.abc import Callable, Coroutine
from typing import Any

from coordinator.errors import RequestError
from tests.simulation.hosts import Host, Hosts
from tests.simulation.loop import Life
from tests.simulation.oracle import ObservedNode

type Answer[T] = tuple[T, int]
"""(answer, number of the process that sent it)."""


class Unreached(Exception):
    """The request never reached a process."""


class Unanswered(Exception):
    """There was no answer; the request may have been processed."""


async def wait_for_answer[T](life: Life, task: asyncio.Task[T], timeout_s: float) -> None:
    """Returns when a task of a process is done, when the process has ended, or after the timeout."""
    # Its later result does not matter.
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    waiting: set[asyncio.Future[Any]] = {task, life.ended}
    await asyncio.wait(waiting, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)


class Caller:
    """One client's choice of a node; it stays with a node that works."""

    def __init__(self, hosts: Hosts, chance: random.Random, restless: float) -> None:
        """`restless`: the probability of changing the node without a reason."""
        self.hosts = hosts
        self.chance = chance
        self.now = hosts.loop.time
        self._restless = restless
        self._chosen = 0

    def choose(self) -> Host | None:
        """Returns the host for the next request: usually the previous one."""
        running = self.hosts.running()
        if not running:
            return None
        known = self.hosts.all.get(self._chosen)
        if known is None or not known.up or self.chance.random() < self._restless:
            known = self.chance.choice(running)
            self._chosen = known.peer.id
        return known

    def turn_away(self) -> None:
        """Chooses another node for the next request."""
        self._chosen = 0

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(self.chance.uniform(0.2, 1.8) * seconds)

    async def call[T](
        self, start: Callable[[ObservedNode], Coroutine[Any, Any, T]], timeout_s: float
    ) -> Answer[T]:
        """Sends a request to a node. Raises Unreached, Unanswered or RequestError."""
        await asyncio.sleep(self.chance.uniform(1e-4, 3e-3))
        host = self.choose()
        if host is None or host.life is None or host.node is None:
            await asyncio.sleep(0.02)
            raise Unreached
        life = host.life
        task = life.spawn(start(host.node))
        await wait_for_answer(life, task, timeout_s)
        # An answer sent just before the process ended might have arrived; this one did not.
        if not task.done() or life.over:
            self.turn_away()
            if self.chance.random() < 0.5:
                # The server notices that the client has cancelled the request.
                self.hosts.loop.after(0.0, life, task.cancel)
            raise Unanswered
        if self.chance.random() < 0.02:
            raise Unanswered
        await asyncio.sleep(self.chance.uniform(1e-4, 3e-3))
        try:
            return task.result(), life.number
        except RequestError:
            self.turn_away()
            raise
