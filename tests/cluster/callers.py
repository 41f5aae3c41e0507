"""Servers that answer with their names, and callers that find them through a cluster and report those names."""

import asyncio
import json
import os
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import aiohttp
import grpc
from aiohttp import web
from google.protobuf.wrappers_pb2 import StringValue

from coordinator_client import aio
from coordinator_client.pb.registry_pb2 import FollowRequest
from coordinator_client.pb.registry_pb2_grpc import RegistryStub
from tests.clients.xds.programs import bootstrap, command_of
from tests.cluster import lookups
from tests.cluster.registrants import (
    HOST,
    OWN_CONNECTION,
    SERVICE,
    SETTLE_S,
    cancel,
    events,
    in_turn,
)

NOBODY = "nobody"
"""The outcome of a call that has failed, or had no endpoint."""
CALL_TIMEOUT_S = 5

Calls = Callable[[int], Awaitable[set[str]]]
"""A function that makes calls, and returns the names of the servers that answered.

A balancer makes the given number of calls. Other callers call each endpoint once.
"""


async def call(channel: grpc.aio.Channel) -> str:
    try:
        reply = await channel.unary_unary("/test.Instance/Name")(b"", timeout=CALL_TIMEOUT_S)
    except grpc.RpcError:
        return NOBODY
    return StringValue.FromString(reply).value


class Servers(AsyncExitStack):
    """The gRPC servers at the addresses of the instances.

    A server keeps running after its instance's run has ended, so a test notices if a balancer still uses the address.
    """

    def __init__(self) -> None:
        super().__init__()
        self._channels: dict[int, grpc.aio.Channel] = {}

    async def add(self, name: str, host: str = HOST) -> int:
        """Starts a server, and returns its port, which differs from the ports of all other servers."""

        async def answer(request: bytes, context: Any) -> bytes:
            return StringValue(value=name).SerializeToString()

        methods = {"Name": grpc.unary_unary_rpc_method_handler(answer)}
        handler = grpc.method_handlers_generic_handler("test.Instance", methods)
        server = grpc.aio.server(handlers=[handler], options=[("grpc.so_reuseport", 0)])
        while (port := server.add_insecure_port(f"{host}:0")) in self._channels:
            pass
        await server.start()
        self.push_async_callback(server.stop, 0)
        channel = grpc.aio.insecure_channel(f"{host}:{port}")
        self._channels[port] = await self.enter_async_context(channel)
        return port

    def calling(self, look: lookups.Look) -> Calls:
        async def calls(count: int) -> set[str]:
            answers = await asyncio.gather(*[call(self._channels[port]) for port in await look()])
            return set(answers or [NOBODY])

        return calls


class Probes(AsyncExitStack):
    """The targets of HTTP health checks.

    While a target has no result, it does not answer. Any result that a node shows then must be an earlier result.
    """

    def __init__(self) -> None:
        super().__init__()
        self._results: dict[str, str] = {}
        self._known: dict[str, asyncio.Event] = defaultdict(asyncio.Event)

    async def start(self) -> None:
        runner = web.ServerRunner(web.Server(self._answer, access_log=None), shutdown_timeout=0.1)
        await runner.setup()
        self.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, HOST, 0).start()
        self.url = f"http://{HOST}:{runner.addresses[0][1]}"

    def show(self, path: str, result: str) -> None:
        self._results[path] = result
        (self._known[path].set if result else self._known[path].clear)()

    async def _answer(self, request: web.BaseRequest) -> web.Response:
        while not self._results.get(request.path):
            await self._known[request.path].wait()
        return web.Response(status=503 if self._results[request.path] == "critical" else 200)


class Follower:
    """Follows a stream of endpoints across changes of the node, and keeps the newest list that it has received."""

    def __init__(self, service: str) -> None:
        self._service = service
        self._ports: set[int] = set()
        self._revision = 0

    async def look(self) -> set[int]:
        return self._ports

    def _take(self, ports: set[int], revision: int, stale: bool) -> None:
        if not stale or revision > self._revision:
            self._ports, self._revision = ports, revision

    async def over_http(self, address: str) -> None:
        url = f"http://{address}/api/v1/endpoints/{self._service}"
        async with aiohttp.request("GET", url, headers={"X-Coordinator-Stale": "cut-off"}) as reply:
            async for name, data in events(reply):
                if name == "endpoints":
                    ports = {each["port"] for each in data["endpoints"]}
                    self._take(ports, data["revision"], data.get("stale", False))

    async def over_grpc(self, address: str) -> None:
        request = FollowRequest(service=self._service, allow_stale=True)
        async with grpc.aio.insecure_channel(address, OWN_CONNECTION) as channel:
            async for message in RegistryStub(channel).Follow(request):
                if message.service:
                    ports = {each.port for each in message.endpoints}
                    self._take(ports, message.revision, message.stale)


def follower(
    follow: Callable[[Follower, str], Awaitable[None]],
    addresses: list[str],
    stack: AsyncExitStack,
    service: str = SERVICE,
) -> lookups.Look:
    """Runs the method `follow` of a new Follower in a task. Returns a function that reads the current ports."""
    following = Follower(service)
    task = asyncio.create_task(in_turn(addresses, partial(follow, following)))
    stack.push_async_callback(cancel, task)
    return following.look


async def python_balancer(
    addresses: list[str], stack: AsyncExitStack, service: str = SERVICE
) -> Calls:
    client = await stack.enter_async_context(aio.connect(addresses, timeout_s=SETTLE_S))
    view = await stack.enter_async_context(client.discover(service, allow_stale=True))
    channel = await stack.enter_async_context(aio.grpc_channel(view))

    async def calls(count: int) -> set[str]:
        return {await call(channel) for _ in range(count)}

    return calls


async def xds_balancer(options: list[str], stack: AsyncExitStack, service: str = SERVICE) -> Calls:
    """Starts an xDS caller in a separate process, because grpcio reads only one bootstrap file per process.

    `options` are those of `coordctl xds bootstrap`.
    """
    file = bootstrap(*options)
    process = await asyncio.create_subprocess_exec(
        *command_of("python"),
        f"xds:///{service}",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        env=os.environ | {"GRPC_XDS_BOOTSTRAP_CONFIG": json.dumps(file)},
    )
    stack.push_async_callback(process.communicate)
    stack.callback(process.kill)

    async def calls(count: int) -> set[str]:
        answers = set()
        for _ in range(count):
            process.stdin.write(b"%d\n" % (1000 * CALL_TIMEOUT_S))
            answer = (await process.stdout.readline()).decode().strip()
            if answer.startswith("!"):
                return answers | {NOBODY}
            answers.add(answer)
        return answers

    return calls


async def lasting_callers(
    addresses: list[str], servers: Servers, stack: AsyncExitStack
) -> dict[str, Calls]:
    """Starts the callers that know the addresses of all nodes, and so keep working when a node fails."""
    callers = {"xDS": await xds_balancer(["--endpoints", ",".join(addresses)], stack)}
    for name, follow in ("SSE", Follower.over_http), ("Follow", Follower.over_grpc):
        callers[name] = servers.calling(follower(follow, addresses, stack))
    return callers | {"Python": await python_balancer(addresses, stack)}
