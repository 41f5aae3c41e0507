"""Every interface of every node gives callers the same endpoints, and the same index, also after restarts.

A seeded program writes random keys of services. What callers should get is computed here, from the rule in the manual.
Each endpoint has a port of its own, by which it is recognised. Nothing connects to it.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing, suppress
from itertools import count, product
from types import SimpleNamespace
from typing import Any, NamedTuple

import aiohttp
import dns.asyncquery
import dns.message
import grpc
import pytest

from coordinator.gateways.rest.gateway import ENDPOINTS
from coordinator.server.gateways import GATEWAYS
from coordinator_client import aio
from coordinator_client.pb import kv_pb2, kv_pb2_grpc, registry_pb2_grpc
from coordinator_client.pb import registry_pb2 as pb
from tests.clients.xds.wire import XdsStream
from tests.cluster.harness import Cluster
from tests.loopback import need_addresses

SERVICES = ("pay", "pay-a", "pay-b")
TAGS = ("", "blue")
LOST = {"state": "critical", "guarded": True}
STATES = (*[LOST] * 5, {"state": "draining", "guarded": True})
STATES += tuple({"state": s} for s in ("passing", "warning", "critical", "draining", "starting"))
RESULTS = (LOST, LOST, {"state": "passing"}, {"state": "warning"}, {"state": "critical"})
WAIT_S = 30
BALANCER = "127.0.0.9"
"""The address of some proxies, and of one caller."""


class Model:
    """The keys below /services/."""

    def __init__(self, chance: random.Random) -> None:
        self.keys: dict[str, Any] = {}
        self._chance = chance
        self._ports = count(1000)

    def _definition(self) -> dict[str, Any]:
        tags = ["blue"] if self._chance.random() < 0.5 else []
        return {"address": "127.0.0.1", "port": next(self._ports), "tags": tags}

    def change(self) -> kv_pb2.TxnRequest:
        """Changes some keys, and returns the transaction that does the same."""
        pick, changed = self._chance.choice, {}
        for _ in range(pick((1, 1, 3))):
            service, id = pick(SERVICES), pick("abc")
            definition, state = f"{service}/instances/{id}", f"{service}/state/{id}"
            result, settings = f"{service}/checks/{id}/up", f"{service}/settings"
            checked = self._definition() | {"checks": {"up": {"kind": "ttl", "ttl_ms": 600_000}}}
            # A proxy may have the id of an instance.
            proxies = [self._definition() | {"id": each} for each in pick(("p", "ap"))]
            proxies[0]["address"] = pick((BALANCER, BALANCER, "127.0.0.1"))
            changed |= pick(
                [
                    *[{definition: self._definition(), state: pick(STATES)}] * 3,
                    *[{definition: checked, state: None, result: pick(RESULTS)}] * 2,
                    *[{state: pick(STATES)}] * 3,
                    {definition: pick((None, {"port": "invalid"}))},
                    {pick((state, result)): None},
                    {settings: {"proxies": proxies}},
                    *[{settings: pick((None, {}))}] * 2,
                    {key: None for key in self.keys if key.startswith(f"{service}/")},
                ]
            )
        self.keys = {
            key: value for key, value in (self.keys | changed).items() if value is not None
        }
        return kv_pb2.TxnRequest(
            success=[
                {"delete_range": {"selector": {"key": f"/services/{key}".encode()}}}
                if value is None
                else {
                    "put": {"key": f"/services/{key}".encode(), "value": json.dumps(value).encode()}
                }
                for key, value in changed.items()
            ]
        )

    def _standing(self, service: str, id: str, definition: dict[str, Any]) -> str:
        state = self.keys.get(f"{service}/state/{id}", {"state": "passing"})
        if "checks" in definition and state["state"] in ("passing", "warning"):
            result = self.keys.get(f"{service}/checks/{id}/up", {"state": "critical"})
            state = state if result["state"] == "passing" else result
        return "spare" if state == LOST else state["state"]

    def expected(self, service: str, tag: str, row: Row, caller: str) -> set[int]:
        """Returns the ports that callers should use."""
        proxies = self.keys.get(f"{service}/settings", {}).get("proxies", ()) if row.proxies else ()
        listed = [
            (found, self._standing(service, id, found))
            for id in "abc"
            if "address" in (found := self.keys.get(f"{service}/instances/{id}", {}))
        ]
        own = row.by_address and any(each["address"] == caller for each in proxies)
        if proxies and not (own and listed):
            listed = [(each, "passing") for each in proxies]
        ports = {each["port"]: state for each, state in listed if not tag or tag in each["tags"]}
        wanted = {"passing", "warning"}.intersection(ports.values()) or {"spare"}
        return {port for port, state in ports.items() if state in wanted - set(row.omits)}


Look = Callable[[], Awaitable[set[int]]]


class Caller:
    """Asks one node. Each `open` of a row returns a function for the present answer."""

    def __init__(self, node: Any, stack: AsyncExitStack, http, channel, client) -> None:
        self.node, self.stack, self.http, self.client = node, stack, http, client
        self.channel, self.registry = channel, registry_pb2_grpc.RegistryStub(channel)

    def url(self, path: str) -> str:
        return f"http://{self.node.gateways['consul'] if path.startswith('/v1/') else self.node.http}{path}"

    async def get(self, path: str) -> tuple[Any, Any]:
        async with self.http.get(self.url(path), headers={"Accept": "application/json"}) as reply:
            assert reply.status in (200, 404), await reply.text()
            return (await reply.json() if reply.status == 200 else None), reply.headers

    def following(self, read: Callable[[set[int]], Awaitable[None]]) -> Look:
        """`read` keeps a set of ports current."""
        ports: set[int] = set()
        task = asyncio.create_task(read(ports))
        self.stack.callback(task.cancel)

        async def look() -> set[int]:
            assert not task.done(), task.result()
            return set(ports)

        return look


def asking(ask: Callable[[Caller, str, str], Awaitable[Any]]):
    """For an interface that is asked anew each time."""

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
    """Asks for the instances by the reserved tag."""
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
    # As clients do that look at the checks themselves.
    usable = (e for e in entries if all(check["Status"] != "critical" for check in e["Checks"]))
    return [entry["Service"]["Port"] for entry in usable]


def of_eureka(found: Any) -> Any:
    return [i["port"]["$"] for i in found["application"]["instance"] if i["status"] == "UP"]


def of_prometheus(groups: Any) -> Any:
    return [int(group["targets"][0].rpartition(":")[2]) for group in groups]


class Row(NamedTuple):
    """One way to ask, and what its protocol can't do."""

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
CHOOSE_NOTHING = {
    *("etcd", "subtrees", "dashboard", "metrics", "Redis clients", "ZooKeeper clients", "refresh"),
    *("configuration", "health checks", "doctor", "backups", "quotas", "webhooks", "feature flags"),
    *("HTTP API", "/services", "Register", "Hold", "Deregister", "SetState"),
    *("ListMachines", "DrainMachine", "dead services"),
}
"""What tells no caller whom to call. The HTTP API has a row for each path."""

