"""Target: requests to the HTTP API."""

import asyncio
import contextlib
from unittest import mock

import msgspec
from aiohttp import StreamReader, web
from aiohttp.test_utils import make_mocked_request
from multidict import CIMultiDict, CIMultiDictProxy

from coordinator.http_framework.failures import Problem
from tests.fuzz.target import LOOP, Target, pack, unpack
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed

_SEEDS = [
    (b"PUT", b"/keys/a%2Fb%FF?session=7", b"If-None-Match", b"*", b"value"),
    (b"GET", b"/key?name=%00+&revision=1", b"If-None-Match", b'W/"1", "2"', b""),
    (b"DELETE", b"/keys/a", b"If-Match", b'"1"', b""),
    (b"GET", b"/range?start=a&end=b&limit=5&keys_only=1&value_limit=1&next=L2E", b"", b"", b""),
    (b"GET", b"/children?path=/&local=true", b"", b"", b""),
    (b"GET", b"/watch?prefix=/&wait=0", b"Last-Event-ID", b"1", b""),
    (b"GET", b"/services/web?tag=a&zone=b&healthy=1&limit=1", b"If-None-Match", b'"0"', b""),
    (b"POST", b"/copy", b"", b"", b'{"from": "/a/", "to": "/b/", "move": true, "revision": 1}'),
    (
        b"POST",
        b"/import?prefix=/a",
        b"",
        b"",
        b'{"key": "/a", "value_base64": "/w=="}\n{"total": 1}',
    ),
    (
        b"POST",
        b"/import",
        b"",
        b"",
        b'key,key_base64,value,value_base64\r\n/a,,"1\n",\r\n,YQ==,,/w==',
    ),
    (b"POST", b"/import", b"", b"", b'{"folder": "/zk/a/", "details": {"znode": {"sequence": 1}}}'),
    (b"POST", b"/restore", b"", b"", b'{"key": "/a", "revision": 2, "replaces": 0}'),
    (b"POST", b"/sessions", b"Authorization", b"Basic YTpi", b'{"ttl_s": 1.5, "metadata": {}}'),
    (b"POST", b"/login", b"Origin", b"null", b'{"user": "a", "password": "b"}'),
    (
        b"POST",
        b"/txn",
        b"",
        b"",
        b'{"compare": [{"key": "a", "exists": false}], "then": [{"put": {"key": "a", "value": ""}}],'
        b' "else": [{"range": {"prefix": "a", "limit": 1}}, {"delete": {"key_base64": "YQ=="}}]}',
    ),
    (
        b"PUT",
        b"/services/web/1",
        b"",
        b"",
        b'{"address": "a", "port": 1, "ports": {"b": {"port": 2, "protocol": "udp"}}, "weight": 1,'
        b' "checks": {"c": {"kind": "http", "url": "/"}}, "state": "up", "ttl_s": 5}',
    ),
]

REPLY_S = 60.0
"""How long a request may take. Only long polls and streams, which have sent their headers, may take longer."""
LOOK_S = 0.5


async def _check(content: bytes) -> None:
    method, path, name, value, body = [*unpack(content), b"", b"", b"", b"", b""][:5]
    async with contextlib.AsyncExitStack() as stack:
        bus = await stack.enter_async_context(Bus("a"))
        hosted = await stack.enter_async_context(Hosted(bus.nodes[0], *listed("HTTP API")))
        (route,) = hosted.host.listener._app.router.routes()
        reader = StreamReader(mock.Mock(_reading_paused=False), 1 << 20)
        reader.feed_data(body)
        reader.feed_eof()
        request = make_mocked_request(
            method.decode("latin-1"),
            "/api/v1" + path.decode(errors="surrogateescape"),
            payload=reader,
            client_max_size=1 << 20,
            transport=mock.Mock(get_extra_info=lambda name, default=None: default),
        )
        if name:
            # Decode the header as aiohttp does, and set it directly, because `make_mocked_request` can't encode such a
            # value.
            fields = {name.decode("latin-1"): value.decode(errors="surrogateescape")}
            request._headers = CIMultiDictProxy(CIMultiDict(fields))
        answering = asyncio.ensure_future(route.handler(request))
        async with asyncio.timeout(REPLY_S):
            while not (await asyncio.wait({answering}, timeout=LOOK_S))[0]:
                if "wait" in request.query or request.writer.write_headers.called:
                    answering.cancel()
                    await asyncio.wait({answering})
                    return
        reply = answering.result()
        assert reply.status < 500, reply
        if reply.status >= 400:
            assert isinstance(reply, web.Response) and isinstance(reply.body, bytes)
            msgspec.json.decode(reply.body, type=Problem)


def check(content: bytes) -> None:
    """Checks that every request gets a reply, or an error that explains the mistake."""
    LOOP.run(_check(content))


TARGETS = [Target("http_api", check, lambda: [pack(seed) for seed in _SEEDS])]
