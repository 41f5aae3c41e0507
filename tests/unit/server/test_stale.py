"""Tests how the gateway host handles a stale member on behalf of a gateway that does not handle staleness itself."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass

import aiohttp
import pytest
from aiohttp import web

from coordinator.plugins.interface import Caller, Host
from coordinator.settings.core import Settings
from coordinator.settings.fields import Section, address, limit
from tests.support.bus import Bus
from tests.support.hosting import Hosted, trial
from tests.support.ports import find_free_ports
from tests.support.waiting import forever, until


@dataclass(frozen=True)
class EchoSettings(Section):
    echo_address: str = address("Streams.")
    last_address: str = address("Streams and datagrams from the last state.", tls=False)
    echo_connections_max: int = limit(100, "Connections.", descriptors=True)


class Echo(asyncio.Protocol, asyncio.DatagramProtocol):
    def connection_made(self, transport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)

    def datagram_received(self, data: bytes, addr) -> None:
        self.transport.sendto(data, addr)


class Stage:
    def __init__(self, bus: Bus, web_client: aiohttp.ClientSession) -> None:
        self.bus, self.web = bus, web_client
        self.echo, self.last = find_free_ports(2)
        self.waiting = asyncio.Event()
        self.writers: list[asyncio.StreamWriter] = []
        own = EchoSettings(f"127.0.0.1:{self.echo}", f"127.0.0.1:{self.last}")
        config = Settings().having(own)
        self.hosted = Hosted(bus.nodes[1], trial(self.setup, EchoSettings), config=config)

    def setup(self, host: Host) -> None:
        async def answer(request: web.Request, caller: Caller) -> web.Response:
            if "wait" in request.query:
                with site.waiting(caller):
                    self.waiting.set()
                    await forever()
            return web.Response(text="value")

        site = host.http(asks_for_stale=lambda request: "stale" in request.query)
        site.route("GET", "/", answer, own_reads=True)
        host.tcp("echo_address", lambda _: Echo(), limit="echo_connections_max")
        host.tcp("last_address", lambda _: Echo(), limit="echo_connections_max", last_state=True)
        host.udp("last_address", Echo, refusal=lambda packet: b"no")

    async def get(self, query: str = "") -> tuple[int, bool]:
        """Returns the status, and whether the response is marked as stale."""
        async with self.web.get(f"http://127.0.0.1:{self.hosted.port}/?{query}") as response:
            assert (response.headers.get("Connection") == "close") == (response.status == 503)
            return response.status, "X-Coordinator-Stale" in response.headers

    async def connect(self, port: int) -> asyncio.StreamReader | None:
        """Returns a connection that is served, or None."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        self.writers.append(writer)
        writer.write(b"x")
        return None if await is_closed(reader) else reader

    async def datagram(self) -> bytes:
        loop, reply = asyncio.get_running_loop(), asyncio.Queue()
        protocol = asyncio.DatagramProtocol
        receiver = type(
            "Receiver",
            (protocol,),
            {"datagram_received": lambda _, data, __: reply.put_nowait(data)},
        )
        transport, _ = await loop.create_datagram_endpoint(
            receiver, remote_addr=("127.0.0.1", self.last)
        )
        transport.sendto(b"yes")
        try:
            return await reply.get()
        finally:
            transport.close()


async def is_closed(reader: asyncio.StreamReader) -> bool:
    try:
        return not await reader.read(1)
    except OSError:
        return True


@pytest.fixture
async def stage() -> AsyncIterator[Stage]:
    async with Bus() as bus, aiohttp.ClientSession() as web_client:
        stage = Stage(bus, web_client)
        async with stage.hosted:
            yield stage
        for writer in stage.writers:
            writer.transport.abort()


async def test_requests_get_the_last_state_marked_unless_the_member_is_behind(stage: Stage) -> None:
    assert await stage.get() == await stage.get("stale") == (200, False)
    stage.bus.make_stale(2)
    assert await stage.get() == await stage.get("stale") == (200, True)
    assert await stage.datagram() == b"yes"
    stage.bus.make_stale(2, behind=True)
    assert await stage.get() == (503, False)
    assert await stage.get("stale") == (200, True)
    assert await stage.datagram() == b"no"
    stage.bus.make_current(2)
    assert await stage.get() == (200, False) and await stage.datagram() == b"yes"


@pytest.mark.parametrize("query", ["wait", "wait&stale"])
async def test_a_wait_ends(stage: Stage, query: str) -> None:
    waiting = asyncio.create_task(stage.get(query))
    await stage.waiting.wait()
    stage.bus.make_stale(2)
    assert await waiting == (503, False)


async def test_a_wait_outlasts_a_short_break_unless_it_can_be_marked(stage: Stage) -> None:
    plain, marked = (asyncio.create_task(stage.get(query)) for query in ("wait", "wait&stale"))
    await until(lambda: stage.hosted.host._http["http_address"].waiting.total == 2)
    stage.bus.make_stale(2, age_s=5)
    assert await marked == (503, False)
    assert await stage.get() == (200, True) and not plain.done()
    stage.bus.make_stale(2, age_s=5, behind=True)
    assert await plain == (503, False)


async def test_only_who_asks_for_stale_data_may_begin_to_wait(stage: Stage) -> None:
    stage.bus.make_stale(2)
    assert await stage.get("wait") == (503, False)
    waiting = asyncio.create_task(stage.get("wait&stale"))
    await stage.waiting.wait()
    waiting.cancel()


async def test_connections_end_and_new_ones_are_refused(stage: Stage) -> None:
    first, last = await stage.connect(stage.echo), await stage.connect(stage.last)
    stage.bus.make_stale(2, age_s=5)
    assert not await stage.connect(stage.echo) and await stage.connect(stage.last)
    stage.writers[0].write(b"x")
    assert not await is_closed(first)
    stage.bus.make_stale(2)
    assert await is_closed(first)
    stage.writers[1].write(b"x")
    assert not await is_closed(last)
    stage.bus.make_stale(2, behind=True)
    assert await is_closed(last) and not await stage.connect(stage.last)
    stage.bus.make_current(2)
    assert await stage.connect(stage.echo) and await stage.connect(stage.last)
