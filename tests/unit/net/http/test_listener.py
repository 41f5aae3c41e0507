"""The HTTP listener, with a real client."""

import asyncio
import contextlib
import gc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp import web

from coordinator.net.http.listener import HttpListener, Stopping
from tests.support.hosting import listening
from tests.support.waiting import until


async def echo(request: web.Request) -> web.Response:
    return web.Response(body=await request.read())


async def broken(request: web.Request) -> web.Response:
    raise ZeroDivisionError("secret")


class Stage:
    """A listener, and a client of it."""

    def __init__(self, connections_max: int = 10, timeout_s: float = 10.0) -> None:
        self.listener = HttpListener(100, connections_max, timeout_s)
        self.began = asyncio.Event()
        self.cancelled = asyncio.Event()
        self.go_on = asyncio.Event()
        self.listener.route("POST", "/echo", echo)
        self.listener.route("GET", "/broken", broken)
        self.listener.route("GET", "/slow", self.slow)
        self.url = ""

    async def slow(self, request: web.Request) -> web.Response:
        self.began.set()
        try:
            await self.go_on.wait()
        except asyncio.CancelledError:
            self.cancelled.set()
            raise
        return web.Response(text="done")


@asynccontextmanager
async def stage(
    connections_max: int = 10, timeout_s: float = 10.0
) -> AsyncIterator[tuple[Stage, aiohttp.ClientSession]]:
    one = Stage(connections_max, timeout_s)
    async with listening(one.listener) as port:
        one.url = f"http://127.0.0.1:{port}"
        async with aiohttp.ClientSession(one.url) as client:
            yield one, client


@pytest.mark.parametrize("expect", [False, True])
async def test_one_handler_for_all_requests(expect: bool) -> None:
    listener = HttpListener(100, 10, 10.0)
    listener.route("*", "*", echo)
    async with (
        listening(listener) as port,
        aiohttp.ClientSession(f"http://127.0.0.1:{port}") as client,
    ):
        async with client.put("/any/%0A", data=b"hello", expect100=expect) as answer:
            assert await answer.read() == b"hello"
        async with client.post("/", data=b"x" * 200, expect100=expect) as answer:
            assert (await answer.json())["code"] == 413


@pytest.mark.parametrize(
    ("stops", "cancels", "raised"),
    [
        (True, False, Stopping),
        (False, True, asyncio.CancelledError),
        (True, True, asyncio.CancelledError),
    ],
)
async def test_a_stop_is_told_from_a_cancellation(stops, cancels, raised, monkeypatch) -> None:
    monkeypatch.setattr("coordinator.net.http.listener.STREAM_END_S", 0.0)
    listener, began = HttpListener(100, 10, 10.0), asyncio.Event()

    async def wait() -> None:
        with listener.until_stopped():
            began.set()
            await asyncio.Event().wait()

    task = asyncio.create_task(wait())
    await began.wait()
    if cancels:
        task.cancel()
    if stops:
        await listener.end_streams()
    with pytest.raises(raised):
        await task
    assert task.cancelling() == cancels


async def test_routes_and_errors_in_json() -> None:
    async with stage() as (_, client):
        async with client.post("/echo", data=b"hello") as answer:
            assert await answer.read() == b"hello"
        for method, path, status in (
            ("GET", "/echo", 405),
            ("GET", "/nowhere", 404),
            ("GET", "/broken", 500),
        ):
            async with client.request(method, path) as answer:
                assert answer.status == status
                reported = await answer.json()
                assert reported["code"] == status and "secret" not in str(reported)
        async with client.post("/echo", data=b"x" * 200) as answer:
            assert answer.status == 413


async def test_connections_beyond_the_limit_are_refused() -> None:
    async with stage(connections_max=1) as (one, client):
        first = asyncio.create_task(client.get("/slow"))
        await one.began.wait()
        async with aiohttp.ClientSession(one.url) as second, second.get("/slow") as answer:
            assert answer.status == 503
        one.go_on.set()
        assert (await (await first).text()) == "done"


async def test_handlers_of_disconnected_clients_are_cancelled() -> None:
    async with stage() as (one, client):
        asking = asyncio.create_task(client.get("/slow"))
        await one.began.wait()
        asking.cancel()
        async with asyncio.timeout(5):
            await one.cancelled.wait()


async def test_an_invalid_request_closes_only_its_connection() -> None:
    async with stage() as (one, client):
        port = int(one.url.rpartition(":")[2])
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"\x00\x01\x02 nonsense\r\n\r\n")
        async with asyncio.timeout(5):
            assert (await reader.read()).startswith(b"HTTP/1.")
        writer.close()
        async with client.post("/echo", data=b"still") as answer:
            assert await answer.read() == b"still"


async def test_a_connection_without_a_request_is_closed(reported) -> None:
    async with stage(timeout_s=0.1) as (one, client):
        host, _, port = one.url.removeprefix("http://").partition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(b"POST /echo HTTP/1.1\r\nHost: ")
        under_way = asyncio.create_task(client.get("/slow"))
        await one.began.wait()
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.wait_for(reader.read(), 5) == b""
        writer.close()
        one.go_on.set()
        async with await under_way as answer:
            assert await answer.text() == "done", "a request that arrived in time has no time limit"
    assert reported("setting") == ["client_greeting_ms"]


@pytest.mark.parametrize("begun", [False, True])
async def test_a_write_to_a_client_that_is_gone_logs_no_error(begun: bool, caplog) -> None:
    ended = asyncio.Event()

    async def stream(request: web.Request) -> web.StreamResponse:
        asyncio.current_task().add_done_callback(lambda _: ended.set())
        response = web.StreamResponse()
        if begun:
            await response.prepare(request)
        # The connection is closed, but the handler is not cancelled yet.
        request.transport.close()
        await response.prepare(request)
        await response.write(b"late")
        return response

    listener = HttpListener(100, 10, 10.0)
    listener.route("GET", "/", stream)
    async with listening(listener) as port:
        _, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        await asyncio.wait_for(ended.wait(), 5)
        writer.close()
    assert [each.message for each in caplog.records if each.levelname == "ERROR"] == []


@pytest.mark.ci
async def test_a_closed_connection_leaves_no_memory() -> None:
    def held() -> int:
        gc.collect()
        return sum(isinstance(each, web.RequestHandler) for each in gc.get_objects())

    before = held()
    async with stage() as (_, client):
        for _ in range(3):
            async with client.post("/echo", headers={"Connection": "close"}) as answer:
                assert answer.status == 200
        # Long before an idle connection would be closed.
        await until(lambda: held() <= before, 5)


async def test_requests_may_finish_within_the_grace_period() -> None:
    async with stage() as (one, client):
        asking = asyncio.create_task(client.get("/slow"))
        await one.began.wait()
        stopping = asyncio.create_task(one.listener.stop(5))
        await asyncio.sleep(0)
        one.go_on.set()
        assert (await (await asking).text()) == "done"
        async with asyncio.timeout(5):
            await stopping
        async with client.get("/slow") as refused:
            assert refused.status == 503
        await one.listener.stop(0)


async def test_a_passed_connection_is_refused_before_the_start() -> None:
    listener = HttpListener(1, 1, 10.0)
    loop = asyncio.get_running_loop()
    elsewhere = await loop.create_server(listener.accept, "127.0.0.1", 0)
    reader, writer = await asyncio.open_connection(*elsewhere.sockets[0].getsockname())
    assert (await reader.read()).startswith(b"HTTP/1.1 503")
    writer.close()
    elsewhere.close()
