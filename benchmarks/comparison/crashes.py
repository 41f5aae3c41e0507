"""Measures how long a subscribed caller still lists a program that was killed with SIGKILL.

The programs are real processes, which register with the usual client of each system. Twelve register as instances of
one service, and five of them are killed, at moments that are spread evenly over 10 s of their keep-alives or checks.
The caller has a view of the library, a watch of etcd's prefix or ZooKeeper's children, or a blocking query for Consul's
passing instances. Consul's programs register at the agent of its leader.
"""

import asyncio
import contextlib
import json
import statistics
import sys
from asyncio.subprocess import DEVNULL, Process
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from time import perf_counter
from typing import Any

from benchmarks.comparison.etcd_client import EtcdClient
from benchmarks.comparison.http_client import Connection
from benchmarks.comparison.registries import Consul, consul_client_python
from benchmarks.comparison.registry_loads import index_of
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import Coordinator, Etcd, Servers, ZooKeeper
from benchmarks.comparison.zookeeper_client import PERSISTENT, ZooKeeperClient
from coordinator_client import aio

CRASHED = "a crashed program leaves a caller's list"
PROGRAMS, KILLS = 12, 5
"""How many programs are started, and how many of them are killed.

Most survive, because Coordinator's guard keeps instances listed if a service loses most of them at once.
"""
CYCLE_S = 10.0
"""The longest interval between keep-alives or checks of any system.

The kills are spread evenly over this interval, because the result depends on when in it a program dies.
"""
TIMEOUT_S = 120.0

Command = list[str]
"""The command of a program, without its last argument, which is the id of its instance."""
Lists = AsyncIterator[set[str]]
"""Yields the instance ids that a caller lists, initially and after each change."""

_COORDINATOR = """
import signal, sys, coordinator_client
with coordinator_client.connect(sys.argv[1]) as client, client.register("web", "127.0.0.1", 80, id=sys.argv[2]):
    signal.pause()
"""
_ETCD = """
set -e
lease=$(etcdctl --endpoints "$0" lease grant 10 | cut -d ' ' -f 2)
etcdctl --endpoints "$0" put --lease "$lease" "/web/$1" 127.0.0.1:80
exec etcdctl --endpoints "$0" lease keep-alive "$lease"
"""
_ZOOKEEPER = """
import signal, sys, kazoo.client
client = kazoo.client.KazooClient(sys.argv[1])
client.start()
client.create("/web/" + sys.argv[2], b"127.0.0.1:80", ephemeral=True)
signal.pause()
"""
_CONSUL = """
import socket, sys, consul
server = socket.create_server(("127.0.0.1", 0))
address, port = server.getsockname()
agent = consul.Consul(*sys.argv[1].split(":")).agent
agent.service.register("web", sys.argv[2], address, port, check=consul.Check.tcp(address, port, "10s"))
while True:
    server.accept()[0].close()
"""


async def _on_coordinator(system: Coordinator) -> tuple[Command, Lists]:
    await (await system.connect()).close()

    async def lists() -> Lists:
        async with aio.connect(system.etcd_endpoints) as client, client.discover("web") as view:
            changes = view.changes()
            yield set()
            async for _ in changes:
                yield {instance.id for instance in view.instances()}

    return [sys.executable, "-c", _COORDINATOR, ",".join(system.etcd_endpoints)], lists()


async def _on_etcd(system: Etcd) -> tuple[Command, Lists]:
    client = await system.connect()
    assert isinstance(client, EtcdClient)

    async def lists() -> Lists:
        found = asyncio.Queue[set[str]]()
        try:
            await client.watch_names("/web/", found.put_nowait)
            yield set()
            while True:
                yield await found.get()
        finally:
            await client.close()

    return ["sh", "-c", _ETCD, ",".join(system.etcd_endpoints)], lists()


