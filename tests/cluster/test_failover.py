"""Nodes fail under load: no acknowledged write is lost, and writes continue."""

import asyncio
import time
from pathlib import Path

import pytest

from coordinator_client import aio
from tests.cluster.harness import Cluster
from tests.cluster.load import check_kept, progress, writers

GAP_S_MAX = 2.0
"""The longest allowed gap between writes. It depends on the machine, so only tests marked `full` check it."""
BROKE = "the leader's connection broke"
STALLED = "the event loop stalled"


async def test_a_write_is_readable_at_once_on_every_node(
    cluster: Cluster,
) -> None:
    clients = [aio.connect(endpoint) for endpoint in cluster.endpoints]
    try:
        for round_ in range(30):
            writer = clients[round_ % 3]
            await writer.put("/k", str(round_))
            for reader in clients:
                found = await reader.get("/k")
                assert found is not None and found.text == str(round_)
    finally:
        for client in clients:
            await client.close()


@pytest.mark.parametrize(
    ("victim", "timed"),
    [
        ("leader", False),
        pytest.param("leader", True, marks=pytest.mark.full),
        pytest.param("follower", True, marks=pytest.mark.full),
    ],
)
async def test_a_killed_node_loses_no_acknowledged_write_and_blocks_no_client(
    cluster: Cluster, victim: str, timed: bool
) -> None:
    async with writers(cluster.endpoints) as running:
        await progress(running)
        leader = await asyncio.to_thread(cluster.leader)
        number = leader if victim == "leader" else leader % 3 + 1
        killed_at = time.monotonic()
        await asyncio.to_thread(cluster.kill, number)
        await progress(running)
        if victim == "leader":
            # The followers reacted to the broken connection instead of waiting for their election timeouts, unless a
            # stall made the timeouts expire before the kill.
            logs = [cluster.log(other) for other in (1, 2, 3)]
            assert any(BROKE in log for log in logs) or any(STALLED in log for log in logs)
        await asyncio.to_thread(cluster.restart, number)
        await progress(running)
    for writer in running if timed else ():
        assert writer.longest_wait_s(killed_at) < GAP_S_MAX, writer.name
    for endpoint in cluster.endpoints:
        await check_kept(endpoint, running)


async def test_a_paused_leader_loses_no_write_and_returns_no_old_data(cluster: Cluster) -> None:
    leader = await asyncio.to_thread(cluster.leader)
    others = [e for i, e in enumerate(cluster.endpoints, 1) if i != leader]
    async with aio.connect(cluster.endpoints[leader - 1]) as old, aio.connect(others) as new:
        await old.put("/k", "before")
        await asyncio.to_thread(cluster.pause, leader)
        await new.put("/k", "after", timeout_s=10)
        # This read is sent while the leader is paused, and answered when it resumes: the reply must not be based on old
        # data.
        asked = asyncio.create_task(old.get("/k", timeout_s=10))
        await asyncio.sleep(0.2)
        await asyncio.to_thread(cluster.resume, leader)
        found = await asked
        assert found is not None and found.text == "after"


async def test_keys_and_revisions_survive_a_restart_of_all_nodes(cluster: Cluster) -> None:
    async with aio.connect(cluster.endpoints) as client:
        for i in range(50):
            await client.put(f"/k/{i}", str(i))
        before = [kv async for kv in client.range_all("/k/", prefix=True)]
        revision = (await client.range("/k/", prefix=True, count_only=True)).revision
    digest = await asyncio.to_thread(cluster.wait_digests_equal)
    for number in (1, 2, 3):
        await asyncio.to_thread(cluster.kill, number)
    await asyncio.to_thread(cluster.start, 3)
    async with aio.connect(cluster.endpoints) as client:
        after = [kv async for kv in client.range_all("/k/", prefix=True)]
        assert after == before
        assert (await client.range("/k/", prefix=True, count_only=True)).revision == revision
        assert (await client.put("/more", "")).revision == revision + 1
    assert await asyncio.to_thread(cluster.wait_digests_equal) != digest


@pytest.mark.full
async def test_five_nodes_continue_with_two_killed(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "five")
    try:
        await asyncio.to_thread(cluster.start, 5)
        leader = await asyncio.to_thread(cluster.leader)
        async with writers(cluster.endpoints, 5) as running:
            await asyncio.sleep(1.0)
            killed_at = time.monotonic()
            await asyncio.to_thread(cluster.kill, leader)
            await asyncio.to_thread(cluster.kill, leader % 5 + 1)
            await asyncio.sleep(4.0)
            await asyncio.to_thread(cluster.recover)
        for writer in running:
            assert writer.longest_wait_s(killed_at) < GAP_S_MAX, writer.name
        for endpoint in cluster.endpoints:
            await check_kept(endpoint, running)
        await asyncio.to_thread(cluster.wait_digests_equal)
    finally:
        await asyncio.to_thread(cluster.close)
