"""Publishes to many subscribers on three nodes, and on a Redis server: `python benchmarks/pubsub.py`.

Both are used through Redis's protocol by the same program, which shares the machine with them. First one message at a
time is sent, and the time until each subscriber has it is measured. Then as many as possible are sent, with a limit on
the number of unanswered messages. Redis is left out if there is no `redis-server`.
"""

import argparse
import asyncio
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import quantiles

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.support.ports import find_free_ports

NODES = 3
UNANSWERED = 64
"""The maximum number of published messages that wait for their reply."""
SINGLE = 100
"""The number of messages that are sent one at a time to measure the latency."""
START_S = 60.0
STEP_S = 120.0


def encode(*words: bytes) -> bytes:
    parts = b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
    return b"*%d\r\n%s" % (len(words), parts)


@dataclass(frozen=True)
class Result:
    """The measurements of one system."""

    name: str
    messages_per_s: float
    latencies_ms: Sequence[float]

    def line(self, subscribers: int) -> str:
        """Returns a row of the table."""
        cuts = quantiles(self.latencies_ms, n=100)
        rate = f"{self.messages_per_s:,.0f}"
        deliveries = f"{self.messages_per_s * subscribers:,.0f}"
        return f"{self.name:<22}{rate:>12}{deliveries:>14}{cuts[49]:>10.1f}{cuts[98]:>10.1f}"


class Counter:
    """Counts what all subscribers receive, in bytes, as all messages are equally long."""

    def __init__(self) -> None:
        self.missing = 0
        self.done = asyncio.Event()
        self.times: list[float] = []
        """The times at which data arrived. They are only recorded while latencies are measured."""
        self.timed = False

    def expect(self, size: int) -> None:
        self.missing = size
        self.done.clear()

    def add(self, size: int) -> None:
        self.missing -= size
        if self.timed:
            self.times.append(time.perf_counter())
        if not self.missing:
            self.done.set()


class Subscriber(asyncio.Protocol):
    def __init__(self, counter: Counter) -> None:
        self._counter = counter

    def data_received(self, data: bytes) -> None:
        self._counter.add(len(data))


async def measure(name: str, ports: Sequence[int], count: int, messages: int, size: int) -> Result:
    """Publishes at the first port to subscribers at all ports."""
    loop, counter, payload = asyncio.get_running_loop(), Counter(), b"x" * size
    confirmed = encode(b"subscribe", b"news", b"")[: -len(b"$0\r\n\r\n")] + b":1\r\n"
    received = len(encode(b"message", b"news", payload)) * count
    counter.expect(len(confirmed) * count)
    transports = []
    for number in range(count):
        transport, _ = await loop.create_connection(
            lambda: Subscriber(counter), "127.0.0.1", ports[number % len(ports)]
        )
        transport.write(encode(b"SUBSCRIBE", b"news"))
        transports.append(transport)
    async with asyncio.timeout(STEP_S):
        await counter.done.wait()
    reader, writer = await asyncio.open_connection("127.0.0.1", ports[0])
    request = encode(b"PUBLISH", b"news", payload)

    async def publish(times: int) -> None:
        """Publishes messages, a limited number at once."""
        answered = 0
        for sent in range(times):
            if sent - answered >= UNANSWERED:
                assert (await reader.readline()).startswith(b":")
                answered += 1
            writer.write(request)
        for _ in range(times - answered):
            assert (await reader.readline()).startswith(b":")

    latencies: list[float] = []
    async with asyncio.timeout(STEP_S):
        counter.timed = True
        for _ in range(SINGLE):
            counter.expect(received)
            counter.times.clear()
            began = time.perf_counter()
            await publish(1)
            await counter.done.wait()
            latencies += [1000 * (at - began) for at in counter.times]
        counter.timed = False
        counter.expect(received * messages)
        began = time.perf_counter()
        await publish(messages)
        await counter.done.wait()
        elapsed_s = time.perf_counter() - began
    for transport in transports:
        transport.abort()
    writer.close()
    return Result(name, messages / elapsed_s, latencies)


def wait_for(port: int) -> None:
    """Waits until a server listens on `port`."""
    import socket

    until = time.monotonic() + START_S
    while True:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return
        if time.monotonic() > until:
            sys.exit(f"nothing listens at port {port}")
        time.sleep(0.05)


@contextlib.contextmanager
def running(*commands: Sequence[str], ports: Sequence[int]) -> Iterator[None]:
    """Runs servers until the end of the block."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        for number, command in enumerate(commands):
            log = stack.enter_context(Path(folder, f"{number}.log").open("wb"))
            server = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
            stack.callback(server.wait)
            stack.callback(server.terminate)
        for port in ports:
            wait_for(port)
        yield


def coordinator(count: int) -> tuple[list[list[str]], list[int]]:
    """Returns the commands that run a cluster, and the ports for Redis clients."""
    free = find_free_ports(3 * count)
    clients, peers, ports = free[:count], free[count : 2 * count], free[2 * count :]
    cluster = ",".join(f"n{i}=127.0.0.1:{peer}" for i, peer in enumerate(peers))
    program = shutil.which("coordinator") or "coordinator"
    return [
        [
            *(program, "serve", "--name", f"n{i}", "--data-dir", f"n{i}", "--cluster", cluster),
            *("--client-address", f"127.0.0.1:{clients[i]}"),
            *("--peer-address", f"127.0.0.1:{peers[i]}"),
            *("--redis-address", f"127.0.0.1:{ports[i]}"),
        ]
        for i in range(count)
    ], ports


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--subscribers", type=int, default=1_000)
    parser.add_argument("--messages", type=int, default=1_000)
    parser.add_argument("--size", type=int, default=100, help="size of a message, in bytes")
    options = parser.parse_args()
    arguments = (options.subscribers, options.messages, options.size)
    print(
        f"{options.subscribers} subscribers, messages of {options.size} bytes, {os.cpu_count()} cores"
    )
    print(f"{'':<22}{'messages/s':>12}{'deliveries/s':>14}{'p50 ms':>10}{'p99 ms':>10}")
    for nodes in (NODES, 1):
        commands, ports = coordinator(nodes)
        with running(*commands, ports=ports):
            name = f"Coordinator, {nodes} node{'s' if nodes > 1 else ''}"
            print(
                uvloop.run(measure(name, ports, *arguments)).line(options.subscribers), flush=True
            )
    if (program := shutil.which("redis-server")) is None:
        print("There is no redis-server. On Debian and Ubuntu: apt install redis-server")
        return
    (port,) = find_free_ports(1)
    command = [program, "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    with running(command, ports=[port]):
        print(uvloop.run(measure("Redis", [port], *arguments)).line(options.subscribers))


if __name__ == "__main__":
    main()
