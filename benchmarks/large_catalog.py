"""Measures a large catalog of services on three nodes: `python benchmarks/large_catalog.py`.

Each client registers 100 instances, and each service has 100 instances. The study prints the cost at rest, what a
killed leader and a restarted node do to the catalog, and the cost of deploying a service that 20 programs follow. It
exits with 1 if a live instance was removed, a write waited for more than a second without a fault, or a view was more
than a second behind the deployment.
"""

import argparse
import asyncio
import gc
import json
import logging
import multiprocessing
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import httpx

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.usage import cpu_s, resident_mib
from coordinator_client import aio
from tests.cluster.harness import Cluster

EACH = 100
"""The number of instances that each client registers, and that each service has."""
FOLLOWERS = 20
TIMEOUT_S = 60.0
SETTLE_S = 10.0
"""The time that programs need to close the resources that they only used while starting."""
REST_S = 20.0
FAULT_S = 25.0
"""How long the study watches for removed instances after a fault."""
POLL_S = 0.05
WAIT_S_MAX = 1.0
"""The longest time that a write may take, and that views may lag behind a deployment."""
LISTS = ("/api/v1/services", "/eureka/apps")
CONSUL_LISTS = ("/v1/catalog/services", "/v1/health/state/any")

Figures = dict[str, object]
Programs = Callable[[list[str], int, Connection], Coroutine[Any, Any, None]]


async def register(endpoints: list[str], count: int, pipe: Connection) -> None:
    """Registers instances, reports on `pipe` when it has finished, and keeps them registered."""
    hosts = count // EACH
    async with AsyncExitStack() as stack:
        for host in range(hosts):
            client = await stack.enter_async_context(aio.connect(endpoints, timeout_s=TIMEOUT_S))
            address = f"127.1.{host // 250}.{host % 250 + 1}"
            made = (
                client.register(f"s{(host + n) % hosts}", address, 8000 + n, id=f"i{host}-{n}")
                for n in range(EACH)
            )
            await asyncio.gather(*map(stack.enter_async_context, made))
        pipe.send(time.time())
        await asyncio.Event().wait()


async def follow(endpoints: list[str], count: int, pipe: Connection) -> None:
    """Opens views of the deployed service.

    Reports on `pipe` when they are open, and again when all of them show the service's last instance.
    """
    async with AsyncExitStack() as stack:
        views = []
        for _ in range(count):
            client = await stack.enter_async_context(aio.connect(endpoints, timeout_s=TIMEOUT_S))
            views.append(await stack.enter_async_context(client.discover("big")))
        balancers = [view.balancer() for view in views]
        pipe.send(time.time())
        while not all(view.instances()[-1].id == "last" for view in views):
            await asyncio.sleep(POLL_S)
        pipe.send(time.time())
        await asyncio.Event().wait()
        del balancers


def run_programs(programs: Programs, endpoints: list[str], count: int, pipe: Connection) -> None:
    """Runs `programs`; this is the main function of a child process."""
    logging.disable(logging.WARNING)
    gc.disable()  # Real programs have separate heaps, without common GC pauses.
    uvloop.run(programs(endpoints, count, pipe))


