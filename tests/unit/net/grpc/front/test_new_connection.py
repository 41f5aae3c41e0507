"""The first bytes of a connection decide whether it is served, passed to the HTTP server, or closed."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import Mock

import httpx
import pytest
from aiohttp import web

from coordinator.net.encryption import Encryption
from coordinator.net.grpc.front import diversions, server
from coordinator.net.grpc.front.new_connection import ClientProtocol, NewConnection, detect_protocol
from coordinator.net.http.listener import HttpListener
from coordinator.settings.core import Limits, Timing
from coordinator_common.http2.frames import PREFACE
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import idle, until
from tests.unit.net.grpc.echoing import Echoing, put, serving
from tests.unit.net.grpc.front.raw_client import RawClient, connected, framed

ECHO = "/test.Service/Echo"


@pytest.mark.parametrize(
    ("data", "kind"),
    [
        (b"", ClientProtocol.UNKNOWN),
        (PREFACE[:1], ClientProtocol.UNKNOWN),
        (PREFACE[:-1], ClientProtocol.UNKNOWN),
        (PREFACE, ClientProtocol.HTTP2),
        (PREFACE + b"more", ClientProtocol.HTTP2),
        (b"P", ClientProtocol.UNKNOWN),
        (b"POS", ClientProtocol.UNKNOWN),
        (b"PUT /", ClientProtocol.HTTP1),
        (b"GET / HTTP/1.1\r\n", ClientProtocol.HTTP1),
        (b"PRI * HTTP/1.1\r\n\r\n", ClientProtocol.UNSUPPORTED),
        (b"get / HTTP/1.1\r\n", ClientProtocol.UNSUPPORTED),
        (b"\x16\x03\x01\x02", ClientProtocol.UNSUPPORTED),
        (b"\0" * 100, ClientProtocol.UNSUPPORTED),
    ],
)
def test_kinds(data: bytes, kind: ClientProtocol) -> None:
    assert detect_protocol(data) is kind


async def exchange(port: int, *pieces: bytes) -> bytes:
    """Sends these bytes on a new connection, and returns everything that it receives."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for piece in pieces:
        writer.write(piece)
        await idle(0.01)
    try:
        return await asyncio.wait_for(reader.read(), 10)
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


async def test_garbage_is_closed_and_counted() -> None:
    async with serving() as (front, _, port):
        for garbage in (b"\x16\x03\x01\x02", b"PRI * HTTP/1.1\r\n\r\n", b"\0"):
            assert await exchange(port, garbage) == b""
        statistics = front.statistics  # type: ignore[union-attr]  # a front server
        assert statistics.abuse.totals["foreign_preface"] == 3
        await until(lambda: statistics.connections_open == 0)


async def test_http1_is_refused_if_there_is_no_http_server() -> None:
    async with serving() as (_, _, port):
        answer = await exchange(port, b"GE", b"T / HTTP/1.1\r\nHost: x\r\n\r\n")
        head, _, body = answer.partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 404") and b"Content-Length: %d" % len(body) in head


async def hello(request: web.Request) -> web.Response:
    return web.json_response({"path": request.path, "got": len(await request.read())})


@asynccontextmanager
async def both(**options: Any) -> AsyncIterator[tuple[server.FrontServer, int]]:
    """Yields a gRPC server that passes HTTP/1 to an HTTP server, and its port."""
    listener = HttpListener(1_000_000, 2, 5.0)
    listener.route("GET", "/hello", hello)
    listener.route("POST", "/hello", hello)
    await listener.start()
    try:
        async with serving(http1=listener.accept, **options) as (front, _, port):
            assert isinstance(front, server.FrontServer)
            yield front, port
    finally:
        await listener.stop(1)


@pytest.mark.ci
async def test_http1_is_passed_to_the_http_server() -> None:
    async with both() as (front, port), connected(port) as client:
        async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}") as http:
            for _ in range(3):
                answer = await http.get("/hello")
                assert answer.json() == {"path": "/hello", "got": 0}
            answer = await http.post("/hello", content=b"x" * 500_000)
            assert answer.json() == {"path": "/hello", "got": 500_000}
            assert (await http.get("/nothing")).status_code == 404
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        assert front.statistics.connections_handed_on == 1
        said_back = await exchange(
            port, b"P", b"OST /hello HTTP/1.0\r\nContent-Le", b"ngth: 1\r\n\r\nx"
        )
        assert said_back.startswith(b"HTTP/1.0 200") and said_back.endswith(b'"got": 1}')


