"""Measures how a cluster scales: `python benchmarks/scaling.py`.

It varies the number of nodes, keys, watchers and sessions, and the size of values, and prints a table for each.
Clients and nodes share the machine, so with more nodes, each has less CPU time.
"""

import argparse
import asyncio
import os
import random
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from http.client import HTTPConnection
from pathlib import Path

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.comparison.usage import cpu_s, peak_resident_mib, resident_mib
from coordinator.settings.core import Limits
from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator_client import aio
from tests.support.ports import find_base_port

CALLERS = 64
CLIENTS = 8
KEYS_PER_FILL = 100
RANDOM_BYTES = 64 << 20
"""The size of the random data from which values are cut, so that snapshots can't compress them."""
SESSION_TTL_S = 30.0
SNAPSHOTS_INSTALLED = 5
MISSED_VALUE_BYTES = 4_096
CALM_S = 3.0


class Bench:
    """A running cluster."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.endpoints = [node.client for node in cluster.nodes]
        self.pids = [node.pid for node in cluster.nodes if node.pid is not None]

    def connect(self, number: int | None = None) -> aio.Client:
        """Returns a client. If `number` is given, the client tries the node with that number first."""
        if number is None:
            return aio.connect(self.endpoints)
        at = number % len(self.endpoints)
        return aio.connect([*self.endpoints[at:], *self.endpoints[:at]], shuffle=False)

    def cpu_s(self) -> float:
        """Returns the CPU time that all nodes have used so far, in seconds."""
        return cpu_s(self.pids)

    def memory_mib(self) -> float:
        """Returns the memory use of the largest node, in MiB."""
        return max(map(resident_mib, self.pids))


@asynccontextmanager
async def cluster_of(nodes: int) -> AsyncIterator[Bench]:
    """Runs a cluster; enters the block when it has a leader."""
    with tempfile.TemporaryDirectory(prefix="scaling-") as folder:
        cluster = LocalCluster(Path(folder))
        await asyncio.to_thread(cluster.start, nodes, find_base_port(nodes))
        try:
            await asyncio.to_thread(cluster.wait_leader)
            yield Bench(cluster)
        finally:
            await asyncio.to_thread(cluster.stop)


async def closed_loop(
    seconds: float, callers: int, operation: Callable[[int, int], Awaitable[object]]
) -> tuple[float, float]:
    """Runs callers with one operation at a time each; returns operations per second and the median time in ms."""
    times: list[float] = []
    began = time.perf_counter()

    async def call(number: int) -> None:
        count = 0
        while (start := time.perf_counter()) < began + seconds:
            await operation(number, count)
            times.append(time.perf_counter() - start)
            count += 1

    await asyncio.gather(*(call(number) for number in range(callers)))
    return len(times) / (time.perf_counter() - began), 1_000 * statistics.median(times)


async def fill(client: aio.Client, count: int, value: int = 128) -> None:
    """Creates keys with values of this size that can't be compressed, many in each transaction."""
    starts = iter(range(0, count, KEYS_PER_FILL))

    async def run() -> None:
        for start in starts:
            txn = client.txn()
            puts = [
                aio.Put(f"/kept/{i:07}", os.urandom(value))
                for i in range(start, min(start + KEYS_PER_FILL, count))
            ]
            await txn.then(*puts).commit()

    await asyncio.gather(*(run() for _ in range(4)))


async def loads(bench: Bench, seconds: float, value: bytes) -> list[str]:
    """Measures puts and reads; returns the results as cells of a table."""
    client = bench.connect()

    async def put(caller: int, count: int) -> None:
        await client.put(f"/scaling/{caller}/{count % 100}", value)

    async def get(caller: int, count: int) -> None:
        await client.get(f"/scaling/{caller}/{count % 100}")

    await closed_loop(0.5, CALLERS, put)
    before = bench.cpu_s()
    puts, put_ms = await closed_loop(seconds, CALLERS, put)
    cpu_us = 1e6 * (bench.cpu_s() - before) / (puts * seconds)
    _, alone_ms = await closed_loop(seconds, 1, put)
    gets, _ = await closed_loop(seconds, CALLERS, get)
    await client.close()
    return [f"{puts:,.0f}", f"{put_ms:.1f}", f"{cpu_us:.0f}", f"{alone_ms:.2f}", f"{gets:,.0f}"]


