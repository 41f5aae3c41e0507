"""A program that receives refreshes, and the writes that cause them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from coordinator.state.commands import DeleteRange, Put, Selector, Write
from tests.support.bus import Bus
from tests.support.waiting import soon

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


async def delete(bus: Bus, key: str) -> None:
    await bus.nodes[0].propose(Write(DeleteRange(Selector(key.encode()))), soon())
