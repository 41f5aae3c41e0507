"""Measures how soon programs follow a change of their configuration: `python benchmarks/live_config.py`.

Many clients, each with its own connection, follow the configuration as a dataclass object that is kept current. They
are spread over some processes and three nodes on this machine. The time is measured from when the change is sent to
each client's call of `on_change`.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from coordinator_client import aio, connect
from tests.cluster.harness import Cluster

KEY = "/config/orders/prod.yaml"
DOCUMENT = """
server: {{port: 8080, workers: 8, hosts: [a.example.com, b.example.com]}}
database:
  url: jdbc:postgresql://${{database.host}}/orders
  host: db.example.com
  pool: {{min-size: 2, max-size: 20, timeout-s: 1.5}}
features: {{search: true, cart: true, reviews: false}}
number: {number}
"""
TARGET_MS = 100
PAUSE_S = 0.5
OPENED_TOGETHER = 20


@dataclasses.dataclass
class Settings:
    """The configuration that the programs read."""

    number: int
    server: dict[str, object]
    database: dict[str, object]
    features: dict[str, bool]


async def follow(endpoints: str, count: int, changes: int) -> None:
    """Runs clients until they have the last change. Prints when each client got each change, by the machine's clock."""
    seen: list[tuple[int, float]] = []
    complete = asyncio.Event()
    left = count

    def note(settings: Settings) -> None:
        nonlocal left
        seen.append((settings.number, time.perf_counter()))
        if settings.number == changes:
            left -= 1
            if not left:
                complete.set()

    clients = [aio.connect(endpoints) for _ in range(count)]
    configs = [
        client.config("orders", profile="prod", into=Settings, on_change=note) for client in clients
    ]
    for begin in range(0, count, OPENED_TOGETHER):
        await asyncio.gather(*(each.open() for each in configs[begin : begin + OPENED_TOGETHER]))
    print("ready", flush=True)
    await complete.wait()
    print(json.dumps(seen), flush=True)
    await asyncio.gather(*(config.close() for config in configs))
    await asyncio.gather(*(client.close() for client in clients))


def measure(endpoints: str, clients: int, changes: int, processes: int) -> list[float]:
    """Returns the milliseconds until each client had each change."""
    with connect(endpoints) as writer:
        writer.put(KEY, DOCUMENT.format(number=0))
        share = clients // processes
        command = [sys.executable, __file__, "--follow", endpoints]
        options = ["--clients", str(share), "--changes", str(changes)]
        programs = [
            subprocess.Popen([*command, *options], stdout=subprocess.PIPE, text=True)
            for _ in range(processes)
        ]
        outputs = [program.stdout for program in programs if program.stdout is not None]
        for output in outputs:
            assert output.readline() == "ready\n"
        sent_s = {}
        for number in range(1, changes + 1):
            time.sleep(PAUSE_S)
            sent_s[number] = time.perf_counter()
            writer.put(KEY, DOCUMENT.format(number=number))
        seen = [each for output in outputs for each in json.loads(output.readline())]
        for program in programs:
            program.wait(60)
    return sorted((at_s - sent_s[number]) * 1e3 for number, at_s in seen)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=500)
    parser.add_argument("--changes", type=int, default=20)
    parser.add_argument("--processes", type=int, default=4)
    parser.add_argument("--follow", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.follow:
        asyncio.run(follow(options.follow, options.clients, options.changes))
        return 0
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder) / "cluster")
        try:
            cluster.start(3)
            times_ms = measure(
                ",".join(cluster.endpoints), options.clients, options.changes, options.processes
            )
        finally:
            cluster.close()
    median_ms = times_ms[len(times_ms) // 2]
    print(
        f"{options.clients} clients, {options.changes} changes: median {median_ms:.1f} ms, "
        f"99 % {times_ms[int(len(times_ms) * 0.99)]:.1f} ms, worst {times_ms[-1]:.1f} ms"
    )
    return 0 if median_ms <= TARGET_MS else 1


if __name__ == "__main__":
    sys.exit(main())
