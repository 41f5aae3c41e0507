"""Every interface of every node gives callers the same endpoints, and the same index, also after restarts.

A seeded program writes random service keys. The test computes the expected endpoints from the rule in the manual. Each
endpoint is identified by a unique port, to which nothing connects.
"""

import asyncio
import json
import os
import random
from contextlib import AsyncExitStack
from itertools import count, product
from typing import Any

import aiohttp
import grpc
import pytest

from coordinator.gateways.rest.gateway import ENDPOINTS
from coordinator.gateways.rest.prometheus import Targets
from coordinator.gateways.rest.services import ServiceReader
from coordinator.server.gateways import GATEWAYS
from coordinator_client import aio
from coordinator_client.pb import kv_pb2, kv_pb2_grpc
from coordinator_client.pb import registry_pb2 as pb
from tests.cluster.harness import Cluster
from tests.cluster.lookups import BALANCER, ROWS, WAIT_S, Caller, Look, Row, from_balancer
from tests.support.loopback import need_addresses

SERVICES = ("pay", "pay-a", "pay-b")
TAGS = ("", "blue")
LOST = {"state": "critical", "guarded": True}
STATES = (*[LOST] * 5, {"state": "draining", "guarded": True})
STATES += tuple({"state": s} for s in ("passing", "warning", "critical", "draining", "starting"))
RESULTS = (LOST, LOST, {"state": "passing"}, {"state": "warning"}, {"state": "critical"})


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


CHOOSE_NOTHING = {
    *("etcd", "subtrees", "dashboard", "metrics", "Redis clients", "ZooKeeper clients", "refresh"),
    *("configuration", "health checks", "doctor", "backups", "quotas", "webhooks", "feature flags"),
    *("HTTP API", "/services", "Register", "Hold", "Deregister", "SetState"),
    *("ListMachines", "DrainMachine", "dead services", "decisions"),
}
"""The gateways, paths and methods that give callers no endpoints. The HTTP API has a row for each path."""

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
            for each in (*ENDPOINTS, *ServiceReader().endpoints, *Targets().endpoints)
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
        pytest.param(1, marks=[pytest.mark.ci, pytest.mark.timeout(300)]),
        pytest.param(3, marks=[pytest.mark.full, pytest.mark.timeout(300)]),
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
