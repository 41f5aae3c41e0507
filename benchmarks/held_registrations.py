"""Compares held registrations with those of the client library: `python benchmarks/held_registrations.py`.

Each program has a connection of its own, and registers one instance with default settings. There is a cluster for each
way to register. All run side by side, so the CPU time of their nodes at rest is measured in the same slices. Then the
leader of each cluster is killed, and the instances that were removed are counted.
"""

import asyncio
import contextlib
import gc
import itertools
import json
import logging
import multiprocessing
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from multiprocessing.connection import Connection
from pathlib import Path

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import coordinator_client
from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.usage import cpu_s, resident_mib
from coordinator_client import aio
from coordinator_client._model.calls import Method
from coordinator_client._transport.failures import CallFailed
from coordinator_client._transport.link_async import Link
from coordinator_client.pb import registry_pb2
from tests.cluster.harness import Cluster

HOLD = Method("/coordinator.v1.Registry/Hold", registry_pb2.HoldRequest, registry_pb2.HoldResponse)
SILENCE_S = 5.0
PAUSE_S = 0.1
STARTING_MAX = 16
INSTANCES_PER_SERVICE = 5
START_S_MAX = 300
SLICE_S = 10.0
SETTLE_S = 15.0
FAULT_S = 25.0
"""How long the study waits for removals after killing the leader. It is longer than two TTLs."""
FEWER_FILES = ("REDIS", "ZOOKEEPER", "EUREKA", "CONSUL")


def _rotation(endpoints: Sequence[str], number: int) -> itertools.islice[str]:
    return itertools.islice(itertools.cycle(endpoints), number % len(endpoints), None)


async def _library(endpoints: Sequence[str], service: str, number: int, up: asyncio.Event) -> None:
    client = aio.connect(endpoints, timeout_s=60)
    async with client.register(service, "127.0.0.1", 8000, id=f"i{number}"):
        up.set()
        await asyncio.Event().wait()


async def _http(endpoints: Sequence[str], service: str, number: int, up: asyncio.Event) -> None:
    body = json.dumps({"address": "127.0.0.1", "port": 8000})
    for node in _rotation(endpoints, number):
        host, _, port = node.rpartition(":")
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection(host, int(port))
            with contextlib.closing(writer):
                writer.write(
                    f"POST /api/v1/services/{service}/i{number}/hold HTTP/1.1\r\nHost: {node}\r\n"
                    f"Connection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
                )
                while received := await asyncio.wait_for(reader.read(4096), SILENCE_S):
                    if b"event: registered" in received:
                        up.set()
        await asyncio.sleep(PAUSE_S)


async def _grpc(endpoints: Sequence[str], service: str, number: int, up: asyncio.Event) -> None:
    instance = {"service": service, "id": f"i{number}", "address": "127.0.0.1", "port": 8000}
    for node in _rotation(endpoints, number):
        link = Link(node, transport="http2")
        link.allow(SILENCE_S)
        stream = link.open_stream(HOLD)
        with contextlib.suppress(CallFailed, TimeoutError):
            stream.send(registry_pb2.HoldRequest(instance=instance))
            while await stream.next(SILENCE_S):
                up.set()
        link.rest(disconnect=True)
        await asyncio.sleep(PAUSE_S)


WAYS = {"library": _library, "http": _http, "grpc": _grpc}


def _run_programs(way: str, endpoints: Sequence[str], count: int, parent: Connection) -> None:
    """Runs the programs until the parent is gone."""
    logging.disable()
    # Real programs share neither the pauses of one garbage collector, nor the CPU time that Linux gives to one session.
    gc.disable()
    os.setsid()

    async def run() -> None:
        waiting, programs = iter(range(count)), []

        async def start_some() -> None:
            for number in waiting:
                service, up = f"s{number // INSTANCES_PER_SERVICE}", asyncio.Event()
                programs.append(asyncio.create_task(WAYS[way](endpoints, service, number, up)))
                await up.wait()

        await asyncio.gather(*(start_some() for _ in range(STARTING_MAX)))
        parent.send("registered")
        await asyncio.to_thread(parent.poll, None)
        os._exit(0)

    uvloop.run(run())


def _pids(cluster: Cluster) -> list[int]:
    return [node.pid for node in cluster.nodes if node.pid is not None]


def _changes_after_kill(cluster: Cluster, count: int) -> int:
    """Kills the leader; returns how many instances were removed, guarded or registered again."""
    with coordinator_client.connect(cluster.endpoints, timeout_s=60) as client:
        before = {
            each.key: each.mod_revision for each in client.range_all("/services/", prefix=True)
        }
        assert len(before) == 2 * count, len(before)
        cluster.kill(cluster.leader())
        time.sleep(FAULT_S)
        after = {
            each.key: each.mod_revision for each in client.range_all("/services/", prefix=True)
        }
    return len({key.rpartition(b"/")[2] for key in before if before[key] != after.get(key)})


def main() -> None:
    """Prints the results; exits with 1 if a held registration costs more than the library's, or is removed."""
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--programs", type=int, default=5000)
    parser.add_argument("--slices", type=int, default=3, help="periods of rest that are measured")
    options = parser.parse_args()
    # Lower the gateways' connection limits. If the limit on open files is low, the gateways would otherwise reserve the
    # descriptors that the programs need.
    os.environ.update({f"COORDINATOR_LIMITS_{name}_CONNECTIONS_MAX": "10" for name in FEWER_FILES})
    context, results = multiprocessing.get_context("spawn"), dict[str, dict[str, float]]()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
        clusters = {way: Cluster(Path(folder) / way) for way in WAYS}
        pipes = {}
        for way, cluster in clusters.items():
            running.callback(cluster.close)
            cluster.start(3)
            pipes[way], child = context.Pipe()
            running.callback(pipes[way].close)
            began, arguments = time.monotonic(), (way, cluster.endpoints, options.programs, child)
            context.Process(target=_run_programs, args=arguments).start()
            child.close()
            if not pipes[way].poll(START_S_MAX):
                sys.exit(f"{way}: the programs were not registered within {START_S_MAX} s")
            print(f"{way}: {pipes[way].recv()}", file=sys.stderr)
            results[way] = {"start_s": round(time.monotonic() - began, 1)}
        time.sleep(SETTLE_S)
        readings = []
        for number in range(options.slices + 1):
            time.sleep(SLICE_S if number else 0)
            readings.append({way: cpu_s(_pids(each)) for way, each in clusters.items()})
        for way, cluster in clusters.items():
            used_s = statistics.median(b[way] - a[way] for a, b in itertools.pairwise(readings))
            results[way]["cores_at_rest"] = round(used_s / SLICE_S, 3)
            results[way]["node_mib"] = round(max(map(resident_mib, _pids(cluster))))
        for way, cluster in clusters.items():
            results[way]["removed"] = _changes_after_kill(cluster, options.programs)
            pipes[way].close()
            cluster.stop()
            print(json.dumps({"way": way, **results[way]}), flush=True)
    library = results.pop("library")["cores_at_rest"]
    sys.exit(any(each["cores_at_rest"] > library or each["removed"] for each in results.values()))


if __name__ == "__main__":
    main()
