"""Offers the leader of three nodes more load than it can serve, on each port: `python benchmarks/overload.py`.

For each kind of load, the study starts a cluster with live instances, and measures the leader's capacity with a few
callers. Two floods follow:

- Thousands of patient callers wait for their answers, and ask again at once, or shortly after a refusal.
- Impatient callers begin requests at three times the capacity, whatever becomes of them. A request with a socket of its
  own is given up when too many newer ones wait.

All rates are per second of the leader's CPU time, since the load comes from a process on the same machine. `share` is
the served rate divided by the capacity; above 1, a request costs the node less in a flood. The study exits with 1 if
`share` is under a half, if there is an election, if a live instance is removed, or if a node is still slow five seconds
later.

With `--secure`, each new connection has a full TLS handshake with a client certificate, except for DNS. The
handshake's CPU time counts against `share`. The sender does not check the node's certificate, so that it can offer more
than the node serves. The HTTP API is called on the client port. The load `hellos` only exists in that mode: it sends a
recorded ClientHello and hangs up after the node's answer, which costs its sender almost nothing.
"""

import argparse
import asyncio
import contextlib
import json
import multiprocessing
import os
import resource
import sys
import tempfile
import time
from collections import Counter
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

from benchmarks.comparison import floods
from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.security import SECURE_HELP, Login, enable_users
from benchmarks.comparison.usage import cpu_s, peak_resident_mib
from coordinator_client import Put, Tls, aio, errors
from tests.cluster.harness import Cluster

assert sys.platform == "linux"  # as in floods.py

QUERY = f"/v1/health/service/{floods.CHANGING}?index={{index}}&wait=5s"
LOADS: dict[str, tuple[str, floods.Flood, int]] = {
    "views": ("client", floods.Calls(floods.VIEW), 30),
    "ranges": ("client", floods.Calls(floods.RANGE), 30),
    "writes": ("client", floods.Calls(floods.PUT), 300),
    "gets": ("client", floods.Gets(reuse=True), 60),
    "connections": ("client", floods.Gets(reuse=False), 60),
    "hellos": ("client", floods.Hellos(), 60),
    "rest": ("http", floods.Http(f"/api/v1/services/{floods.CHANGING}"), 60),
    "consul": ("consul", floods.Http(QUERY), 300),
    "eureka": ("eureka", floods.Http(f"/eureka/apps/{floods.CHANGING}"), 60),
    "zookeeper": ("zookeeper", floods.Znodes(), 60),
    "redis": ("redis", floods.Messages(), 60),
    "dns": ("dns", floods.DnsDatagrams(), 60),
    "dns-tcp": ("dns", floods.DnsStreams(), 60),
}
"""Maps each load to its port, its flood, and the number of callers that keep a node busy."""
INSTANCES, LIVE, CHANGING = 1_000, 30, 10
"""The numbers of instances of three services.

Views and ranges read the first service, live programs register the second, and the gateways read the third.
"""
CHANGE_PAUSE_S = 0.05
CAPACITY_S = 2.0
HANDSHAKES_S = 1.5
"""The wait for the first callers' TLS handshakes, which would make the capacity seem lower if they were measured."""
TICK_S = 0.005
BEGUN_PER_TICK_MAX = 100
WAITING_MAX = 3_000
"""The maximum number of unanswered requests of impatient callers."""
RETRY_S = 0.2
SHARE_MIN = 0.5
RECOVERY_S = 5.0
NORMAL_S = 0.25
"""The longest time for a put, a get and a new watch together after the recovery."""
DEFINITION = '{"address":"127.0.0.1","port":80}'


