"""What a change costs the nodes for xDS streams, beside views of the library: `python benchmarks/xds_streams.py`.

Each stream and each view has a connection of its own. The streams follow one service and the views another, of the same
size. The two services change in alternating slices, so that a busy machine affects both alike. The study prints the
processor time of all nodes for one change, beyond that at rest. It exits with 1 if streams cost over twice as much.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import logging
import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import AsyncExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import grpc
import uvloop

from benchmarks.comparison.usage import used_s
from coordinator_client import aio
from tests.clients.xds.wire import XdsStream
from tests.cluster.harness import Cluster
from tests.waiting import until

TIMEOUT_S = 120.0
CHANGES = 6
"""In one slice."""
REST_S = 1.0
RATIO_MAX = 2.0


class Study:
    """A cluster and the followers of the services `streams` and `views`."""

    def __init__(self, cluster: Cluster, client: aio.Client, stack: AsyncExitStack) -> None:
        self._cluster, self._client, self._stack = cluster, client, stack
        self._views: list[aio.ServiceView] = []
        self._updates: list[int] = []
        """How many each stream has acknowledged."""
        self._changes = {"streams": 0, "views": 0}

    async def start(self, followers: int, instances: int) -> None:
        """Returns when all followers have the first list."""
        enter, endpoints = self._stack.enter_async_context, self._cluster.endpoints
        for service in self._changes:
            for number in range(instances):
                await self._put(service, number, 1 + number)
        for number in range(followers):
            endpoint = endpoints[number % len(endpoints)]
            client = await enter(aio.connect(endpoint, timeout_s=TIMEOUT_S))
            self._views.append(await enter(client.discover("views")))
            own_connection = [("grpc.use_local_subchannel_pool", 1)]
            channel = await enter(grpc.aio.insecure_channel(endpoint, own_connection))
            self._updates.append(0)
            self._stack.callback(asyncio.create_task(self._follow(channel, number)).cancel)
        await until(lambda: all(self._updates), TIMEOUT_S)

    async def _put(self, service: str, number: int, port: int) -> None:
        instance = {"address": "192.0.2.1", "port": port, "zone": f"zone-{number % 3}"}
        await self._client.put(f"/services/{service}/instances/{number}", json.dumps(instance))

    async def _follow(self, channel: grpc.aio.Channel, number: int) -> None:
        stream = XdsStream(channel, zone=f"zone-{number // 3 % 3}")
        await stream.ask("streams")
        while await stream.read():
            await stream.ask("streams")
            self._updates[number] += 1

    def _arrived(self, service: str, port: int) -> Callable[[], bool]:
        if service == "streams":
            return lambda: min(self._updates) > self._changes[service]
        return lambda: all(view.instances()[0].port == port for view in self._views)

    async def _change(self, service: str) -> None:
        for _ in range(CHANGES):
            self._changes[service] += 1
            await self._put(service, 0, port := 30_000 + self._changes[service])
            await until(self._arrived(service, port), TIMEOUT_S)
        # For the last acknowledgements.
        await asyncio.sleep(0.2)

    async def slice_ms(self, service: str) -> float:
        """Returns the processor time for one change of a service."""
        pids = [node.pid or 0 for node in self._cluster.nodes]
        resting_s, rested_s = await used_s(pids, asyncio.sleep(REST_S))
        changing_s, passed_s = await used_s(pids, self._change(service))
        return 1000 * (sum(changing_s) - sum(resting_s) * passed_s / rested_s) / CHANGES


async def measure(cluster: Cluster, options: argparse.Namespace) -> float:
    """Prints the medians of the slices, and returns their ratio."""
    async with (
        aio.connect(cluster.endpoints, timeout_s=TIMEOUT_S) as client,
        AsyncExitStack() as stack,
    ):
        study = Study(cluster, client, stack)
        await study.start(options.followers, options.instances)
        slices = [
            (await study.slice_ms("streams"), await study.slice_ms("views"))
            for _ in range(options.slices)
        ]
        streams_ms, views_ms = map(statistics.median, zip(*slices, strict=True))
        figures = {"streams_ms": streams_ms, "views_ms": views_ms, "ratio": streams_ms / views_ms}
        print(json.dumps({name: round(value, 2) for name, value in figures.items()}), flush=True)
    return float(streams_ms / views_ms)


def main() -> None:
    """Prints one line of JSON."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--followers", type=int, default=1_000, help="of each kind")
    parser.add_argument("--instances", type=int, default=20, help="of each service")
    parser.add_argument("--slices", type=int, default=7, help="of each kind")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    gc.disable()  # Real programs don't share a heap, so they don't share its pauses.
    with tempfile.TemporaryDirectory() as folder, closing(Cluster(Path(folder) / "c")) as cluster:
        cluster.start(3)
        if uvloop.run(measure(cluster, options)) > RATIO_MAX:
            sys.exit(f"streams cost more than {RATIO_MAX:g} times as much as views")


if __name__ == "__main__":
    main()
