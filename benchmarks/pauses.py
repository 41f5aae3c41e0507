"""Measures how long a single callback blocks a node's event loop, and what a put costs, with many keys.

    python benchmarks/pauses.py --keys 10000 100000 1000000

A real node runs in this process, and the CPU time of each callback is measured, including garbage collection: while the
state grows, while a writer changes a few keys, during a snapshot, and while the node loads that snapshot, as a follower
does. The cost of a put includes its share of the next snapshot.
"""

import argparse
import asyncio
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from coordinator.consensus.engine.engine import Engine
from coordinator.consensus.interface import Role
from coordinator.node.member import MemberNode
from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import Limits, Settings
from coordinator.state.commands import Put, Txn, Write
from coordinator.work.freed_memory import return_freed_memory

PUTS_PER_TXN = 100
CALLERS = 64
LOADS = 3


class Clock:
    """Measures the CPU times of the callbacks of this thread's event loop, in milliseconds."""

    def __init__(self) -> None:
        self.worst_ms = 0.0
        self.worst_of = ""
        self.long = 0
        """Number of callbacks that took more than 10 ms."""

    @contextmanager
    def watching(self) -> Iterator[Clock]:
        run = asyncio.Handle._run

        def timed(handle: asyncio.Handle) -> None:
            began = time.thread_time()
            run(handle)
            took_ms = (time.thread_time() - began) * 1e3
            self.long += took_ms > 10
            if took_ms > self.worst_ms:
                self.worst_ms, self.worst_of = took_ms, repr(handle)[:200]

        asyncio.Handle._run = timed  # type: ignore[method-assign, assignment]  # during the measurement
        try:
            yield self
        finally:
            asyncio.Handle._run = run  # type: ignore[method-assign]  # restores the original


def free_address() -> str:
    with socket.socket() as one:
        one.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{one.getsockname()[1]}"


def soon() -> float:
    return asyncio.get_running_loop().time() + 60


async def fill(node: MemberNode, keys: int, value: bytes) -> None:
    for start in range(0, keys, 20 * PUTS_PER_TXN):
        stop = min(start + 20 * PUTS_PER_TXN, keys)
        await asyncio.gather(
            *(
                node.propose(
                    Write(
                        Txn(
                            (),
                            tuple(
                                Put(b"/keys/%08d" % key, value)
                                for key in range(first, min(first + PUTS_PER_TXN, stop))
                            ),
                        )
                    ),
                    soon(),
                )
                for first in range(start, stop, PUTS_PER_TXN)
            )
        )


async def write(node: MemberNode, count: int, value: bytes) -> list[float]:
    """Overwrites 1,000 keys again and again, with 64 callers; returns the sorted times in ms."""
    numbers = iter(range(count))
    times_ms: list[float] = []

    async def call() -> None:
        for number in numbers:
            began = time.perf_counter()
            await node.propose(Write(Put(b"/busy/%d" % (number % 1000), value)), soon())
            times_ms.append((time.perf_counter() - began) * 1e3)

    await asyncio.gather(*(call() for _ in range(CALLERS)))
    return sorted(times_ms)


async def load_snapshot(node: MemberNode, engine: Engine) -> None:
    """Replaces the state by the newest snapshot, which has the same content, and frees the old one."""
    replica = engine.replica
    newest = replica.log_compaction.newest
    assert newest is not None
    slices = replica.storage.snapshots.slices(newest)
    prepared = await replica.background.run(node.prepare, slices)
    node.restore(newest.index, newest.term, prepared)
    del prepared
    while node.state.frees_replaced:
        await asyncio.sleep(0.01)
    await asyncio.to_thread(return_freed_memory)


def memory_mib() -> int:
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") // 2**20


async def measure(keys: int, value: bytes, puts: int) -> dict[str, object]:
    with tempfile.TemporaryDirectory() as folder:
        config = Settings(
            data_dir=folder,
            client_address=free_address(),
            peer_address=free_address(),
            limits=Limits(state_size_bytes_max=1 << 36),
        )
        server = Server(config, await find_initial_cluster(config))
        await server.start()
        node, engine = server.node, server._engine
        while node.consensus_status.role is not Role.LEADER:
            await asyncio.sleep(0.01)
        growing, writing, capturing, loading = (Clock() for _ in range(4))
        with growing.watching():
            await fill(node, keys, value)
        assert node.state.key_count == keys, f"{node.state.key_count} keys"
        await engine.compact_now()
        size = engine.replica.journal.memory_size_bytes
        began = time.process_time()
        with writing.watching():
            times_ms = await write(node, puts, value)
        put_us = (time.process_time() - began) / puts * 1e6
        put_size = (engine.replica.journal.memory_size_bytes - size) / puts
        began = time.process_time()
        with capturing.watching():
            await engine.compact_now()
        snapshot_s = time.process_time() - began
        interval = engine.replica.log_compaction.interval_size_bytes
        memory = memory_mib()
        with loading.watching():
            for _ in range(LOADS):
                await load_snapshot(node, engine)
        result: dict[str, object] = {
            "keys": keys,
            "put_cpu_us": round(put_us + 1e6 * snapshot_s * put_size / interval, 1),
            "of_this_for_snapshots_us": round(1e6 * snapshot_s * put_size / interval, 1),
            "put_median_ms": round(times_ms[len(times_ms) // 2], 2),
            "put_p99_ms": round(times_ms[len(times_ms) * 99 // 100], 2),
            "memory_mib": memory,
            "memory_after_loads_mib": memory_mib(),
        }
        clocks = {"growth": growing, "writes": writing, "snapshot": capturing, "load": loading}
        for name, clock in clocks.items():
            result[f"{name}_worst_callback_ms"] = round(clock.worst_ms, 1)
            result[f"{name}_callbacks_over_10_ms"] = clock.long
            if clock.long:
                result[f"{name}_worst_callback"] = clock.worst_of
        await server.stop()
        return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[10_000, 100_000, 1_000_000])
    parser.add_argument("--value", type=int, default=128, help="size of the values")
    parser.add_argument("--puts", type=int, default=100_000)
    options = parser.parse_args()
    if len(options.keys) == 1:
        result = asyncio.run(measure(options.keys[0], b"v" * options.value, options.puts))
        print(json.dumps(result, indent=2), flush=True)
        return
    for keys in options.keys:  # Use a new process each time, as a stopped node keeps some memory.
        arguments = ["--keys", keys, "--value", options.value, "--puts", options.puts]
        subprocess.run([sys.executable, __file__, *map(str, arguments)], check=True)


if __name__ == "__main__":
    main()