class Callers:
    """The callers of one flood. `pid` is the process id of the flooded node."""

    def __init__(self, flood: floods.Flood, pid: int) -> None:
        self._flood, self._pid = flood, pid
        self._counts = Counter[str]()
        self._patient = True

    def _begin(self) -> None:
        self._counts["offered"] += self._flood.begin()

    def ended(self, served: bool) -> None:
        self._counts["served" if served else "refused"] += 1
        if served:
            self._ask_again()
        elif self._patient:
            asyncio.get_running_loop().call_later(RETRY_S, self._ask_again)

    def _ask_again(self) -> None:
        if self._patient:
            self._begin()

    async def add_patient(self, count: int) -> None:
        for number in range(count):
            self._begin()
            if number % 20 == 0:
                await asyncio.sleep(TICK_S)

    async def be_impatient(self, per_cpu_s: float) -> None:
        """Starts `per_cpu_s` requests per second of the node's CPU time, or fewer if this process is too slow."""
        self._patient, used_s, due = False, cpu_s([self._pid]), 0.0
        while True:
            await asyncio.sleep(0 if due >= 1 else TICK_S)
            before_s, used_s = used_s, cpu_s([self._pid])
            due = min(due + per_cpu_s * (used_s - before_s), WAITING_MAX)
            for _ in range(min(int(due), BEGUN_PER_TICK_MAX)):
                self._begin()
                due -= 1
            self._counts["given_up"] += self._flood.give_up(WAITING_MAX)

    async def rates(self, seconds: float) -> dict[str, float]:
        """Lets the load settle for half of `seconds`, and then measures its rates for `seconds`."""
        await asyncio.sleep(seconds / 2)
        self._counts = Counter(offered=0, served=0, refused=0)
        began, before_s = time.monotonic(), cpu_s([self._pid])
        await asyncio.sleep(seconds)
        used_s = max(cpu_s([self._pid]) - before_s, TICK_S)
        rates = {name: round(count / used_s) for name, count in self._counts.items()}
        return {**rates, "cores": round(used_s / (time.monotonic() - began), 2)}


async def offer(
    load: str,
    address: str,
    tls: Tls | None,
    pid: int,
    options: argparse.Namespace,
    pipe: Connection,
) -> None:
    """Runs the floods, and then sends their figures on `pipe`. The requests stay open until the process is killed."""
    port, flood, few = LOADS[load]
    callers = Callers(flood, pid)
    await flood.open(address, callers.ended, None if port == "dns" else tls)
    await callers.add_patient(few)
    if tls is not None:
        await asyncio.sleep(HANDSHAKES_S)
    capacity = (await callers.rates(CAPACITY_S))["served"]
    await callers.add_patient(options.callers - few)
    found = {"patient": await callers.rates(options.seconds)}
    task = asyncio.create_task(callers.be_impatient(options.factor * capacity))
    found["impatient"] = await callers.rates(options.seconds)
    task.cancel()
    for rates in found.values():
        rates["share"] = round(rates["served"] / capacity, 2) if capacity else 0
    pipe.send({"capacity": capacity, **found})
    await asyncio.Event().wait()


def run_offer(*arguments: Any) -> None:
    """The process that offers the load."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    uvloop.run(offer(*arguments))


async def fill(client: aio.Client, service: str, count: int) -> None:
    for first in range(0, count, 50):
        ids = range(first, min(first + 50, count))
        await (
            client.txn()
            .then(
                *(Put(f"/services/{service}/instances/i{n}", DEFINITION) for n in ids),
                *(Put(f"/services/{service}/state/i{n}", '{"status":"passing"}') for n in ids),
            )
            .commit()
        )


async def change(client: aio.Client, waits_s: list[float]) -> None:
    """Changes a service again and again, and notes how long each write takes."""
    while True:
        began = time.monotonic()
        state = json.dumps({"status": "passing", "note": str(began)})
        with contextlib.suppress(errors.CoordinatorError):
            await client.put(f"/services/{floods.CHANGING}/state/i0", state)
        waits_s.append(time.monotonic() - began)
        await asyncio.sleep(CHANGE_PAUSE_S)


async def answer_s(endpoint: str, tls: Tls | None) -> float:
    """Returns how long one node takes for a new client's put, get and watch; at most a few seconds."""
    began = time.monotonic()
    with contextlib.suppress(errors.CoordinatorError):
        async with aio.connect(endpoint, timeout_s=RECOVERY_S, tls=tls) as client:
            await client.put("/probe", "x")
            await client.get("/probe")
            async with client.watch("/probe"):
                return time.monotonic() - began
    return RECOVERY_S


async def definitions(client: aio.Client) -> set[tuple[bytes, int]]:
    """Returns the key and revision of each live instance. Removing or guarding an instance changes its revision."""
    found = await client.range("/services/live/instances/", prefix=True)
    return {(kv.key, kv.mod_revision) for kv in found.kvs}


def port_of(load: str, secure: bool) -> str:
    """Returns the port that is flooded. With TLS, only the client port serves the HTTP API."""
    port = LOADS[load][0]
    return "client" if secure and port == "http" else port


