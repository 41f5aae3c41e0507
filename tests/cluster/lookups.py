"""Every way to ask one node for the endpoints of a service whose name begins with `pay`."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing, suppress
from types import SimpleNamespace
from typing import Any, NamedTuple

import dns.asyncquery
import dns.message

from coordinator_client.pb import registry_pb2 as pb
from coordinator_client.pb import registry_pb2_grpc
from tests.clients.xds.wire import XdsStream

WAIT_S = 30
BALANCER = "127.0.0.9"
"""The IP address that some of the proxies have, and from which one of the callers connects."""


Look = Callable[[], Awaitable[set[int]]]


class Caller:
    """The connections to one node. `Row.open` takes a Caller, and returns a function that gets the current ports."""

    def __init__(self, node: Any, stack: AsyncExitStack, http, channel, client) -> None:
        self.node, self.stack, self.http, self.client = node, stack, http, client
        self.channel, self.registry = channel, registry_pb2_grpc.RegistryStub(channel)

    def url(self, path: str) -> str:
        return f"http://{self.node.gateways['consul'] if path.startswith('/v1/') else self.node.http}{path}"

    async def get(self, path: str) -> tuple[Any, Any]:
        async with self.http.get(self.url(path), headers={"Accept": "application/json"}) as reply:
            if reply.status not in (200, 404):
                raise ConnectionError(f"status {reply.status}: {await reply.text()}")
            return (await reply.json() if reply.status == 200 else None), reply.headers

    def following(self, read: Callable[[set[int]], Awaitable[None]]) -> Look:
        """Runs `read` in a task, where it keeps a set of ports up to date. Returns a function that reads the set."""
        ports: set[int] = set()
        task = asyncio.create_task(read(ports))
        self.stack.callback(task.cancel)

        async def look() -> set[int]:
            if task.done():
                raise ConnectionError("the stream has ended") from task.exception()
            return set(ports)

        return look


def asking(ask: Callable[[Caller, str, str], Awaitable[Any]]):
    """Makes a `Row.open` function for an interface that needs a new request for each lookup."""

    async def open(caller: Caller, service: str, tag: str) -> Look:
        async def look() -> set[int]:
            return set(await ask(caller, service, tag))

        return look

    return open


def python_view(*, several: bool, proxies: bool = True):
    async def open(caller: Caller, service: str, tag: str) -> Look:
        make = caller.client.discover_all if several else caller.client.discover
        view = make("Pa" if several else service, healthy=True, tag=tag or None, proxies=proxies)
        await caller.stack.enter_async_context(view)

        async def look() -> set[int]:
            return {each.port for each in view.instances(*[service] * several)}

        return look

    return open


def registry_watch(*, several: bool, **more: bool):
    async def open(caller: Caller, service: str, tag: str) -> Look:
        request = pb.RegistryWatchRequest(
            service=service * (not several), healthy=True, tag=tag, **more
        )

        async def read(ports: set[int]) -> None:
            known: dict[str, int] = {}
            async for message in caller.registry.Watch(request):
                if message.reset:
                    known.clear()
                for change in (c for c in message.changes if c.instance.service == service):
                    former = known.pop(change.instance.id, None)
                    assert (former is None) == (change.type == pb.Change.ADDED), change
                    if change.type != pb.Change.REMOVED:
                        known[change.instance.id] = change.instance.port
                ports.clear()
                ports.update(known.values())

        return caller.following(read)

    return open


def registry_follow(*, several: bool, **more: bool):
    async def open(caller: Caller, service: str, tag: str) -> Look:
        which = {"prefix": "pa"} if several else {"service": service}

        async def read(ports: set[int]) -> None:
            async for message in caller.registry.Follow(pb.FollowRequest(tag=tag, **which, **more)):
                if message.service == service:
                    ports.clear()
                    ports.update(each.port for each in message.endpoints)

        return caller.following(read)

    return open


async def xds(caller: Caller, service: str, tag: str) -> Look:
    async def read(ports: set[int]) -> None:
        stream, target = XdsStream(caller.channel), f"{service}/{tag}".removesuffix("/")
        await stream.ask(target)
        while True:
            found = await stream.ports(target)
            ports.clear()
            ports.update(found)

    return caller.following(read)


def tagged(open):
    """Wraps a `Row.open` function so that it asks with the reserved tag `no-proxies`."""
    return lambda caller, service, tag: open(caller, service, f"no-proxies.{tag}".rstrip("."))


def events(path: str):
    async def open(caller: Caller, service: str, tag: str) -> Look:
        async def read(ports: set[int]) -> None:
            async with caller.http.get(caller.url(path.format(service=service, tag=tag))) as reply:
                async for line in reply.content:
                    data = json.loads(line[5:]) if line.startswith(b"data:") else {}
                    if data.get("service") == service:
                        ports.clear()
                        ports.update(each["port"] for each in data["endpoints"])

        return caller.following(read)

    return open


def document(path: str, ports_in: Callable[[Any], Any]):
    async def ask(caller: Caller, service: str, tag: str) -> Any:
        filled = path.format(service=service, tag=tag).removesuffix("&tag=")
        found, _ = await caller.get(filled)
        return ports_in(found) if found else ()

    return asking(ask)


def srv(domain: str, kind: str = "service"):
    async def ask(caller: Caller, service: str, tag: str) -> Any:
        host, _, port = caller.node.gateways["dns"].rpartition(":")
        query = dns.message.make_query(f"{tag}.{service}.{kind}.{domain}".lstrip("."), "SRV")
        reply = await dns.asyncquery.tcp(query, host, WAIT_S, int(port))
        return [record.port for records in reply.answer for record in records]

    return asking(ask)


async def registry_list(caller: Caller, service: str, tag: str) -> Any:
    ports, request = [], pb.RegistryListRequest(service=service, healthy=True, tag=tag, limit=2)
    while True:
        page = await caller.registry.List(request, timeout=WAIT_S)
        ports += [each.port for each in page.instances]
        request.page_token = page.next_page_token
        if not page.next_page_token:
            return ports


def of_instances(found: Any) -> Any:
    return [each["port"] for each in found["instances"]]


def of_consul(entries: Any) -> Any:
    # Drop entries with a critical check, like the Consul clients that evaluate the checks themselves.
    usable = (e for e in entries if all(check["Status"] != "critical" for check in e["Checks"]))
    return [entry["Service"]["Port"] for entry in usable]


def of_eureka(found: Any) -> Any:
    return [i["port"]["$"] for i in found["application"]["instance"] if i["status"] == "UP"]


def of_prometheus(groups: Any) -> Any:
    return [int(group["targets"][0].rpartition(":")[2]) for group in groups]


class Row(NamedTuple):
    """One way to look up endpoints, with the limitations of its protocol."""

    interface: str
    """The name of a gateway, a method of `Registry`, or a path of the HTTP API."""
    open: Callable[[Caller, str, str], Awaitable[Look]]
    proxies: bool = True
    by_address: bool = True
    tags: bool = True
    omits: tuple[str, ...] = ()


SERVICE = "/api/v1/services/{service}?healthy=1"
ROWS = (
    Row("Python", python_view(several=False), by_address=False),
    Row("Python", python_view(several=True), by_address=False),
    Row("Python", python_view(several=True, proxies=False), proxies=False),
    Row("List", asking(registry_list)),
    Row("Watch", registry_watch(several=False)),
    Row("Watch", registry_watch(several=True)),
    Row("Watch", registry_watch(several=False, proxies=False), proxies=False),
    Row("Follow", registry_follow(several=False)),
    Row("Follow", registry_follow(several=True, proxies=False), proxies=False),
    Row("/services/{service}", document(SERVICE + "&tag={tag}", of_instances)),
    Row(
        "/services/{service}",
        document(SERVICE + "&proxies=0&tag={tag}", of_instances),
        proxies=False,
    ),
    Row("/endpoints/{service}", events("/api/v1/endpoints/{service}?tag={tag}")),
    Row("/endpoints", events("/api/v1/endpoints?prefix=pay&tag={tag}")),
    Row(
        "/prometheus/targets",
        document("/api/v1/prometheus/targets?healthy=1&service={service}&tag={tag}", of_prometheus),
        proxies=False,
    ),
    Row("xDS", xds),
    Row("DNS", srv("coordinator")),
    Row("DNS", srv("consul")),
    Row(
        "Consul clients",
        document("/v1/health/service/{service}?passing&tag={tag}", of_consul),
        omits=("warning",),
    ),
    Row(
        "Consul clients",
        document("/v1/query/{service}{tag}/execute", lambda found: of_consul(found["Nodes"])),
    ),
    Row("Eureka clients", document("/eureka/apps/{service}", of_eureka), tags=False),
    Row("Follow", registry_follow(several=False, proxies=True), by_address=False),
    Row("xDS", tagged(xds), proxies=False),
    Row("DNS", srv("coordinator", "instances"), proxies=False),
    Row("DNS", srv("dc1.consul", "instances"), proxies=False),
    Row(
        "Consul clients",
        tagged(document("/v1/health/service/{service}?passing&tag={tag}", of_consul)),
        proxies=False,
        omits=("warning",),
    ),
    Row(
        "Eureka clients",
        document("/eureka/no-proxies/apps/{service}", of_eureka),
        proxies=False,
        tags=False,
    ),
)


async def from_balancer(node: Any, stack: AsyncExitStack) -> Any:
    """Returns a stand-in for `node` whose addresses relay connections, with BALANCER as their source address.

    The relay is needed because a gRPC client can't choose its source address.
    """

    async def copy(reader, writer) -> None:
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65536):
                writer.write(data)

    async def relay(address: str) -> str:
        async def serve(reader, writer) -> None:
            host, port = address.split(":")
            with closing(writer), suppress(asyncio.CancelledError):
                back, forth = await asyncio.open_connection(host, port, local_addr=(BALANCER, 0))
                await asyncio.gather(copy(reader, forth), copy(back, writer))

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        stack.callback(server.close)
        return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    gateways = {name: await relay(node.gateways[name]) for name in ("consul", "dns")}
    client, http = await relay(node.client), await relay(node.http)
    return SimpleNamespace(name=BALANCER, client=client, http=http, gateways=gateways)