class Study:
    """A cluster, the programs, and a client that observes both."""

    def __init__(self, cluster: Cluster, client: aio.Client, stack: AsyncExitStack) -> None:
        self._cluster, self._client, self._stack = cluster, client, stack
        self._programs: list[int] = []
        self._waits_s: list[float] = []
        self._removed = 0
        self.missed: list[str] = []

    def _start(self, programs: Programs, count: int) -> Callable[[], Awaitable[float]]:
        """Starts a process; returns a function that waits for its next report."""
        context = multiprocessing.get_context("spawn")
        pipe, other = context.Pipe()
        arguments = (programs, self._cluster.endpoints, count, other)
        process = context.Process(target=run_programs, args=arguments)
        process.start()
        self._stack.callback(process.kill)
        other.close()
        assert process.pid is not None
        self._programs.append(process.pid)
        return lambda: asyncio.to_thread(pipe.recv)

    async def fill(self, count: int) -> None:
        """Registers the instances, and begins to observe."""
        began = time.time()
        rate = count / (await self._start(register, count)() - began)
        print(json.dumps({"instances": count, "registered_per_s": round(rate)}), flush=True)
        for observe in (self._count_removals, self._write):
            self._stack.callback(asyncio.create_task(observe()).cancel)
        await asyncio.sleep(SETTLE_S)

    async def _count_removals(self) -> None:
        async with self._client.watch("/services/s", prefix=True) as watch:
            async for batch in watch:
                self._removed += sum(
                    not event.is_put and b"/instances/" in event.kv.key for event in batch.events
                )

    async def _write(self) -> None:
        while True:
            began = time.monotonic()
            await self._client.put("/probe", "x")
            self._waits_s.append(time.monotonic() - began)
            await asyncio.sleep(POLL_S)

    def _nodes(self) -> list[int]:
        return [node.pid for node in self._cluster.nodes if node.pid]

    async def phase(
        self, name: str, act: Awaitable[Figures | None], *, fault: bool = False
    ) -> None:
        """Awaits `act`, and prints the figures that were measured meanwhile."""
        used_s = {pid: cpu_s([pid]) for pid in (*self._nodes(), *self._programs)}
        began, removed = time.monotonic(), self._removed
        self._waits_s.clear()
        more = await act
        await asyncio.sleep(10 * POLL_S)
        passed_s = time.monotonic() - began
        slowest_s = max(self._waits_s, default=passed_s)

        def cores(pids: list[int]) -> float:
            return round((cpu_s(pids) - sum(used_s.get(pid, 0) for pid in pids)) / passed_s, 3)

        figures = {
            "phase": name,
            "s": round(passed_s, 1),
            "removed": self._removed - removed,
            "slowest_write_s": round(slowest_s, 2),
            "cores_of_nodes": cores(self._nodes()),
            "cores_of_programs": cores(self._programs),
            "mib_of_nodes": [round(resident_mib(pid)) for pid in self._nodes()],
        }
        print(json.dumps(figures | (more or {})), flush=True)
        if self._removed and not any("removed" in each for each in self.missed):
            self.missed.append(f"{name}: live instances were removed")
        if slowest_s > WAIT_S_MAX and not fault:
            self.missed.append(f"{name}: a write waited {slowest_s:.1f} s")

    async def _fetch(self) -> Figures:
        node, found = self._cluster.nodes[0], Figures()
        urls = dict.fromkeys(LISTS, node.client) | dict.fromkeys(
            CONSUL_LISTS, node.gateways["consul"]
        )
        async with httpx.AsyncClient(timeout=2 * TIMEOUT_S, trust_env=False) as http:
            for path, address in urls.items():
                began = time.monotonic()
                reply = await http.get(f"http://{address}{path}")
                size = f"{reply.status_code}, {len(reply.content) >> 10} KiB"
                found[path] = f"{size} in {time.monotonic() - began:.1f} s"
        return found

    async def _fault(self, act: Callable[[int], None], number: int) -> None:
        await asyncio.to_thread(act, number)
        await asyncio.sleep(FAULT_S)

    async def faults(self) -> None:
        """Fetches the whole catalog, kills the leader, and starts it again."""
        cluster = self._cluster
        await self.phase("the whole catalog is fetched", self._fetch())
        leader = await asyncio.to_thread(cluster.leader)
        await self.phase("the leader is killed", self._fault(cluster.kill, leader), fault=True)
        await self.phase("it restarts", self._fault(cluster.restart, leader), fault=True)

    async def deployment(self, count: int) -> None:
        """Replaces the instances of a service one by one, while programs follow it."""
        client, enter = self._client, self._stack.enter_async_context
        old = [client.register("big", "127.2.0.1", 20000 + n, id=f"old{n}") for n in range(count)]
        await asyncio.gather(*(each.open() for each in old))
        reported = self._start(follow, FOLLOWERS)

        async def open_views() -> None:
            await reported()

        async def deploy() -> Figures:
            for number in range(count):
                await enter(client.register("big", "127.2.0.1", 10000 + number, id=f"new{number}"))
                await old.pop().close()
            await enter(client.register("big", "127.2.0.1", 9, id="last"))
            ended = time.time()
            behind_s = await asyncio.wait_for(reported(), 2 * TIMEOUT_S) - ended
            if behind_s > WAIT_S_MAX:
                self.missed.append(f"views were {behind_s:.1f} s behind the deployment")
            return {"views_behind_s": round(behind_s, 2)}

        await self.phase(f"{FOLLOWERS} programs open a view of {count}", open_views())
        await self.phase("deployment", deploy())


async def measure(cluster: Cluster, options: argparse.Namespace) -> list[str]:
    """Returns the targets that were missed."""
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(
            aio.connect(cluster.endpoints, timeout_s=TIMEOUT_S)
        )
        study = Study(cluster, client, stack)
        await study.fill(options.instances)
        await study.phase("at rest", asyncio.sleep(REST_S))
        if not options.rest:
            await study.faults()
            await study.deployment(options.deployed)
        return study.missed


def main() -> None:
    """Prints a line for each phase; exits with 1 if a target is missed."""
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--instances", type=int, default=100_000)
    parser.add_argument(
        "--deployed", type=int, default=1_000, help="instances of the deployed service"
    )
    parser.add_argument("--rest", action="store_true", help="only measure the cost at rest")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder) / "cluster")
        try:
            cluster.start(3)
            missed = uvloop.run(measure(cluster, options))
        finally:
            cluster.close()
    sys.exit("; ".join(missed) or None)


if __name__ == "__main__":
    main()
