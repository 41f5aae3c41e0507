"""The asyncio client while the real nodes that it uses are killed and paused."""

import asyncio
import time
from collections.abc import AsyncIterator

import pytest

from coordinator_client import aio
from tests.cluster.harness import Cluster

WAIT_S = 15
TTL_S = 3.0


@pytest.fixture
async def client(cluster: Cluster) -> AsyncIterator[aio.Client]:
    async with aio.connect(cluster.endpoints, timeout_s=10) as client:
        yield client


async def attached(session: aio.Session) -> str:
    async with asyncio.timeout(WAIT_S):
        while (endpoint := session.endpoint) is None:
            await asyncio.sleep(0.01)
    return endpoint


async def test_sessions_watches_and_registrations_survive_the_death_of_their_node(
    cluster: Cluster, client: aio.Client
) -> None:
    """A session, a watch, a registration and a view are all attached to the node that is killed, twice."""
    losses: list[aio.Session] = []
    async with (
        client.session(TTL_S, on_lost=losses.append) as session,
        client.watch("/w/", prefix=True) as watch,
        client.discover("pay") as view,
        client.register("pay", "127.0.0.1", 80, id="i-1", ttl_s=TTL_S) as mine,
    ):
        await session.put("/ephemeral")
        await view.wait_for(1, WAIT_S)
        first = mine.session
        written: list[str] = []
        seen: list[str] = []
        for round_ in range(2):
            endpoint = await attached(session)
            node = cluster.endpoints.index(endpoint) + 1
            await asyncio.to_thread(cluster.kill, node)
            started = time.monotonic()
            lowest_s = TTL_S
            while time.monotonic() - started < TTL_S + 0.5:
                written.append(f"{round_}.{len(written)}")
                await client.put("/w/x", written[-1])
                lowest_s = min(lowest_s, session.remaining_s)
                await asyncio.sleep(0.05)
            assert lowest_s > 0
            await asyncio.to_thread(cluster.restart, node)
        while not seen or seen[-1] != written[-1]:
            seen += [event.kv.text for event in (await watch.next(WAIT_S)).events]
        assert seen == written
        assert not losses
        assert await client.get("/ephemeral") is not None
        assert mine.session is first
        assert [instance.id for instance in view.instances()] == ["i-1"]
    assert await client.get("/ephemeral") is None
    assert await client.instances("pay") == ()


async def test_many_calls_find_the_leader_and_its_successor(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Watches stay on the node on which they were started."""
    monkeypatch.setattr("coordinator_client._async.core.connection.DIRECT_CALLS", 1)
    monkeypatch.setattr("coordinator_client._async.core.connection.DIRECT_S", 1e6)
    leader = await asyncio.to_thread(cluster.leader)
    first, then = cluster.endpoints[leader % 3], cluster.endpoints[leader - 1]
    async with aio.connect([first, *cluster.endpoints], shuffle=False) as client:
        async with client.watch("/w") as watch:
            await client.put("/w", "1")
            assert client.endpoint == then and watch.endpoint == first
        await asyncio.to_thread(cluster.kill, leader)
        for step in range(3):
            await client.put("/w", str(step))
        following = cluster.endpoints[await asyncio.to_thread(cluster.leader) - 1]
        assert client.endpoint == following != then


async def test_a_paused_node_is_detected(cluster: Cluster) -> None:
    """A paused node keeps its connections open but is silent, so calls, sessions and watches must detect that."""
    leader = await asyncio.to_thread(cluster.leader)
    paused = leader % 3 + 1
    rotated = cluster.endpoints[paused - 1 :] + cluster.endpoints[: paused - 1]
    # Leave out the endpoint of the leader, which calls would prefer.
    endpoints = [e for e in rotated if e != cluster.endpoints[leader - 1]]
    async with (
        aio.connect(endpoints, shuffle=False) as client,
        aio.connect(cluster.endpoints[leader - 1]) as other,
        client.session(4) as session,
        client.watch("/w") as watch,
    ):
        assert await attached(session) == watch.endpoint == client.endpoint == endpoints[0]
        await asyncio.to_thread(cluster.pause, paused)
        await other.put("/w", "1")
        started = time.monotonic()
        assert await client.get("/w") is not None
        assert time.monotonic() - started < 4
        batch = await watch.next(WAIT_S)
        assert [event.kv.text for event in batch.events] == ["1"]
        assert not session.lost.is_set()
        assert session.endpoint != endpoints[0]


async def test_without_a_majority_writes_are_not_applied_or_unknown(
    cluster: Cluster, client: aio.Client
) -> None:
    await client.put("/k", "before")
    # The leader answers before it tells the followers of the commit, so the surviving node may not have applied it yet.
    await asyncio.to_thread(cluster.wait_digests_equal)
    for node in (1, 2):
        await asyncio.to_thread(cluster.kill, node)
    async with asyncio.timeout(WAIT_S):
        with pytest.raises((aio.OutcomeUnknown, aio.Unavailable)):
            await client.put("/k", "during", timeout_s=1.5)
        with pytest.raises((aio.DeadlineExceeded, aio.Unavailable)):
            await client.get("/k", timeout_s=1.5)
        stale = await client.get("/k", local=True)
    assert stale is not None and stale.text == "before"
    await asyncio.to_thread(cluster.restart, 1)
    await client.put("/k", "after")
