"""Measures how soon clients hear of a change over HTTP: `python benchmarks/http_watchers.py`.

Clients on all nodes watch a key as Server-Sent Events. Another client writes the key, as a web page would. The time is
measured from the beginning of that request until the last client has the event. Another figure is the CPU time that all
nodes take for a change.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import cast

import httpx

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.comparison.usage import cpu_s
from tests.cluster.harness import Cluster

KEY = "benchmark/colour"
TARGET_S = 0.1
"""The target for the median time until the last client has the event."""
PAUSE_S = 0.05
"""The pause between two changes."""


class Watcher(asyncio.Protocol):
    """A client that notes when it received each value."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._received = b""
        self._wanted = b"event: start"
        self._found = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        request = f"GET /api/v1/watch?key=/{KEY} HTTP/1.1\r\nHost: {self._host}\r\n\r\n"
        cast("asyncio.Transport", transport).write(request.encode())

    def data_received(self, data: bytes) -> None:
        self._received += data
        if self._wanted in self._received and not self._found.done():
            self._received = b""
            self._found.set_result(time.monotonic())

    def wait_for(self, wanted: bytes) -> asyncio.Future[float]:
        """Returns the time at which this text arrives."""
        self._wanted, self._found = wanted, asyncio.get_running_loop().create_future()
        return self._found

    async def begun(self) -> None:
        """Returns when the watch has begun."""
        await self._found


async def measure(cluster: Cluster, clients: int, changes: int) -> dict[str, object]:
    """Returns how long the slowest client waited for each change."""
    loop = asyncio.get_running_loop()
    watchers = []
    for number in range(clients):
        address = cluster.nodes[number % len(cluster.nodes)].http
        host, _, port = address.rpartition(":")
        _, watcher = await loop.create_connection(
            lambda address=address: Watcher(address),  # type: ignore[misc]  # a default binds it
            host,
            int(port),
        )
        watchers.append(watcher)
    await asyncio.gather(*(watcher.begun() for watcher in watchers))
    pids = [node.pid for node in cluster.nodes if node.pid is not None]
    before_s = cpu_s(pids)
    times = []
    async with httpx.AsyncClient(base_url=f"http://{cluster.nodes[0].http}/api/v1") as page:
        for number in range(changes):
            value = f"value-{number}."
            waiting = [watcher.wait_for(value.encode()) for watcher in watchers]
            began = time.monotonic()
            (await page.put(f"/keys/{KEY}", content=value)).raise_for_status()
            async with asyncio.timeout(30):
                times.append(max(await asyncio.gather(*waiting)) - began)
            await asyncio.sleep(PAUSE_S)
    times.sort()
    return {
        "clients": clients,
        "nodes": len(cluster.nodes),
        "changes": changes,
        "median_ms": round(statistics.median(times) * 1000, 1),
        "p90_ms": round(times[int(len(times) * 0.9)] * 1000, 1),
        "max_ms": round(times[-1] * 1000, 1),
        "nodes_cpu_ms": round((cpu_s(pids) - before_s) / changes * 1000, 1),
    }


def main() -> None:
    """Prints the result; exits with 1 if it misses the target."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--clients", type=int, default=500)
    parser.add_argument("--changes", type=int, default=50)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder) / "cluster")
        try:
            cluster.start(3)
            found = asyncio.run(measure(cluster, options.clients, options.changes))
        finally:
            cluster.close()
    print(json.dumps(found))
    sys.exit(float(str(found["median_ms"])) > TARGET_S * 1000)


if __name__ == "__main__":
    main()
