"""What bystanders and events work with, and the order in which a day runs them."""

import asyncio
import json
import traceback
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import cycle
from random import Random
from typing import Any

import aiohttp
from aiohttp import web

from tests.cluster.callers import Servers
from tests.cluster.registrants import HOST, cancel
from tests.ordinary_day.judge import Judge
from tests.ordinary_day.model import Life, Model
from tests.ordinary_day.network import network
from tests.ordinary_day.production import Process, Production

SPREAD_S = 5
"""An event begins up to this long after the start of its round, unless it has to wait for another one."""
LAGS_PER_PAUSE = 20
"""Bystanders call less often while the test's event loop lags, so that its programs can still send keep-alives."""


@dataclass(frozen=True)
class Event:
    play: Callable[[Day, Random], Awaitable[None]]
    uses: tuple[str, ...] = ()
    """Events that use the same thing, such as a service, take turns. All others overlap."""
    long_only: bool = False
    """Whether the event needs so many programs that only the long form of the day has it."""


class Day(AsyncExitStack):
    def __init__(self, production: Production, judge: Judge) -> None:
        super().__init__()
        self.production, self.judge, self.model = production, judge, Model(judge)
        self.clients = production.clients
        self.link = self.enter_context(network())
        self.grpc_servers = Servers()
        self.push_async_callback(self.grpc_servers.aclose)
        self.ports: dict[str, int] = {}
        """The port of each program, by its id."""
        self.healthy: dict[str, set[int]] = {}
        """The ports that the library's view of each service shows."""
        self.settings: dict[str, list[float]] = defaultdict(list)
        """When each application's settings were changed."""
        self.webhook_statuses: list[int] = []
        """The errors with which the webhook's receiver answers its next requests."""
        self.webhook_lookup_s = 0.0
        """How long each request of the webhook waits for the receiver's address."""
        self.webhook_detour_s = 0.0
        """How long a node tries to reach the webhook's receiver, once, before another member sends its requests."""
        self.restartable = production.nodes
        """The nodes without which the others are still a majority."""
        self._open = True
        self._work: set[asyncio.Task] = set()
        self._turns = cycle(production.nodes)
        self._locks: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def _reporting(self, work: Coroutine) -> None:
        try:
            await work
        except Exception:
            self.judge.require(False, f"{work.__qualname__} failed", traceback.format_exc(-4))

    def background(self, work: Coroutine) -> None:
        """Runs something that never ends by itself."""
        self.push_async_callback(cancel, asyncio.create_task(self._reporting(work)))

    def meanwhile(self, work: Coroutine) -> None:
        """Runs something for which the end of the day waits, such as an expectation."""
        task = asyncio.create_task(self._reporting(work))
        self._work.add(task)
        task.add_done_callback(self._work.discard)

    def every(self, pause_s: float, who: str, call: Callable[[], Awaitable], *excuses: str) -> None:
        """Repeats a call all day. `Judge.call` records and judges it."""

        async def repeat() -> None:
            while self._open:
                with self.judge.call(who, *excuses):
                    await call()
                await asyncio.sleep(pause_s + LAGS_PER_PAUSE * self.judge.clock.lag_s)
            self.judge.require(self.judge.calls[who], f"{who}: no call succeeded")

        self.meanwhile(repeat())

    async def serve(self, answer: Callable[[web.BaseRequest], Awaitable[int]]) -> int:
        """Starts an HTTP server, and returns its port. `answer` returns the status, and the body is the port."""

        async def handle(request: web.BaseRequest) -> web.Response:
            return web.Response(status=await answer(request), text=str(port))

        runner = web.ServerRunner(web.Server(handle, access_log=None), shutdown_timeout=0.1)
        await runner.setup()
        self.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, HOST, 0).start()
        port = runner.addresses[0][1]
        return port

    def next_node(self) -> Process:
        """Returns the nodes in turn, like a load balancer that leaves out those that are down."""
        return next(node for node in self._turns if not self.judge.lasts(node.down))

    async def ask(
        self,
        team: str,
        method: str,
        path: str,
        body: Any = None,
        headers: dict[str, str] | None = None,
    ) -> Any:
        """Sends an HTTP request, and returns the JSON of the reply, or None if a lookup or removal finds nothing.

        The request is repeated only if its node was stopped meanwhile.
        """
        while True:
            node, began = self.next_node(), self.judge.clock.now
            url = (
                f"https://{node.gateways['consul' if path.startswith('/v1/') else 'client']}{path}"
            )
            try:
                async with self.production.http[team].request(
                    method, url, json=body, headers=headers
                ) as reply:
                    text = await reply.text()
                if reply.status == 404 and body is None:
                    return None
                if not reply.ok:
                    raise aiohttp.ClientError(f"{url}: {reply.status} {text}")
                return json.loads(text or "null")
            except aiohttp.ClientError:
                if self.judge.last(node.down) < began:
                    raise

    async def until_listed(self, life: Life) -> None:
        """Waits until an instance is listed, or the observers have had time to report that it is not."""
        while life.port not in self.healthy[life.service]:
            if self.judge.clock.now > self.model.listed_by(life) + 1:
                return
            await asyncio.sleep(0.1)

    async def until_gone(self, life: Life) -> None:
        while life.port in self.healthy[life.service]:
            if self.judge.clock.now > self.model.gone_by(life) + 1:
                return
            await asyncio.sleep(0.1)

    async def play(self, events: Sequence[Event], seed: str) -> None:
        """Plays each event once. Each has its own generator, so timing does not change what the seed chooses."""

        async def play(event: Event) -> None:
            name = event.play.__name__
            random = Random(f"{seed} {name}")
            await asyncio.sleep(random.uniform(0, SPREAD_S))
            async with AsyncExitStack() as turns:
                for each in sorted(event.uses):
                    await turns.enter_async_context(self._locks[each])
                print(self.judge.note(f"{name} begins"))
                await self._reporting(event.play(self, random))
                print(self.judge.note(f"{name} ends"))

        await asyncio.gather(*map(play, events))

    async def finish(self) -> None:
        """Stops the repeated calls, and waits until every backlog is empty or overdue."""
        self._open = False
        while self._work:
            await asyncio.wait(self._work)
        self.judge.closed = True
