"""Spring programs are informed of changes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from aiohttp import web

from coordinator.features.configuration.settings import RefreshSettings
from coordinator.settings.core import Settings
from coordinator.state.commands import Put, Write
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.waiting import idle

WAIT_S = 10


class Program:
    """A stand-in for a Spring program on this machine."""

    def __init__(self) -> None:
        self.paths: asyncio.Queue[str] = asyncio.Queue()
        self.status = 200
        self.port = 0

    async def _answer(self, request: web.Request) -> web.Response:
        assert request.method == "POST" and await request.json() == {}
        self.paths.put_nowait(request.path)
        return web.json_response([], status=self.status)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Program]:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._answer)
        runner = web.AppRunner(app)
        await runner.setup()
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        self.port = site._server.sockets[0].getsockname()[1]  # type: ignore[union-attr]  # it listens
        yield self
        await runner.cleanup()

    async def next(self) -> str:
        return await asyncio.wait_for(self.paths.get(), WAIT_S)


async def put(bus: Bus, key: str, value: str) -> None:
    deadline = asyncio.get_running_loop().time() + WAIT_S
    await bus.nodes[0].propose(Write(Put(key.encode(), value.encode())), deadline)


async def register(bus: Bus, service: str, port: int, **metadata: str) -> None:
    definition = {"address": "127.0.0.1", "port": port, "metadata": metadata}
    await put(bus, f"/services/{service}/instances/a", json.dumps(definition))


@asynccontextmanager
async def refreshing(networks: tuple[str, ...]) -> AsyncIterator[Bus]:
    """Members that tell programs in these networks."""
    config = Settings().having(RefreshSettings(refresh_networks=networks))
    async with Bus() as bus, AsyncExitStack() as stack:
        for node in bus.nodes:
            await stack.enter_async_context(Hosted(node, *listed("refresh"), config=config))
        await bus.settle()
        yield bus


async def test_programs_of_a_changed_application_are_informed() -> None:
    async with (
        Program().running() as orders,
        Program().running() as other,
        refreshing(("127.0.0.0/8",)) as bus,
    ):
        await register(bus, "orders", orders.port, refresh="/actuator/refresh")
        await register(bus, "other", other.port, refresh="/x")
        await register(bus, "third", other.port)
        await bus.settle()
        await put(bus, "/config/orders/default.yaml", "a: 1")
        assert await orders.next() == "/actuator/refresh"
        # The next leader does not repeat completed requests.
        await put(bus, "/config/application/default.yaml", "a: 1")
        assert (await orders.next(), await other.next()) == ("/actuator/refresh", "/x")
        orders.status = 503
        await put(bus, "/config/orders/default.yaml", "a: 2")
        await orders.next()
        orders.status = 200
        await orders.next()
        assert orders.paths.empty() and other.paths.empty()


async def test_programs_in_other_networks_get_no_requests() -> None:
    async with Program().running() as orders, refreshing(("127.1.0.0/16",)) as bus:
        await register(bus, "orders", orders.port, refresh="/actuator/refresh")
        await bus.settle()
        await put(bus, "/config/orders/default.yaml", "a: 1")
        await idle(0.3)
        assert orders.paths.empty()