INDEXED = (
    *(f"/api/v1/services/{service}" for service in SERVICES),
    *(f"/v1/health/service/{service}?passing" for service in (*SERVICES, "never")),
    *("/v1/catalog/services", "/v1/catalog/nodes", "/v1/health/state/any"),
)


def test_every_interface_has_a_row() -> None:
    words = ("/services", "/endpoints", "/prometheus")
    interfaces = {
        *(gateway.name for gateway in GATEWAYS),
        *pb.DESCRIPTOR.services_by_name["Registry"].methods_by_name,
        *(
            each.path
            for each in ENDPOINTS
            if each.method == "GET"
            and each.path.startswith(words)
            and "{instance}" not in each.path
        ),
    }
    assert interfaces - CHOOSE_NOTHING == {row.interface for row in ROWS} - {"Python"}


async def compare_endpoints(model: Model, looks: dict[Any, Look]) -> None:
    for (name, row, service, tag), look in looks.items():
        expected = model.expected(service, tag, row, name)
        ends_at = asyncio.get_running_loop().time() + WAIT_S
        while (found := await look()) != expected:
            late = asyncio.get_running_loop().time() > ends_at
            assert not late, (
                name,
                ROWS.index(row),
                row.interface,
                service,
                tag,
                found,
                expected,
                model.keys,
            )
            await asyncio.sleep(0.01)


