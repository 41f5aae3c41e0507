"""Requests on HTTP/2 that are not gRPC, and their translation to HTTP/1."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from aiohttp import web

from coordinator.net.encryption import Encryption
from coordinator.net.grpc.front.http1_bridge import ResponseReader, chunk, request_head
from coordinator.net.grpc.front.server import FrontServer
from coordinator.net.http.listener import HttpListener
from coordinator.settings.core import Limits
from coordinator_common.http2.events import Field
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import until
from tests.unit.net.grpc.echoing import put, serving
from tests.unit.net.grpc.front.raw_client import (
    Fields,
    RawClient,
    Reply,
    call_fields,
    connected,
    framed,
)

ECHO = "/test.Service/Echo"
PIECE = b"x" * 50_000


def asking(path: str, method: str = "GET", *extra: tuple[str, str], **replaced: Any) -> Fields:
    """Returns the headers of a request that is not gRPC."""
    replaced = {"te": None, "content_type": None, "method": method, **replaced}
    return call_fields(path, extra, **replaced)


class Site:
    """A simple HTTP server, which records what it receives."""

    def __init__(self) -> None:
        self.sent = 0
        self.read = 0
        self.cancelled = 0
        self.go_on = asyncio.Event()

    def register(self, listener: HttpListener) -> None:
        for method, path, answer in (
            ("GET", "/tell", self.tell),
            ("HEAD", "/tell", self.tell),
            ("POST", "/count", self.count),
            ("POST", "/talk", self.talk),
            ("POST", "/wait", self.wait),
            ("GET", "/wait", self.wait),
            ("GET", "/feed", self.feed),
            ("GET", "/break", self.break_off),
        ):
            listener.route(method, path, answer)

    async def tell(self, request: web.Request) -> web.Response:
        """Returns information about the request."""
        reported = (request.path_qs, request.host, request.secure, request.remote)
        headers = {name.lower(): value for name, value in request.headers.items()}
        return web.json_response([*reported, headers], headers={"X-Odd": "Some"})

    async def count(self, request: web.Request) -> web.Response:
        """Returns the size of the content."""
        return web.Response(text=str(len(await request.read())))

    async def talk(self, request: web.Request) -> web.StreamResponse:
        """Echoes each piece as it arrives."""
        response = web.StreamResponse()
        await response.prepare(request)
        while piece := await request.content.readany():
            await response.write(piece)
        await response.write_eof()
        return response

    async def wait(self, request: web.Request) -> web.StreamResponse:
        """Starts its response, and waits for the test before it reads and continues."""
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b"here")
        try:
            await self.go_on.wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        while piece := await request.content.readany():
            self.read += len(piece)
        await response.write_eof(b"bye")
        return response

    async def feed(self, request: web.Request) -> web.StreamResponse:
        """Sends 200 pieces, as fast as the client reads them."""
        response = web.StreamResponse()
        await response.prepare(request)
        for _ in range(200):
            await response.write(PIECE)
            self.sent += 1
        await response.write_eof()
        return response

    async def break_off(self, request: web.Request) -> web.StreamResponse:
        """Closes the connection before or during a response, which is then incomplete."""
        if request.query:
            response = web.StreamResponse(headers={"Content-Length": "10"})
            await response.prepare(request)
            await response.write(b"12345")
        assert request.transport is not None
        request.transport.close()
        return web.Response()


@asynccontextmanager
async def visiting(
    *, connections_max: int = 100, **options: Any
) -> AsyncIterator[tuple[RawClient, Site, FrontServer]]:
    """Yields a client, an HTTP server, and the gRPC server in front of it.

    `options` configure the client or the server.
    """
    listener = HttpListener(10_000_000, connections_max, 5.0)
    site = Site()
    site.register(listener)
    await listener.start()
    theirs = {
        name: options.pop(name) for name in ("reads", "settings", "context") if name in options
    }
    try:
        async with (
            serving(http1=listener.accept, **options) as (front, _, port),
            connected(port, **theirs) as client,
        ):
            assert isinstance(front, FrontServer)
            yield client, site, front
    finally:
        await listener.stop(1)


async def ask(client: RawClient, fields: Fields, *pieces: bytes) -> Reply:
    return await client.call("", *pieces, fields=fields)


async def received(client: RawClient, stream_id: int, body: bytes) -> Reply:
    """Waits until the client has received this content."""
    reply = client.replies[stream_id]
    await until(lambda: bytes(reply.body) == body)
    return reply


async def test_a_request_is_answered() -> None:
    async with visiting() as (client, _, front):
        reply = await ask(client, asking("/tell?a=%20", "GET", ("x-mine", "1"), ("cookie", "a=1")))
        path, host, secure, remote, headers = json.loads(reply.body)
        assert (path, host, secure, remote) == ("/tell?a=%20", "localhost", False, "127.0.0.1")
        assert headers["x-mine"] == "1" and headers["cookie"] == "a=1"
        assert reply.headers[":status"] == "200" and reply.headers["x-odd"] == "Some"
        assert reply.headers["content-length"] == str(len(reply.body))
        assert not {"connection", "transfer-encoding"} & reply.headers.keys()
        assert (reply.reset, reply.blocks) == (None, 1)
        reply = await ask(client, asking("/tell", "HEAD"))
        assert reply.headers["content-length"] != "0" and not reply.body
        assert (await ask(client, asking("/none"))).headers[":status"] == "404"
        reply = await ask(client, asking("/tell", "PUT"), b"x")
        assert (reply.headers[":status"], reply.headers["allow"]) == ("405", "GET,HEAD")
        # Calls work as before on the same connection.
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        assert front.statistics.calls_open == 0


@pytest.mark.ci
@needs_openssl
async def test_handlers_know_whether_the_connection_is_encrypted(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    authority = Authority(tmp_path_factory.mktemp("certificates"))
    encryption = Encryption(*authority.issue("localhost"))
    context = authority.client_context("h2", "http/1.1")
    async with visiting(encryption=encryption, context=context) as (client, _, _):
        reply = await ask(client, asking("/tell", scheme="https"))
        assert json.loads(reply.body)[2:4] == [True, "127.0.0.1"]


@pytest.mark.parametrize("extra", [(), (("content-length", "3000000"),)])
async def test_large_requests(extra: tuple[tuple[str, str], ...]) -> None:
    async with visiting() as (client, _, _):
        stream_id = client.open(asking("/count", "POST", *extra))
        left = 3_000_000
        while left:
            # Send in pieces, as flow control allows.
            await until(lambda: client.h2.local_flow_control_window(stream_id))
            size = min(left, 16_384, client.h2.local_flow_control_window(stream_id))
            left -= size
            client.send(stream_id, bytes(size), ended=not left)
        assert bytes((await client.ended(stream_id)).body) == b"3000000"


async def test_streams_are_forwarded_as_they_arrive() -> None:
    async with visiting() as (client, _, _):
        stream_id = client.open(asking("/talk", "POST"))
        client.send(stream_id, b"one")
        await received(client, stream_id, b"one")
        client.send(stream_id, b"two")
        reply = await received(client, stream_id, b"onetwo")
        assert not reply.over.is_set()
        # A request can also end with trailers.
        client.h2.send_headers(stream_id, [("x-last", "1")], end_stream=True)
        client.flush()
        assert (await client.ended(stream_id)).reset is None


async def test_expect_100_continue_is_answered() -> None:
    async with visiting() as (client, _, _):
        heads: list[str] = []
        take = client._take

        def note(event: Any) -> None:
            if type(event).__name__ == "InformationalResponseReceived":
                heads.extend(str(value) for _, value in event.headers)
            take(event)

        client._take = note  # type: ignore[method-assign]  # records events
        stream_id = client.open(asking("/count", "POST", ("expect", "100-continue")))
        await until(lambda: heads == ["100"])
        client.send(stream_id, b"abc", ended=True)
        assert bytes((await client.ended(stream_id)).body) == b"3"


@pytest.mark.ci
async def test_a_response_waits_for_a_client_that_does_not_read() -> None:
    async with visiting(reads=False) as (client, site, _):
        stream_id = client.open(asking("/feed"))
        reply = client.replies[stream_id]
        await until(lambda: len(reply.body) == 65_535)
        for _ in range(1_000):  # More turns than the whole response takes.
            await asyncio.sleep(0)
        assert site.sent < 10
        client.reads = True
        client.h2.acknowledge_received_data(65_535, stream_id)
        client.flush()
        assert len((await client.ended(stream_id)).body) == 200 * len(PIECE)
        assert site.sent == 200


@pytest.mark.ci
async def test_the_window_of_a_request_stays_closed_until_its_content_is_read() -> None:
    async with visiting() as (client, site, _):
        stream_id = client.open(asking("/wait", "POST"))
        await received(client, stream_id, b"here")
        size = 0
        while (window := client.h2.local_flow_control_window(stream_id)) and size < 2_000_000:
            size += min(window, 16_384)
            client.send(stream_id, bytes(min(window, 16_384)))
            # Once this request is answered, the server has also processed all content that was sent before it.
            await ask(client, asking("/tell"))
        assert 1_000_000 < size < 2_000_000
        site.go_on.set()
        await until(lambda: client.h2.local_flow_control_window(stream_id) > 500_000)
        client.send(stream_id, b"", ended=True)
        assert (await client.ended(stream_id)).body == b"herebye" and site.read == size


async def test_handlers_are_cancelled_when_the_client_is_gone() -> None:
    async with visiting() as (client, site, front):
        streams = [client.open(asking("/wait")) for _ in range(2)]
        for stream_id in streams:
            await received(client, stream_id, b"here")
        assert front.statistics.calls_open == 2
        client.reset(streams[0])
        await until(lambda: site.cancelled == 1)
        assert front.statistics.calls_open == 1
        await client.close()
        await until(lambda: site.cancelled == 2)
        assert front.statistics.calls_open == 0


async def test_a_complete_response_ends_an_unfinished_request() -> None:
    async with visiting() as (client, _, front):
        stream_id = client.open(asking("/none", "POST"))
        client.send(stream_id, b"x" * 10_000)
        reply = await client.ended(stream_id)
        assert reply.headers[":status"] == "404"
        await until(lambda: reply.reset == 0)
        assert front.statistics.calls_open == 0


async def test_an_incomplete_response_resets_the_stream() -> None:
    async with visiting() as (client, _, _):
        reply = await ask(client, asking("/break"))
        assert reply.headers[":status"] == "503" and reply.reset is None
        reply = await ask(client, asking("/break?later"))
        assert (reply.headers[":status"], bytes(reply.body), reply.reset) == ("200", b"12345", 2)


async def test_the_limits_of_connections_and_calls_apply_to_http_requests() -> None:
    async with visiting(connections_max=1, limits=Limits(streams_max=2)) as (client, site, _):
        first = client.open(asking("/wait"), ended=True)
        await received(client, first, b"here")
        reply = await ask(client, asking("/tell"))
        # The response comes from the HTTP server.
        assert (reply.headers[":status"], reply.status) == ("503", None)
        call = client.open(call_fields("/test.Service/Linger"))
        await client.replies[call].some.wait()
        reply = await ask(client, asking("/tell"))
        assert (reply.headers[":status"], reply.status) == ("503", "8")
        site.go_on.set()
        await client.ended(first)
        assert (await ask(client, asking("/tell"))).headers[":status"] == "200"


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        # Requests that claim to be gRPC get a gRPC response, and so does CONNECT.
        (asking("/tell", content_type="application/grpc"), "405"),
        (asking("/tell", "POST", content_type="application/grpc-web"), "415"),
        ([(":method", "CONNECT"), (":authority", "localhost:1")], "405"),
        (asking("/tell HTTP/1.1"), "400"),
        (asking("/tell", **{'x"': "1"}), "400"),
    ],
)
async def test_requests_that_are_not_forwarded(fields: Fields, status: str) -> None:
    async with visiting() as (client, _, _):
        assert (await ask(client, fields)).headers[":status"] == status


async def test_requests_during_a_shutdown() -> None:
    async with visiting() as (client, site, front):
        begun = client.open(asking("/wait"))
        await received(client, begun, b"here")
        silent, slow = (client.open(asking("/count", "POST")) for _ in range(2))
        await until(lambda: front.statistics.calls_open == 3)
        stopping = asyncio.create_task(front.stop(0.5))
        # Responses that may never end are ended; other requests are served during the grace period.
        assert (await client.ended(begun)).reset == 2 and client.goaways
        await until(lambda: site.cancelled == 1)
        client.send(slow, b"abc", ended=True)
        assert bytes((await client.ended(slow)).body) == b"3"
        assert (await ask(client, asking("/tell"))).headers[":status"] == "200"
        await stopping
        assert (await client.ended(silent)).headers[":status"] == "503"


GET = ((b":method", b"GET"), (b":scheme", b"https"), (b":path", b"/a?b=%20"))


def test_a_request_is_translated() -> None:
    fields = (
        *GET,
        (b":authority", b"node:2379"),
        (b"host", b"node:2379"),
        (b"te", b"trailers"),
        (b"cookie", b"a=1"),
        (b"accept", b"*/*"),
        (b"cookie", b"b=2"),
        (b"accept", b"text/plain"),
    )
    assert request_head(fields, -1, ended=True) == (
        b"GET /a?b=%20 HTTP/1.1\r\nhost: node:2379\r\nconnection: close\r\ncookie: a=1; b=2\r\n"
        b"accept: */*\r\naccept: text/plain\r\n\r\n"
    )


@pytest.mark.parametrize(
    ("extra", "host"),
    [((), b""), (((b"host", b"one"), (b"host", b"two")), b"one"), (((b":authority", b"a"),), b"a")],
)
def test_a_request_has_one_host_header(extra: tuple[Field, ...], host: bytes) -> None:
    head = request_head((*GET, *extra), -1, ended=True)
    assert head == b"GET /a?b=%%20 HTTP/1.1\r\nhost: %s\r\nconnection: close\r\n\r\n" % host


@pytest.mark.parametrize(
    ("length", "ended", "line"),
    [
        (-1, True, b""),
        (0, True, b"content-length: 0\r\n"),
        (7, False, b"content-length: 7\r\n"),
        (-1, False, b"transfer-encoding: chunked\r\n"),
    ],
)
def test_the_length_of_a_request_is_translated(length: int, ended: bool, line: bytes) -> None:
    fields = (*GET, *(((b"content-length", b"%d" % length),) if length >= 0 else ()))
    head = request_head(fields, length, ended=ended)
    assert head is not None and head.partition(b"connection: close\r\n")[2] == line + b"\r\n"


@pytest.mark.parametrize(
    "path", [b"", b"a", b"http://other/", b"/a HTTP/1.1", b"/\t", b"/\x7f", b"*a", b"/a\r\nb: c"]
)
def test_paths_that_http1_can_not_express_are_refused(path: bytes) -> None:
    assert request_head(((b":method", b"GET"), (b":path", path)), -1, ended=True) is None


def test_chunks() -> None:
    assert chunk(b"x" * 17) == b"11\r\n" + b"x" * 17 + b"\r\n"


OK = b"HTTP/1.1 200 OK\r\n"


@pytest.mark.parametrize(
    ("text", "fields", "content"),
    [
        (OK + b"Content-Length: 2\r\n\r\nhi", ((b"content-length", b"2"),), b"hi"),
        (OK + b"Content-Length: 0\r\n\r\n", ((b"content-length", b"0"),), b""),
        (
            OK + b"X:  a: b \r\nConnection: close\r\nTransfer-Encoding: Chunked\r\n\r\n"
            b"2\r\nhi\r\nA;x=y\r\n\r\n34567890\r\n0\r\n\r\n",
            ((b"x", b"a: b"),),
            b"hi\r\n34567890",
        ),
        (b"HTTP/1.1 204 No Content\r\nDate: now\r\n\r\n", ((b"date", b"now"),), b""),
        (b"HTTP/1.0 304\r\nContent-Length: 9\r\n\r\n", ((b"content-length", b"9"),), b""),
    ],
)
def test_responses_are_translated(text: bytes, fields: tuple[Field, ...], content: bytes) -> None:
    whole, reader = ResponseReader(b"GET"), ResponseReader(b"GET")
    for parts in (
        whole.feed(text),
        [part for at in range(len(text)) for part in reader.feed(text[at : at + 1])],
    ):
        head, *rest = parts
        assert isinstance(head, tuple) and head[0][0] == b":status" and head[1:] == fields
        assert b"".join(part for part in rest if isinstance(part, bytes)) == content
    assert whole.over and reader.over


def test_only_the_end_ends_content_without_a_length() -> None:
    reader = ResponseReader(b"GET")
    assert reader.feed(OK + b"\r\nab") == [((b":status", b"200"),), b"ab"]
    assert reader.feed(b"c") == [b"c"] and not reader.over
    reader.end()
    assert reader.over


@pytest.mark.parametrize(
    "text",
    [b"", OK, OK + b"Content-Length: 3\r\n\r\nab", OK + b"Transfer-Encoding: chunked\r\n\r\n"],
)
def test_an_incomplete_response_is_detected(text: bytes) -> None:
    reader = ResponseReader(b"GET")
    reader.feed(text)
    reader.end()
    assert not reader.over and reader.begun is (b"\r\n\r\n" in text)


def test_interim_responses_are_translated() -> None:
    reader = ResponseReader(b"POST")
    assert reader.feed(b"HTTP/1.1 100 Continue\r\n\r\n") == [((b":status", b"100"),)]
    assert not reader.begun
    assert reader.feed(OK + b"Content-Length: 1\r\n\r\nx")[1] == b"x" and reader.over


def test_a_response_to_head_has_no_content() -> None:
    reader = ResponseReader(b"HEAD")
    assert len(reader.feed(OK + b"Content-Length: 5\r\n\r\n")) == 1 and reader.over


@pytest.mark.parametrize(
    "text", [b"hello\r\n\r\n", OK + b"Transfer-Encoding: chunked\r\n\r\nsoon\r\n"]
)
def test_invalid_responses_are_refused(text: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        ResponseReader(b"GET").feed(text)
