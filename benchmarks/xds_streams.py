"""Compares the nodes' cost of xDS streams and of the library's views: `python benchmarks/xds_streams.py`.

One cluster serves xDS streams, which grpcio opens and which acknowledge each update. Another cluster serves the
library's views of a service. Each stream or view has its own connection. The service changes in the two clusters in
alternating time slices, so that a busy machine affects both alike. The study prints the CPU time of all nodes for one
change, minus the time of a cluster without changes. It exits with 1 if streams cost over twice as much as views.
"""

import argparse
import asyncio
import gc
import json
import logging
import sys
import tempfile
from contextlib import AsyncExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import grpc
import uvloop

from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.usage import used_s
from coordinator_client import aio
from tests.clients.xds.wire import XdsStream
from tests.cluster.harness import Cluster
from tests.support.waiting import until

SERVICE = "payments"
TIMEOUT_S = 120.0
CHANGES = 10
"""The number of changes in one time slice."""
FIRST_PORT = 30_000
"""Each change gives the first instance the next port."""
RATIO_MAX = 2.0


class Side:
    """A cluster, and the followers of its service."""

    def __init__(self, cluster: Cluster, stack: AsyncExitStack) -> None:
        self.pids = [node.pid or 0 for node in cluster.nodes]
        self._endpoints, self._stack = cluster.endpoints, stack
        self._client: aio.Client
        self._changes = 0
        self.busy_s = self.busy_for_s = self.resting_s = self.resting_for_s = 0.0

    async def _follow(self, endpoint: str, zone: str) -> None:
        raise NotImplementedError

    def _is_current(self) -> bool:
        raise NotImplementedError

    async def _connect(self, endpoints: str | list[str]) -> aio.Client:
        return await self._stack.enter_async_context(aio.connect(endpoints, timeout_s=TIMEOUT_S))

    async def _put(self, number: int, port: int) -> None:
        instance = {"address": "192.0.2.1", "port": port, "zone": f"zone-{number % 3}"}
        await self._client.put(f"/services/{SERVICE}/instances/{number}", json.dumps(instance))

    async def start(self, followers: int, instances: int) -> None:
        """Returns when all followers have the first list."""
        self._client = await self._connect(self._endpoints)
        for number in range(instances):
            await self._put(number, FIRST_PORT - number)
        for number in range(followers):
            await self._follow(self._endpoints[number % 3], f"zone-{number // 3 % 3}")
        await until(self._is_current, TIMEOUT_S)

    async def change(self) -> None:
        """Makes the changes of one slice. After each change, it waits until all followers have received it."""
        for _ in range(CHANGES):
            self._changes += 1
            await self._put(0, FIRST_PORT + self._changes)
            await until(self._is_current, TIMEOUT_S)
        # Give the nodes time to process the last acknowledgements.
        await asyncio.sleep(0.5)

    def change_ms(self, idle_cores: float) -> float:
        """Returns the CPU time for one change, beyond that of an idle cluster."""
        return 1000 * (self.busy_s - idle_cores * self.busy_for_s) / self._changes


class Views(Side):
    def __init__(self, cluster: Cluster, stack: AsyncExitStack) -> None:
        super().__init__(cluster, stack)
        self._views: list[aio.ServiceView] = []

    async def _follow(self, endpoint: str, zone: str) -> None:
        client = await self._connect(endpoint)
        self._views.append(await self._stack.enter_async_context(client.discover(SERVICE)))

    def _is_current(self) -> bool:
        return all(view.instances()[0].port == FIRST_PORT + self._changes for view in self._views)


class Streams(Side):
    def __init__(self, cluster: Cluster, stack: AsyncExitStack, acknowledges: bool) -> None:
        super().__init__(cluster, stack)
        self._acknowledges = acknowledges
        self._updates: dict[XdsStream, int] = {}

    async def _follow(self, endpoint: str, zone: str) -> None:
        channel = grpc.aio.insecure_channel(endpoint, [("grpc.use_local_subchannel_pool", 1)])
        stream = XdsStream(await self._stack.enter_async_context(channel), zone)
        self._updates[stream] = 0
        self._stack.callback(asyncio.create_task(self._acknowledge(stream)).cancel)

    async def _acknowledge(self, stream: XdsStream) -> None:
        await stream.ask(SERVICE)
        while await stream.read():
            if self._acknowledges:
                await stream.ask(SERVICE)
            self._updates[stream] += 1

    def _is_current(self) -> bool:
        return min(self._updates.values()) > self._changes


async def measure(first: Cluster, second: Cluster, options: argparse.Namespace) -> bool:
    """Prints the figures; returns whether they meet the target."""
    async with AsyncExitStack() as stack:
        streams, views = (
            Streams(first, stack, not options.no_acknowledgements),
            Views(second, stack),
        )
        for side in (streams, views):
            await side.start(options.followers, options.instances)
        for busy, resting in ((streams, views), (views, streams)) * options.slices:
            times_s, passed_s = await used_s(busy.pids + resting.pids, busy.change())
            busy.busy_s += sum(times_s[:3])
            busy.busy_for_s += passed_s
            resting.resting_s += sum(times_s[3:])
            resting.resting_for_s += passed_s
        # Views cost more at rest, as they probe a silent connection. They don't probe while changes arrive, so the
        # lower idle cost is the baseline for both sides.
        idle_cores = min(side.resting_s / side.resting_for_s for side in (streams, views))
        streams_ms, views_ms = streams.change_ms(idle_cores), views.change_ms(idle_cores)
        ratio = streams_ms / views_ms
        figures = {"streams_ms": streams_ms, "views_ms": views_ms, "ratio": ratio}
        print(json.dumps({name: round(value, 2) for name, value in figures.items()}), flush=True)
    return 0 < ratio <= RATIO_MAX


def main() -> None:
    """Prints one line of JSON."""
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--followers", type=int, default=1_000, help="number of streams, and of views"
    )
    parser.add_argument("--instances", type=int, default=20)
    parser.add_argument("--slices", type=int, default=6, help="time slices for each cluster")
    parser.add_argument(
        "--no-acknowledgements",
        action="store_true",
        help="don't acknowledge xDS updates, to show what acknowledgements cost",
    )
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    gc.disable()  # Real programs have separate heaps, without common GC pauses.
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Cluster(Path(folder) / "streams")) as first,
        closing(Cluster(Path(folder) / "views")) as second,
    ):
        first.start(3)
        second.start(3)
        if not uvloop.run(measure(first, second, options)):
            sys.exit(f"streams must cost at most {RATIO_MAX:g} times as much as views")


if __name__ == "__main__":
    main()