LOADS = ["puts/s", "median, ms", "CPU of all nodes per put, us", "one caller, ms", "reads/s"]


async def by_nodes(seconds: float, counts: Sequence[int]) -> None:
    rows = []
    for count in counts:
        async with cluster_of(count) as bench:
            rows.append([str(count), *await loads(bench, seconds, b"x" * 128)])
    show("Nodes", ["nodes", *LOADS], rows)


async def by_value(seconds: float, sizes: Sequence[int]) -> None:
    rows = []
    async with cluster_of(3) as bench:
        for size in sizes:
            rows.append([f"{size:,} B", *await loads(bench, seconds, b"x" * size)])
    show("Size of values", ["value", *LOADS], rows)


async def by_keys(seconds: float, counts: Sequence[int]) -> None:
    rows = []
    for count in counts:
        async with cluster_of(3) as bench:
            client = bench.connect()
            await fill(client, count)
            await client.close()
            cells = await loads(bench, seconds, b"x" * 128)
            rows.append([f"{count:,}", *cells, f"{bench.memory_mib():,.0f}"])
    show("Number of keys", ["keys", *LOADS, "memory of a node, MiB"], rows)


async def by_still_keys(counts: Sequence[int], value: int) -> None:
    """Shows what keys that nobody writes add to the cost of a put on one node, snapshots included."""
    rows = []
    for count in counts:
        async with cluster_of(1) as bench:
            client = bench.connect()
            await fill(client, count, value)
            rows.append([f"{count:,}", *await between_snapshots(bench, client, value)])
            await client.close()
    head = ["keys", "puts between two snapshots", "CPU of the node per put, us"]
    show(
        f"Keys that lie still, values of {value:,} B",
        [*head, "median, ms", "p99, ms", "longest, ms", "changes of leader"],
        rows,
    )