async def _on_zookeeper(system: ZooKeeper) -> tuple[Command, Lists]:
    await (await system.connect()).close()

    async def lists() -> Lists:
        client, changed = await ZooKeeperClient.connect(system.endpoints[0]), asyncio.Event()
        try:
            await client.create("/web", b"")
            client.on_event = lambda *_: changed.set()
            await client.add_watch("/web", PERSISTENT)
            while True:
                changed.clear()
                yield set(await client.children("/web"))
                await changed.wait()
        finally:
            await client.close()

    return [sys.executable, "-c", _ZOOKEEPER, ",".join(system.endpoints)], lists()


async def _on_consul(system: Consul) -> tuple[Command, Lists]:
    address = await system.address_of("consul")

    async def lists() -> Lists:
        index = 0
        with contextlib.closing(await Connection.open(address)) as connection:
            while True:
                reply = await connection.ask("GET", f"/v1/health/service/web?passing&index={index}")
                index = index_of(reply)
                yield {entry["Service"]["ID"] for entry in json.loads(reply.content)}

    return [consul_client_python(), "-c", _CONSUL, address], lists()


@dataclass(frozen=True)
class Way:
    """How programs register with a system, and how a caller follows them."""

    start: Callable[[Path], Servers]
    prepare: Callable[[Any], Awaitable[tuple[Command, Lists]]]
    client: str
    settings: str
    """`client` and `settings` are descriptions for the table in the manual."""


WAYS = {
    Coordinator.name: Way(
        Coordinator,
        _on_coordinator,
        "its library",
        "defaults: TTL of 10 s, disconnect grace of 1 s",
    ),
    Etcd.name: Way(Etcd, _on_etcd, "etcdctl", "lease of 10 s (no default)"),
    ZooKeeper.name: Way(ZooKeeper, _on_zookeeper, "kazoo", "default: session timeout of 10 s"),
    Consul.name: Way(Consul, _on_consul, "py-consul", "TCP check every 10 s (no default)"),
}


async def measure_crashes(system: Servers) -> Sample:
    """Returns the median time until a killed program is no longer listed, in seconds."""
    times_s = await times_until_gone(*await WAYS[system.name].prepare(system))
    return Sample(statistics.median(times_s))


async def times_until_gone(command: Command, lists: Lists) -> list[float]:
    """Starts programs and kills some; returns the time from each kill until a list lacks the program.

    Raises an ExceptionGroup if a program ends or leaves the list before it is due to be killed. Raises TimeoutError if
    the measurement takes too long.
    """
    came: dict[str, asyncio.Event] = defaultdict(asyncio.Event)
    left: dict[str, asyncio.Event] = defaultdict(asyncio.Event)

    async def follow() -> None:
        async for listed in lists:
            for id in listed:
                came[id].set()
            for id, event in came.items():
                if event.is_set() and id not in listed:
                    left[id].set()

    async def crash(id: str, program: Process, life_s: float) -> float:
        await came[id].wait()
        await asyncio.sleep(life_s)
        if program.returncode is not None or left[id].is_set():
            raise RuntimeError(f"the program {id} ended or left the list before it was killed")
        killed_s = perf_counter()
        program.kill()
        await left[id].wait()
        return perf_counter() - killed_s

    programs: dict[str, Process] = {}
    try:
        async with asyncio.timeout(TIMEOUT_S), asyncio.TaskGroup() as tasks:
            await anext(lists)
            following = tasks.create_task(follow())
            for id in (f"p{number}" for number in range(PROGRAMS)):
                programs[id] = await asyncio.create_subprocess_exec(*command, id, stdout=DEVNULL)
            # Each program lives for a whole cycle first, so that all have started before the first is killed.
            lives_s = [CYCLE_S * (1 + (number + 0.5) / KILLS) for number in range(KILLS)]
            crashes = [
                tasks.create_task(crash(id, programs[id], life_s))
                for id, life_s in zip(programs, lives_s, strict=False)
            ]
            await asyncio.wait(crashes)
            following.cancel()
    finally:
        for program in programs.values():
            with contextlib.suppress(ProcessLookupError):
                program.kill()
            await program.wait()
    return [each.result() for each in crashes]
