"""The workloads in which the same ZooKeeper client calls both ZooKeeper and Coordinator.

The client calls the leader. Each watcher and each session has a connection of its own, spread over the members.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

from benchmarks.comparison.holding import Holding
from benchmarks.comparison.loops import VALUE, Step, closed_loop, key_of, prepare
from benchmarks.comparison.report import OURS, Sample
from benchmarks.comparison.systems import CoordinatorAsZooKeeper, ZooKeeper, until
from benchmarks.comparison.usage import cpu_s
from benchmarks.comparison.zookeeper_adapter import ZooKeeperAdapter
from benchmarks.comparison.zookeeper_client import PERSISTENT, SEQUENTIAL, ZooKeeperClient

Ensemble = CoordinatorAsZooKeeper | ZooKeeper
OF_ZOOKEEPER: dict[str, Callable[[Path], Ensemble]] = {
    OURS: CoordinatorAsZooKeeper,
    "zookeeper": ZooKeeper,
}
CALLERS = 64
CHILDREN, WATCHERS, SESSIONS = 100_000, 1_000, 5_000
QUICK_SHARE = 10
"""A quick run divides the numbers of children, watchers and sessions by this factor."""

MANY_CHILDREN = "ZooKeeper's create beside 100,000 children, 64 callers"
EVENTS = "ZooKeeper's events to 1,000 sessions"
HELD = "cores while 5,000 of ZooKeeper's sessions are held"


def _creates(client: ZooKeeperClient, parent: str = "/bench") -> Step:
    async def step(_: int) -> bool:
        await client.create(f"{parent}/new-", VALUE, SEQUENTIAL)
        return True

    return step


def _sets(client: ZooKeeperClient) -> Step:
    async def step(caller: int) -> bool:
        return await client.set(key_of(caller), VALUE) > 0

    return step


def _multis(client: ZooKeeperClient) -> Step:
    async def step(caller: int) -> bool:
        await client.set_all([key_of(caller), key_of(CALLERS + caller)], VALUE)
        return True

    return step


def _gets(client: ZooKeeperClient) -> Step:
    async def step(caller: int) -> bool:
        return (await client.get(key_of(caller)))[0] == VALUE

    return step


LOOPS: dict[str, Callable[[ZooKeeperClient], Step]] = {
    "ZooKeeper's set, 64 callers": _sets,
    "ZooKeeper's multi of two sets, 64 callers": _multis,
    "ZooKeeper's get, 64 callers": _gets,
    "ZooKeeper's create, 64 callers": _creates,
}
ZNODE_UNITS = {**dict.fromkeys((*LOOPS, MANY_CHILDREN), "ops/s"), EVENTS: "events/s", HELD: "cores"}


async def measure_znodes(
    system: Ensemble, rows: list[str], seconds: float, quick: bool
) -> dict[str, Sample]:
    """Measures rows with a client at the leader."""
    share, found = QUICK_SHARE if quick else 1, {}
    leader = system.endpoints[await system.find_leader()]
    client = await until(lambda: ZooKeeperClient.connect(leader))
    await prepare(ZooKeeperAdapter(client))
    await closed_loop(system, CALLERS, seconds, _sets(client))
    for row in filter(LOOPS.__contains__, rows):
        found[row] = await closed_loop(system, CALLERS, seconds, LOOPS[row](client))
    if EVENTS in rows:
        found[EVENTS] = await _events(system, client, WATCHERS // share, seconds)
    if MANY_CHILDREN in rows:
        await client.create("/crowded", b"")
        step = _creates(client, "/crowded")
        for _ in range(CHILDREN // share // 500):
            await asyncio.gather(*map(step, range(500)))
        found[MANY_CHILDREN] = await closed_loop(system, CALLERS, seconds, step)
    await client.close()
    if HELD in rows:
        holding = Holding(system, SESSIONS // share)
        try:
            await holding.open()
            found[HELD] = await holding.hold(2 * seconds)
        finally:
            await holding.close()
    return found


async def _events(system: Ensemble, writer: ZooKeeperClient, count: int, seconds: float) -> Sample:
    """Measures how many events per second reach `count` watchers.

    Each watcher has its own connection, and the connections are spread over the members. The next write starts when all
    watchers have received the previous one.
    """
    heard, everyone = 0, asyncio.Event()

    def hear(kind: int, path: str) -> None:
        nonlocal heard
        heard += 1
        if heard % count == 0:
            everyone.set()

    async with AsyncExitStack() as stack:
        for number in range(count):
            watcher = await ZooKeeperClient.connect(
                system.endpoints[number % len(system.endpoints)]
            )
            stack.push_async_callback(watcher.close)
            watcher.on_event = hear
            await watcher.add_watch(key_of(0), PERSISTENT)
        before, began = cpu_s(system.processes), time.perf_counter()
        while (elapsed := time.perf_counter() - began) < seconds:
            everyone.clear()
            await writer.set(key_of(0), VALUE)
            await asyncio.wait_for(everyone.wait(), 60)
        return Sample(heard / elapsed, cpu_us=(cpu_s(system.processes) - before) / heard * 1e6)
