"""Connects to all ports of one node as one user, and sends requests that outlast a change of the leader."""

import asyncio
import json
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any, NamedTuple

import aiohttp
import grpc
from kazoo.client import KazooClient

from coordinator.gateways.consul.errors import LEADERSHIP_LOST, NO_LEADER
from coordinator_client import aio
from tests.cluster.lookups import Caller

WAIT_S = 60
RETRY_S = 0.05
PASSWORD = "a password"
BUSY = (429, 503, 504)


class Reply(NamedTuple):
    status: int
    body: Any
    """The decoded JSON, or else the text."""
    headers: Mapping[str, str]


class _Channel:
    """A gRPC channel that sends the same metadata with each call."""

    def __init__(self, channel: grpc.aio.Channel, metadata: Mapping[str, str]) -> None:
        self._channel, self._metadata = channel, tuple(metadata.items())

    def __getattr__(self, kind: str):
        def method(*arguments, **options):
            call = getattr(self._channel, kind)(*arguments, **options)
            return partial(call, metadata=self._metadata)

        return method


async def connect(node: Any, token: str, stack: AsyncExitStack) -> Caller:
    """Returns connections that end with `stack`. `token` is an API token, or empty without authentication."""
    enter, login = stack.enter_async_context, {"authorization": f"Bearer {token}"} if token else {}
    unlimited = {"connector": aiohttp.TCPConnector(limit=0), "timeout": aiohttp.ClientTimeout()}
    http = await enter(aiohttp.ClientSession(headers=login, **unlimited))
    channel = await enter(grpc.aio.insecure_channel(node.client))
    client = await enter(aio.connect(node.client, timeout_s=WAIT_S, token=token or None))
    return Caller(node, stack, http, _Channel(channel, login), client)


async def connect_kazoo(caller: Caller) -> KazooClient:
    """Returns a ZooKeeper client of the caller's node. If the caller has a token, it logs in as root."""
    login = [("digest", f"root:{PASSWORD}")] * ("authorization" in caller.http.headers)
    client = KazooClient(caller.node.gateways["zookeeper"], WAIT_S, auth_data=login)
    caller.stack.callback(client.close)
    caller.stack.push_async_callback(asyncio.to_thread, client.stop)
    await asyncio.to_thread(client.start, WAIT_S)
    return client


async def send(caller: Caller, method: str, path: str, body: Any = None, **headers: str) -> Reply:
    """Sends an HTTP request, and repeats it while the node is unavailable. A `body` that is no text is sent as JSON."""
    content = {"data" if isinstance(body, str) else "json": body}
    headers |= {"Accept": "application/json"}
    while True:
        with suppress(aiohttp.ClientConnectionError):
            request = caller.http.request(method, caller.url(path), headers=headers, **content)
            async with request as reply:
                found = await reply.text()
            with suppress(ValueError):
                found = json.loads(found)
            if not _is_unavailable(reply.status, found):
                return Reply(reply.status, found, reply.headers)
        await asyncio.sleep(RETRY_S)


def _is_unavailable(status: int, body: Any) -> bool:
    return status in BUSY or (status == 500 and str(body).startswith((NO_LEADER, LEADERSHIP_LOST)))


async def write(caller: Caller, method: str, path: str, body: Any = None) -> Any:
    """Sends a request that must succeed, and returns the body of its reply."""
    reply = await send(caller, method, path, body)
    assert reply.status < 300, (method, path, body, reply)
    return reply.body


async def let_expire(caller: Caller, values: Mapping[str, str]) -> None:
    """Writes keys in a session that gets no keep-alive, and waits until that session has expired."""
    ttl_s = 0.5
    while True:
        session = (await write(caller, "POST", "/api/v1/sessions", {"ttl_s": ttl_s}))["session"]
        puts = [{"put": {"key": k, "value": v, "session": session}} for k, v in values.items()]
        reply = await send(caller, "POST", "/api/v1/txn", {"then": puts})
        if reply.status != 404:
            break
        ttl_s *= 2  # The machine is so slow that the session has expired before the write.
    assert reply.status == 200, reply
    while (await send(caller, "GET", f"/api/v1/sessions/{session}")).status != 404:
        await asyncio.sleep(RETRY_S)