async def between_snapshots(bench: Bench, client: aio.Client, value: int) -> list[str]:
    """Writes 1,000 keys again and again, from the end of a snapshot to the end of the next one.

    Before the measurement, the keys are written until history has its full size.
    """
    times: list[float] = []
    content = os.urandom(RANDOM_BYTES)
    status = await client.status()
    term, ended = status.term, False

    async def call(caller: int) -> None:
        while not ended:
            place = random.randrange(RANDOM_BYTES - value)
            start = time.perf_counter()
            await client.put(f"/scaling/{caller}/{len(times) % 16}", content[place : place + value])
            times.append(time.perf_counter() - start)

    async def next_snapshot() -> None:
        before = (await client.status()).snapshot_index
        while (await client.status()).snapshot_index == before:
            await asyncio.sleep(0.1)

    callers = [asyncio.create_task(call(number)) for number in range(CALLERS)]
    while (await client.status()).compacted_revision < status.revision:
        await asyncio.sleep(0.1)
    await next_snapshot()
    times.clear()
    cpu_before = bench.cpu_s()
    await next_snapshot()
    cpu_us = 1e6 * (bench.cpu_s() - cpu_before) / len(times)
    ordered = sorted(times)
    ended = True
    await asyncio.gather(*callers)
    elections = (await client.status()).term - term
    shown = [ordered[len(ordered) // 2], ordered[len(ordered) * 99 // 100], ordered[-1]]
    return [
        f"{len(ordered):,}",
        f"{cpu_us:.0f}",
        *(f"{1_000 * each:.1f}" for each in shown),
        str(elections),
    ]


async def by_paused_follower(counts: Sequence[int], value: int) -> None:
    """Compares the memory of a follower that has installed several snapshots with that of the other follower."""
    rows = []
    for count in counts:
        async with cluster_of(3) as bench:
            rows.append([f"{count:,}", *await paused_follower(bench, count, value)])
    head = ["keys", "other follower, MiB", "paused follower, MiB", "its peak, MiB"]
    show(
        f"A follower that falls behind, values of {value:,} B",
        [*head, "time to catch up, s", "changes of leader"],
        rows,
    )


async def paused_follower(bench: Bench, count: int, value: int) -> list[str]:
    """Pauses a follower several times, each time until the leader no longer has the entries that it missed."""
    async with bench.connect() as client:
        await fill(client, count, value)
        status = await client.status()
    nodes = bench.cluster.nodes
    paused, other = (at for at, node in enumerate(nodes) if node.name != status.leader_name)
    missed = 3 * Limits().journal_size_bytes_max // 2 // MISSED_VALUE_BYTES
    times = []
    async with (
        aio.connect(bench.endpoints[other]) as client,
        aio.connect(bench.endpoints[paused]) as follower,
    ):
        while snapshots_received(nodes[paused].http) < SNAPSHOTS_INSTALLED:
            bench.cluster.pause(paused + 1)
            for _ in range(missed // 1_000):
                await fill(client, 1_000, MISSED_VALUE_BYTES)
            revision = (await client.status()).revision
            bench.cluster.resume(paused + 1)
            began = time.perf_counter()
            while (await follower.status()).revision < revision:
                await asyncio.sleep(0.1)
            times.append(time.perf_counter() - began)
        elections = (await client.status()).term - status.term
    # The replaced state is freed in small steps.
    memory = float("inf")
    while memory > (memory := resident_mib(bench.pids[paused])):
        await asyncio.sleep(CALM_S)
    sizes = resident_mib(bench.pids[other]), memory, peak_resident_mib(bench.pids[paused])
    return [*(f"{size:,.0f}" for size in sizes), f"{statistics.median(times):.1f}", str(elections)]


def snapshots_received(http_address: str) -> float:
    """Returns how many snapshots a node has received from leaders."""
    with closing(HTTPConnection(http_address, timeout=60)) as connection:
        connection.request("GET", "/metrics")
        metrics = connection.getresponse().read().decode()
    return float(metrics.partition("\ncoordinator_snapshots_received_total ")[2].split()[0])


async def by_watchers(counts: Sequence[int]) -> None:
    rows = []
    for count in counts:
        async with cluster_of(3) as bench:
            rows.append([f"{count:,}", *await watched(bench, count)])
    head = ["watchers", "open, s", "one change to the median watcher, ms", "to the last one, ms"]
    show("Watchers of one prefix", [*head, "CPU of all nodes while idle, % of a core"], rows)


async def watched(bench: Bench, count: int) -> list[str]:
    clients = [bench.connect(number) for number in range(CLIENTS)]
    writer = bench.connect()
    began = time.perf_counter()
    watches = await asyncio.gather(
        *(clients[i % CLIENTS].watch("/w/", prefix=True).open() for i in range(count))
    )
    opened_s = time.perf_counter() - began
    medians, lasts = [], []
    for number in range(9):
        start = time.perf_counter()
        arrivals: list[float] = []

        async def take(watch: aio.Watch, arrivals: list[float] = arrivals) -> None:
            await watch.next(60)
            arrivals.append(time.perf_counter())

        taking = [asyncio.create_task(take(watch)) for watch in watches]
        await asyncio.sleep(0)
        start = time.perf_counter()
        await writer.put("/w/key", str(number))
        await asyncio.gather(*taking)
        medians.append(1_000 * (statistics.median(arrivals) - start))
        lasts.append(1_000 * (max(arrivals) - start))
    before = bench.cpu_s()
    await asyncio.sleep(5)
    idle = 100 * (bench.cpu_s() - before) / 5
    for client in (*clients, writer):
        await client.close()
    times = [statistics.median(medians), statistics.median(lasts)]
    return [f"{opened_s:.2f}", *(f"{ms:.1f}" for ms in times), f"{idle:.1f}"]


async def by_sessions(counts: Sequence[int]) -> None:
    rows = []
    for count in counts:
        async with cluster_of(3) as bench:
            rows.append([f"{count:,}", *await held(bench, count)])
    head = ["sessions", "opens/s", "CPU of all nodes while held, % of a core"]
    show(
        f"Sessions with a TTL of {SESSION_TTL_S:.0f} s",
        [*head, "CPU of the clients, % of a core", "lost", "memory of a node, MiB"],
        rows,
    )


async def held(bench: Bench, count: int) -> list[str]:
    clients = [bench.connect(number) for number in range(CLIENTS)]
    began = time.perf_counter()
    numbers = iter(range(count))
    sessions: list[aio.Session] = []

    async def open_some() -> None:
        for number in numbers:
            sessions.append(await clients[number % CLIENTS].session(SESSION_TTL_S).open())

    await asyncio.gather(*(open_some() for _ in range(CALLERS)))
    opens = count / (time.perf_counter() - began)
    await asyncio.sleep(SESSION_TTL_S / 3)
    nodes_s, own_s = bench.cpu_s(), cpu_s([os.getpid()])
    await asyncio.sleep(SESSION_TTL_S)
    shares = [
        100 * spent / SESSION_TTL_S
        for spent in (bench.cpu_s() - nodes_s, cpu_s([os.getpid()]) - own_s)
    ]
    lost = sum(session.lost.is_set() for session in sessions)
    memory = bench.memory_mib()
    for client in clients:
        await client.close()
    return [f"{opens:,.0f}", *(f"{share:.1f}" for share in shares), str(lost), f"{memory:,.0f}"]


def show(title: str, head: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Prints a table."""
    print(f"\n### {title}\n")
    print("| " + " | ".join(head) + " |")
    print("|" + "---|" * len(head))
    for row in rows:
        print("| " + " | ".join(row) + " |")
    sys.stdout.flush()


async def measure(options: argparse.Namespace) -> None:
    quick, seconds = options.quick, 1.0 if options.quick else options.seconds
    studies: dict[str, Callable[[], Awaitable[None]]] = {
        "nodes": lambda: by_nodes(seconds, (1, 3) if quick else (1, 3, 5, 7)),
        "value": lambda: by_value(seconds, (128, 16_384) if quick else (16, 128, 1_024, 16_384)),
        "keys": lambda: by_keys(seconds, (1_000,) if quick else (1_000, 100_000, 1_000_000)),
        "still": lambda: by_still_keys(
            (1_000,) if quick else (10_000, 100_000, 1_000_000), options.value
        ),
        "follower": lambda: by_paused_follower(
            (1_000,) if quick else (100_000, 1_000_000), options.value
        ),
        "watchers": lambda: by_watchers((100,) if quick else (100, 1_000, 10_000)),
        "sessions": lambda: by_sessions((500,) if quick else (1_000, 10_000, 50_000)),
    }
    for name in options.studies or studies:
        await studies[name]()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="measure less, in about two minutes")
    parser.add_argument("--seconds", type=float, default=5.0, help="length of each load")
    parser.add_argument(
        "--value",
        type=int,
        default=128,
        help="size of the values in the studies `still` and `follower`",
    )
    parser.add_argument(
        "studies",
        nargs="*",
        metavar="STUDY",
        help="nodes, value, keys, still, follower, watchers, sessions",
    )
    options = parser.parse_args()
    # A million keys of 4 KiB are more than a node holds by default.
    os.environ["COORDINATOR_LIMITS_STATE_SIZE_BYTES_MAX"] = str(1 << 36)
    uvloop.run(measure(options))


if __name__ == "__main__":
    main()