async def test_the_connection_limit_of_the_http_server_applies() -> None:
    async with both() as (_, port):
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        for _, writer in held:
            writer.write(b"GET /hello HTTP/1.1\r\nHost: x\r\n\r\n")
        for reader, _ in held:
            assert (await reader.read(12)) == b"HTTP/1.1 200"
        answer = await exchange(port, b"GET /hello HTTP/1.1\r\nHost: x\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 503")
        for _, writer in held:
            writer.close()


@pytest.mark.ci
@needs_openssl
async def test_http1_over_tls(tmp_path_factory: pytest.TempPathFactory) -> None:
    authority = Authority(tmp_path_factory.mktemp("certificates"))
    encryption = Encryption(*authority.issue("localhost"))
    async with both(encryption=encryption) as (front, port):
        for protocols in (("http/1.1",), ()):
            context = authority.client_context(*protocols)
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", port, ssl=context, server_hostname="localhost"
            )
            writer.write(b"GET /hello HTTP/1.0\r\n\r\n")
            assert (await reader.read()).startswith(b"HTTP/1.0 200")
            writer.close()
        assert front.statistics.connections_handed_on == 2
        async with connected(port, context=authority.client_context("h2", "http/1.1")) as client:
            assert (await client.call(ECHO, framed(put(b"x")))).status == "0"


@pytest.mark.parametrize("begun", [b"", b"P", PREFACE[:-1], PREFACE])
@pytest.mark.idle_clock
async def test_a_client_that_sends_nothing_is_disconnected(
    monkeypatch: pytest.MonkeyPatch, begun: bytes
) -> None:
    monkeypatch.setattr(server, "CHECK_INTERVAL_S", 0.02)
    timing = Timing(client_greeting_ms=100)
    async with serving(timing=timing) as (front, _, port), connected(port) as client:
        await exchange(port, begun)
        assert front.statistics.connections_silent == 1  # type: ignore[union-attr]  # a front server
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"


async def test_connections_beyond_the_limit_are_closed() -> None:
    async with serving(limits=Limits(connections_max=2)) as (front, _, port):
        statistics = front.statistics  # type: ignore[union-attr]  # a front server
        async with connected(port) as client:
            silent = await asyncio.open_connection("127.0.0.1", port)
            await until(lambda: statistics.connections_open == 2)
            assert await exchange(port) == b""
            assert statistics.connections_refused == 1
            assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
            silent[1].close()
            await until(lambda: statistics.connections_open == 1)
            async with connected(port) as other:
                assert (await other.call(ECHO, framed(put(b"x")))).status == "0"


async def test_a_connection_that_was_accepted_while_the_server_stopped_is_closed() -> None:
    async with serving() as (front, _, _):
        await front.stop(0)
        transport = Mock(asyncio.Transport)
        NewConnection(front._state).connection_made(transport)  # type: ignore[union-attr, arg-type]  # a front server
        transport.abort.assert_called_once()


async def test_a_preface_in_pieces() -> None:
    async with serving() as (_, _, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        client = RawClient(reader, writer)
        client.h2.initiate_connection()
        for byte in client.h2.data_to_send():
            writer.write(bytes((byte,)))
            await asyncio.sleep(0)
        client._reading = asyncio.create_task(client._read())
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        await client.close()


@pytest.mark.ci
@needs_openssl
async def test_a_diverted_host_is_greeted_late(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def divert(_: Echoing, stream: Any) -> None:
        stream.divert(lambda: True)

    def greet_late(connection: NewConnection, greet: Any = NewConnection._greet_late) -> None:
        late.append(connection)
        greet(connection)

    late, authority = [], Authority(tmp_path)
    monkeypatch.setattr(Echoing, "talk", divert)
    monkeypatch.setattr(NewConnection, "_greet_late", greet_late)
    monkeypatch.setattr(diversions, "GREETING_DELAY_S", 0.001)
    async with serving(encryption=Encryption(*authority.issue("localhost"))) as (_, _, port):
        async with connected(port, context=authority.client_context("h2")) as client:
            await client.call("/test.Service/Talk", framed(put(b"x")))
            assert client.goaways and not late
        async with connected(port, context=authority.client_context("h2")) as client:
            assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
            assert late and not client.goaways
