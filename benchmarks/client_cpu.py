"""Measures the CPU time that the client library takes for a call: `python benchmarks/client_cpu.py`.

The node runs in a separate process, so only the client's CPU time counts, over all its threads. Other programs on the
machine inflate that time, so it is measured in short slices, and only the fastest tenth of the slices counts. The
transports are measured in alternation.
"""

import argparse
import asyncio
import statistics
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

import coordinator_client
from coordinator_client import aio
from coordinator_client.testing import Nodes

VALUE = b"x" * 128
CALLERS = (1, 4, 64)
OPERATIONS = ("put", "get", "local get")
TRANSPORTS = ("http2", "grpcio")
WARM_UP_S = 0.2
SLICE = 16
"""The minimum number of calls in a slice."""
ROUNDS = 4
"""The minimum number of calls per caller in a slice, because many callers get their answers at the same time."""


class Slices:
    """Measures this process's CPU time per call, in slices of several calls. The warm-up is not measured."""

    def __init__(self, seconds: float, callers: int) -> None:
        self._size = max(SLICE, ROUNDS * callers)
        self._begins = time.perf_counter() + WARM_UP_S
        self._ends = self._begins + seconds
        self._calls = 0
        self._cpu_s = 0.0
        self.found_us: list[float] = []

    def add(self) -> bool:
        """Counts a call; returns whether another one should be made."""
        now = time.perf_counter()
        if now >= self._begins:
            if self._calls % self._size == 0:
                before, self._cpu_s = self._cpu_s, time.process_time()
                if self._calls:
                    self.found_us.append((self._cpu_s - before) / self._size * 1e6)
            self._calls += 1
        return now < self._ends


async def call_with_tasks(
    endpoints: str, transport: str, operation: str, callers: int, slices: Slices
) -> None:
    async with aio.connect(endpoints, transport=transport) as client:
        await client.put("/bench/0", VALUE)

        async def call(caller: int) -> None:
            while slices.add():
                if operation == "put":
                    await client.put(f"/bench/{caller}", VALUE)
                else:
                    await client.get("/bench/0", local=operation == "local get")

        await asyncio.gather(*(call(caller) for caller in range(callers)))


def call_with_threads(
    endpoints: str, transport: str, operation: str, callers: int, slices: Slices
) -> None:
    with coordinator_client.connect(endpoints, transport=transport) as client:
        client.put("/bench/0", VALUE)

        def call(caller: int) -> None:
            while slices.add():
                if operation == "put":
                    client.put(f"/bench/{caller}", VALUE)
                else:
                    client.get("/bench/0", local=operation == "local get")

        threads = [threading.Thread(target=call, args=(caller,)) for caller in range(callers)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


KINDS: dict[str, Callable[[str, str, str, int, Slices], None]] = {
    "asyncio": lambda *arguments: asyncio.run(call_with_tasks(*arguments)),
    "uvloop": lambda *arguments: uvloop.run(call_with_tasks(*arguments)),
    "threads": call_with_threads,
}


def measure(
    endpoints: str, kind: str, operation: str, callers: int, options: argparse.Namespace
) -> str:
    """Returns the result for each transport, in microseconds."""
    found_us: dict[str, list[float]] = defaultdict(list)
    for _ in range(options.rounds):
        for transport in TRANSPORTS:
            slices = Slices(options.seconds, callers)
            KINDS[kind](endpoints, transport, operation, callers, slices)
            found_us[transport] += slices.found_us
    return "".join(
        f"{statistics.quantiles(found, n=10)[0]:10.0f}" if len(found) > 1 else "too few calls"
        for found in found_us.values()
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=1.0, help="length of each round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="run only rows whose names contain this text")
    options = parser.parse_args()
    print(f"{'us of CPU time a call':28}" + "".join(f"{each:>10}" for each in TRANSPORTS))
    with tempfile.TemporaryDirectory() as folder, Nodes(Path(folder), 1) as nodes:
        for kind in KINDS:
            for operation in OPERATIONS:
                for callers in CALLERS:
                    name = f"{kind}, {operation}, {callers}"
                    if options.only in name:
                        row = measure(nodes.endpoints[0], kind, operation, callers, options)
                        print(f"{name:28}{row}", flush=True)


if __name__ == "__main__":
    main()