async def indexes_of(caller: Caller) -> dict[str, Any]:
    found = {}
    for path in INDEXED:
        content, headers = await caller.get(path)
        found[path] = headers.get("ETag") or headers["X-Consul-Index"], content
    found["emptied"] = (await caller.get("/api/v1/services"))[0]["emptied"]
    found["delta"] = (await caller.get("/eureka/apps/delta"))[0]["applications"]["versions__delta"]
    return found


async def compare_indexes(callers: list[Caller], before: dict[str, Any]) -> dict[str, Any]:
    first, *others = [await indexes_of(caller) for caller in callers]
    assert others == [first] * len(others)
    for path in INDEXED if before else ():
        (index, content), (old_index, old_content) = first[path], before[path]
        if path.startswith("/v1/"):
            assert int(index) >= int(old_index) + (content != old_content), path
        else:
            assert index != old_index or content["instances"] == old_content["instances"], path
    return first


async def from_balancer(node: Any, stack: AsyncExitStack) -> Any:
    """Returns a node with addresses that relay connections to it from BALANCER. gRPC can't choose its own address."""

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


async def connect(cluster: Cluster, stack: AsyncExitStack) -> list[Caller]:
    enter = stack.enter_async_context
    http = await enter(aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)))
    callers = []
    for node in *cluster.nodes, await from_balancer(cluster.nodes[0], stack):
        channel = await enter(grpc.aio.insecure_channel(node.client))
        client = await enter(aio.connect(node.client, timeout_s=WAIT_S))
        callers.append(Caller(node, stack, http, channel, client))
    return callers


@pytest.mark.parametrize(
    "rounds",
    [
        pytest.param(3, marks=[pytest.mark.ci, pytest.mark.timeout(300)]),
        pytest.param(20, marks=[pytest.mark.full, pytest.mark.timeout(900)]),
    ],
)
async def test_all_interfaces_of_all_nodes_agree(cluster: Cluster, rounds: int) -> None:
    need_addresses(BALANCER)
    seed = int(os.environ.get("SEED") or random.randrange(1 << 30))
    print(f"SEED={seed}")
    chance, indexes = random.Random(seed), {}
    model = Model(chance)
    for number in range(rounds + 1):
        async with AsyncExitStack() as stack:
            callers = await connect(cluster, stack)
            for service, tag in () if number else product(SERVICES, TAGS):
                query = {
                    "Name": service + tag,
                    "Service": {"Service": service, "Tags": [tag] * bool(tag)},
                }
                async with callers[0].http.post(callers[0].url("/v1/query"), json=query) as reply:
                    assert reply.status == 200
            looks = {
                (caller.node.name, row, service, tag): await row.open(caller, service, tag)
                for caller, row, service, tag in product(callers, ROWS, SERVICES, TAGS)
                if row.tags or not tag
            }
            store = kv_pb2_grpc.KVStub(callers[0].channel)
            for step in range(6 if number < rounds else 1):
                for _ in range(5 if step else 0):
                    revision = (await store.Txn(model.change(), timeout=WAIT_S)).header.revision
                await compare_endpoints(model, looks)
                indexes = await compare_indexes(callers[:-1], indexes)
            if number % 2 and number < rounds:
                await store.Compact(kv_pb2.CompactRequest(revision=revision - chance.randrange(8)))
        if number < rounds:
            await asyncio.to_thread(cluster.restart, number % 3 + 1)
            await asyncio.to_thread(cluster.wait_ready)