def term_of(cluster: Cluster) -> int:
    return max(status.term for status in cluster.statuses().values())


async def measure(cluster: Cluster, load: str, options: argparse.Namespace) -> dict[str, Any]:
    """Returns the figures of one kind of load."""
    endpoints, waits_s = cluster.endpoints, list[float]()
    login = Login.CERTIFICATE if options.secure else Login.NONE
    tls = enable_users(cluster.path, endpoints[0], login)[1].tls
    async with contextlib.AsyncExitStack() as stack:
        client = await stack.enter_async_context(aio.connect(endpoints, tls=tls))
        await fill(client, floods.LARGE, INSTANCES)
        await fill(client, floods.CHANGING, CHANGING)
        for number in range(LIVE):
            program = await stack.enter_async_context(aio.connect(endpoints, tls=tls))
            await stack.enter_async_context(program.register("live", "127.0.0.1", 8000 + number))
        live, term = await definitions(client), await asyncio.to_thread(term_of, cluster)
        stack.callback(asyncio.create_task(change(client, waits_s)).cancel)

        context = multiprocessing.get_context("spawn")
        pipe, other = context.Pipe()
        leader = cluster.nodes[await asyncio.to_thread(cluster.leader) - 1]
        arguments = (
            load,
            leader.addresses[port_of(load, options.secure)],
            tls,
            leader.pid,
            options,
            other,
        )
        process = context.Process(target=run_offer, args=arguments)
        process.start()
        stack.callback(process.kill)
        other.close()
        figures: dict[str, Any] = await asyncio.to_thread(pipe.recv)

        await asyncio.sleep(RECOVERY_S)
        after_s = max([await answer_s(endpoint, tls) for endpoint in endpoints])
        return figures | {
            "elections": await asyncio.to_thread(term_of, cluster) - term,
            "removed": len(live - await definitions(client)),
            "answer_after_s": round(after_s, 3),
            "slowest_write_s": round(max(waits_s), 2),
            "peak_mib": round(max(peak_resident_mib(n.pid) for n in cluster.nodes if n.pid)),
        }


def limit_connections(*flooded: str) -> None:
    """Lowers the connection limits of all ports but the `flooded` ones, to leave the file descriptors to those.

    A node that has too few descriptors for all its limits would lower every limit.
    """
    for port in ("client", "http", "consul", "eureka", "zookeeper", "redis"):
        name = f"COORDINATOR_LIMITS_{port.upper()}_CONNECTIONS_MAX".replace("CLIENT_", "")
        if port in flooded:
            os.environ.pop(name, None)
        else:
            os.environ[name] = "200"


def main() -> None:
    """Prints a line for each kind of load; exits with 1 if one misses a target."""
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "loads", nargs="*", metavar="LOAD", help=f"{', '.join(LOADS)}; default: all"
    )
    parser.add_argument("--seconds", type=float, default=15.0, help="how long a flood is measured")
    parser.add_argument("--callers", type=int, default=6_000, help="the number of patient callers")
    parser.add_argument(
        "--factor",
        type=float,
        default=3.0,
        help="the load that impatient callers offer, as a multiple of the capacity",
    )
    parser.add_argument("--secure", action="store_true", help=SECURE_HELP)
    options = parser.parse_args()
    loads = [load for load in LOADS if options.secure or load != "hellos"]
    if unknown := set(options.loads) - set(loads):
        parser.error(f"no such load in this mode: {', '.join(sorted(unknown))}")
    missed = False
    for load in options.loads or loads:
        # HTTP on the client port counts towards both limits.
        limit_connections(LOADS[load][0], port_of(load, options.secure))
        with tempfile.TemporaryDirectory() as folder:
            cluster = Cluster(Path(folder) / "cluster")
            try:
                cluster.start(3, tls=options.secure)
                found = uvloop.run(measure(cluster, load, options))
            finally:
                cluster.close()
        print(json.dumps({"load": load} | found), flush=True)
        missed |= bool(found["elections"] or found["removed"])
        missed |= min(found[each]["share"] for each in ("patient", "impatient")) < SHARE_MIN
        missed |= found["answer_after_s"] > NORMAL_S
    sys.exit(missed)


if __name__ == "__main__":
    main()
