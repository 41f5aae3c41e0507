"""The reads that two nodes must answer alike."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import product
from typing import Any

import dns.asyncquery
import dns.message
import dns.reversename

from tests.cluster.lookups import Caller
from tests.cluster.restarts.calls import WAIT_S, Reply, send
from tests.cluster.restarts.history import ADDRESSES, HOSTS, SERVICES, encoded

Looks = dict[str, Callable[[], Awaitable[Any]]]
"""Functions that return an answer or a client's copy, by name."""


def each(names: tuple[str, ...], *patterns: str) -> list[str]:
    return [pattern.format(name) for pattern, name in product(patterns, names)]


FALLING = (
    *("/v1/kv/app/?recurse", "/v1/kv/app/?keys&separator=/", "/v1/kv/?keys"),
    *("/v1/session/list", "/v1/session/node/ip-127-0-0-1"),
)
"""The lists whose index forgets a deletion that was compacted: docs/clients/consul.md, "Blocking queries"."""
BLOCKING = (
    *FALLING,
    *each(SERVICES, "/v1/health/service/{}", "/v1/health/service/{}?passing"),
    *each(SERVICES, "/v1/health/checks/{}", "/v1/catalog/service/{}"),
    *each(HOSTS, "/v1/health/node/{}", "/v1/catalog/node/{}"),
    *("/v1/health/service/pay?tag=blue&node-meta=rack:1", "/v1/health/service/pay?near=h1"),
    *("/v1/catalog/services", "/v1/catalog/services?node-meta=rack:1", "/v1/catalog/nodes"),
    *("/v1/health/state/any", "/v1/health/state/critical", "/v1/coordinate/nodes"),
    *("/v1/kv/app/x", "/v1/query"),
)
"""The reads of Consul's API that can wait for another index."""
LONG_POLLS = each(
    SERVICES, "/api/v1/services/{}?removed=0", "/api/v1/services/{}?removed=0&healthy=1"
)
"""The reads of the HTTP API that can wait for another ETag."""
EXECUTE = "/v1/query/pay/execute"
MERGED = ("/api/v1/config/shop/merged?profile=prod", "/spring/shop/prod")
"""These reads fail while a document is invalid."""
GETS = (
    *BLOCKING,
    *LONG_POLLS,
    *MERGED,
    *(EXECUTE, "/v1/agent/services", "/v1/agent/checks"),
    *each(("services", "overview/services", "dead-services", "prometheus/targets"), "/api/v1/{}"),
    *each(("machines", "quotas", "locks", "roles", "flags", "flagd"), "/api/v1/{}"),
    *each(("config", "overview/config"), "/api/v1/{}"),
    *each(ADDRESSES, "/api/v1/machines/{}"),
    *each(SERVICES, "/api/v1/services/{}", "/api/v1/services/{}/a"),
    *each(SERVICES, "/eureka/apps/{}", "/eureka/vips/{}"),
    *("/api/v1/history?key=/flags/a", "/api/v1/children?path=/consul/app"),
    "/eureka/apps",
)
ETCD_RANGE = {"key": encoded("/rpc/"), "range_end": encoded("/rpc0")}
POSTS = {"/ofrep/v1/evaluate/flags": {"context": {}}, "/v3/kv/range": ETCD_RANGE}
QUESTIONS = (
    *product(each(SERVICES, "{}.service.consul", "{}.service.coordinator"), ("A", "AAAA", "SRV")),
    *product(("blue.pay.service.consul", "pay.query.consul"), ("A", "SRV")),
    *product(each(HOSTS, "{}.node.consul"), ("A", "AAAA", "TXT")),
    *((str(dns.reversename.from_address(address)), "PTR") for address in ADDRESSES),
)

ANSWERED = (200, 403, 404, 409)
"""The statuses of a valid read. Two nodes would also agree in refusing a request that the test has got wrong."""
SKIPPED = {
    "explanation",  # A restart forgets why sessions expired: docs/reference/services.md.
    "member_id",  # etcd's header names the node that answers.
}
"""The fields in which two nodes may differ. A difference belongs here only if the manual states it."""


def comparable(value: Any) -> Any:
    """Returns a document without the SKIPPED fields."""
    if isinstance(value, dict):
        return {name: comparable(each) for name, each in value.items() if name not in SKIPPED}
    return [*map(comparable, value)] if isinstance(value, list) else value


def version_of(reply: Reply) -> str | None:
    return reply.headers.get("X-Consul-Index") or reply.headers.get("ETag")


async def _request(caller: Caller, method: str, path: str, body: Any = None) -> Any:
    reply = await send(caller, method, path, body)
    assert reply.status in ANSWERED or path in MERGED, (path, reply)
    version = version_of(reply)
    if path == EXECUTE and reply.status == 200:
        reply.body["Nodes"].sort(key=str)  # As in Consul, each answer has them in a new order.
    if version and path in FALLING:
        version = max(int(version), (await caller.client.status()).compacted_revision)
    return {"status": reply.status, "version": version, "body": comparable(reply.body)}


async def _resolve(caller: Caller, name: str, kind: str) -> Any:
    host, _, port = caller.node.gateways["dns"].rpartition(":")
    reply = await dns.asyncquery.tcp(dns.message.make_query(name, kind), host, WAIT_S, int(port))
    # A node rotates the records of each answer.
    return reply.rcode(), sorted(str(record) for records in reply.answer for record in records)


def reads_of(callers: dict[str, Caller]) -> Looks:
    """Returns all reads of one node. `callers` has the connections of each user, by name."""
    looks: Looks = {}
    for user, caller in callers.items():
        for path in GETS:
            looks[f"{user}: GET {path}"] = partial(_request, caller, "GET", path)
        for path, body in POSTS.items():
            looks[f"{user}: POST {path}"] = partial(_request, caller, "POST", path, body)
    for name, kind in QUESTIONS:
        looks[f"DNS: {kind} {name}"] = partial(_resolve, callers["root"], name, kind)
    return looks


async def look_at(looks: Looks) -> dict[str, Any]:
    """Calls all these functions, a few at a time, and returns their results."""
    turns = asyncio.Semaphore(4)

    async def one(name: str) -> Any:
        async with turns:
            return await looks[name]()

    return dict(zip(looks, await asyncio.gather(*map(one, looks)), strict=True))
