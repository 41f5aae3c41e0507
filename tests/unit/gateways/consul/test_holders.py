"""A stale member keeps requests waiting until it is current again.

A query that shows the holder of a lock waits only as long as nobody else can acquire that lock.
"""

import asyncio
import json

import pytest

from coordinator.gateways.consul.errors import NO_HOLD
from tests.support.waiting import until
from tests.unit.gateways.consul.conftest import Consul

SERVICE = {"Name": "web", "Check": {"CheckID": "up", "TTL": "60s", "Status": "passing"}}


def lose_news(consul: Consul, age_s: float) -> None:
    consul.bus.elect(None)
    consul.bus.make_stale(1, age_s=age_s)


def get_news(consul: Consul) -> None:
    consul.bus.elect(1)
    consul.bus.make_current(1)


async def hold_lock(consul: Consul, **wanted: object) -> str:
    """Acquires a lock, and returns the id of its session."""
    assert (await consul.put("agent/service/register", SERVICE)).status == 200
    session = json.loads((await consul.put("session/create", wanted)).body)["ID"]
    assert (await consul.put(f"kv/l/lock?acquire={session}")).body == b"true"
    return session


async def kept(consul: Consul, request: asyncio.Task) -> bool:
    """Returns whether a request waits on the stale member; otherwise it has failed."""
    await until(lambda: request.done() or consul.node.freshness._kept)
    assert not request.done() or request.result().status == 500
    return not request.done()


@pytest.mark.ci
@pytest.mark.parametrize("begins", ["before", "during"])
@pytest.mark.parametrize(
    ("path", "wanted", "age_s", "waits"),
    [
        ("kv/l/lock?", {"TTL": "15s"}, 9, True),
        ("kv/l/lock?", {"TTL": "15s"}, 10, False),
        ("kv/l/lock?", {"TTL": "15s", "LockDelay": "6s"}, 3.5, True),
        ("kv/l/lock?raw", {"TTL": "15s", "LockDelay": "6s"}, 4.5, False),
        ("session/info/{}?", {"TTL": "15s", "LockDelay": "6s"}, 4.5, False),
        ("session/list?", {"TTL": "15s", "LockDelay": "6s"}, 3.5, True),
        ("session/list?", {"TTL": "15s", "LockDelay": "6s"}, 4.5, False),
        ("kv/l/lock?", {"TTL": "10s", "LockDelay": "0s"}, 6, True),
        ("kv/l/?recurse", {"TTL": "10s"}, 6, True),
        ("kv/l/?recurse", {"TTL": "10s"}, 7, False),
        ("kv/l/lock?", {"Checks": ["up"]}, 9, True),
        ("kv/l/lock?", {"Checks": ["up"], "LockDelay": "0s"}, 3, False),
        ("kv/l/?recurse", {"Checks": ["up"]}, 3, False),
        ("catalog/services?", {"LockDelay": "3s"}, 9, True),
    ],
)
async def test_a_query_waits_as_long_as_its_locks_allow(
    consul: Consul, path: str, wanted: dict, age_s: float, waits: bool, begins: str
) -> None:
    path = path.format(await hold_lock(consul, **wanted))
    index = (await consul.get(path)).headers["X-Consul-Index"]
    request = asyncio.create_task(consul.get(f"{path}&index={index}"))
    if begins == "before":
        await until(lambda: consul.hosted.host._http["consul_address"].waiting.total)
    lose_news(consul, age_s)
    assert await kept(consul, request) == waits
    consul.bus.make_stale(1, behind=True)
    assert (await request).status == 500


async def test_requests_are_held_and_then_served(consul: Consul) -> None:
    session = await hold_lock(consul, TTL="15s")
    lose_news(consul, 4)
    paths = (f"session/renew/{session}", "kv/new")
    requests = asyncio.gather(consul.get("kv/l/lock"), *map(consul.put, paths))
    await until(lambda: len(consul.node.freshness._kept) == 2 and consul.node._proposals.open_count)
    stale = await consul.get("kv/l/lock?stale")
    assert (stale.status, stale.headers["X-Consul-KnownLeader"]) == (200, "false")
    get_news(consul)
    assert [reply.status for reply in await requests] == [200] * 3


async def test_a_change_on_a_stale_member_is_confirmed_first(consul: Consul) -> None:
    await consul.put("kv/a", b"1")
    index = (await consul.get("kv/a")).headers["X-Consul-Index"]
    waiting = asyncio.create_task(consul.get(f"kv/a?raw&index={index}"))
    await until(lambda: consul.hosted.host._http["consul_address"].waiting.total)
    consul.bus.make_stale(1, age_s=4)

    async def catch_up() -> None:
        consul.bus.before_barrier = None
        await consul.put("kv/a", b"3")

    consul.bus.before_barrier = catch_up
    await consul.put("kv/a", b"2")
    reply = await waiting
    assert (reply.body, reply.headers["X-Consul-KnownLeader"]) == (b"3", "true")


async def test_an_agent_is_not_held(consul: Consul) -> None:
    session, agent = await hold_lock(consul, TTL="15s"), {NO_HOLD: "yes"}
    index = (await consul.get("kv/l/lock")).headers["X-Consul-Index"]
    waiting = asyncio.create_task(consul.get(f"kv/l/lock?index={index}", **agent))
    await until(lambda: consul.hosted.host._http["consul_address"].waiting.total)
    lose_news(consul, 3)
    assert not await kept(consul, waiting)
    assert (await consul.get("kv/l/lock", **agent)).status == 500
    assert (await consul.put(f"session/renew/{session}", **agent)).status == 500
