"""Measures how fast changes of one key reach many watchers, which are distributed over a few clients.

The watchers are spread over 8 clients. For rates of events, a writer puts as fast as the events are delivered. With "a
stream each", a minimal asyncio client opens a stream of etcd's API for each watcher. An event from ZooKeeper contains
no value, so each of its watchers reads the value.
"""

import asyncio
import time
from collections import defaultdict
from functools import partial
from typing import Protocol

from benchmarks.comparison.clients import Client
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import until
from benchmarks.comparison.usage import cpu_s

CLIENTS = 8
WRITERS = 16
EVENTS_UNDELIVERED_MAX = 64_000
PUTS_UNDELIVERED_MAX = 64
DEADLINE_S = 120.0
CALM_S = 2.0
VALUE_BYTES = 128


class Delivery:
    """Records what the watchers of a key have received. The values of the key are 1, 2, and so on."""

    def __init__(self, watchers: int, exact: bool) -> None:
        self.watchers = watchers
        self.latencies_s: list[float] = []
        self._exact = exact
        self._started: dict[int, float] = {}
        self._counts = [0] * watchers
        self._sums = [0] * watchers
        self._revisions = [0] * watchers
        self._arrived: defaultdict[int, int] = defaultdict(int)
        self._room = asyncio.Semaphore(
            max(2, min(PUTS_UNDELIVERED_MAX, EVENTS_UNDELIVERED_MAX // watchers))
        )
        self._complete = asyncio.Event()
        self._wrong = ""

    async def next_value(self) -> bytes:
        """Returns the value of the next put, once the earlier ones have reached nearly all watchers."""
        await self._room.acquire()
        number = len(self._started) + 1
        self._complete.clear()
        self._started[number] = time.perf_counter()
        return b"%012d" % number + bytes(VALUE_BYTES - 12)

    def seen(self, watcher: int, value: bytes, revision: int) -> None:
        """Records that a watcher has received a value."""
        number = int(value[:12])
        self.latencies_s.append(time.perf_counter() - self._started[number])
        if self._exact and revision <= self._revisions[watcher]:
            self._wrong = f"watcher {watcher} saw revision {revision} out of order"
        self._revisions[watcher] = revision
        self._sums[watcher] += number
        count = self._counts[watcher] = self._counts[watcher] + 1
        self._arrived[count] += 1
        if self._arrived[count] == self.watchers:
            del self._arrived[count]
            self._room.release()
            if count == len(self._started):
                self._complete.set()

    async def wait(self, clients: list[Client]) -> None:
        """Waits until every watcher has received every put. Raises RuntimeError if one is missing, repeated or late."""
        deadline = time.monotonic() + DEADLINE_S
        while not self._complete.is_set():
            for client in clients:
                client.check()
            if time.monotonic() > deadline:
                raise RuntimeError(
                    f"after {DEADLINE_S:.0f} s a watcher saw {min(self._counts)} of {len(self._started)} puts"
                )
            try:
                await asyncio.wait_for(self._complete.wait(), 1)
            except TimeoutError:
                continue
        self.check()

    def check(self) -> None:
        """Raises RuntimeError unless every watcher received every put once, and in order."""
        puts = len(self._started)
        if set(self._counts) != {puts}:
            raise RuntimeError(f"watchers received {set(self._counts)} events of {puts} puts")
        if self._exact and set(self._sums) != {puts * (puts + 1) // 2}:
            raise RuntimeError("a watcher received one put twice and missed another")
        if self._wrong:
            raise RuntimeError(self._wrong)


class Watched(Protocol):
    """The part of `System` that is needed for watchers."""

    @property
    def processes(self) -> list[int]: ...

    async def connect(self, start: int = 0) -> Client: ...


class FanOut:
    """Active watchers and a writer."""

    def __init__(self, system: Watched, watchers: int) -> None:
        self._system = system
        self._key = f"/watched-{time.monotonic_ns()}"
        self._watchers = watchers
        self._clients: list[Client] = []

    async def open(self) -> None:
        self._clients = [await self._system.connect(number) for number in range(CLIENTS)]
        self._writer = await self._system.connect()
        await self._writer.prepare([self._key], b"")
        self._delivery = Delivery(self._watchers, self._writer.exact)
        share = self._watchers // CLIENTS
        first = 0
        for client in self._clients:
            await until(partial(self._know_key, client))
        async with asyncio.TaskGroup() as tasks:
            for number, client in enumerate(self._clients):
                count = share + (number < self._watchers % CLIENTS)
                tasks.create_task(client.watch(self._key, count, self._seen, first))
                first += count

    async def _know_key(self, client: Client) -> None:
        """Raises RuntimeError if the client's member lacks the key, because watchers would then see its creation."""
        if await client.get_local(self._key) is None:
            raise RuntimeError("the key does not exist yet")

    def _seen(self, watcher: int, value: bytes, revision: int) -> None:
        self._delivery.seen(watcher, value, revision)

    async def saturate(self, seconds: float, puts_max: int | None = None) -> Sample:
        """Puts as fast as the events are delivered."""
        delivery, puts = self._delivery, 0
        before = cpu_s(self._system.processes)
        began = time.perf_counter()

        async def write() -> None:
            nonlocal puts
            while time.perf_counter() - began < seconds and puts != puts_max:
                puts += 1
                await self._writer.put(self._key, await delivery.next_value())

        async with asyncio.timeout(seconds + DEADLINE_S), asyncio.TaskGroup() as tasks:
            for _ in range(WRITERS):
                tasks.create_task(write())
        await delivery.wait(self._clients)
        elapsed = time.perf_counter() - began
        spent = cpu_s(self._system.processes) - before
        return self._sample(len(delivery.latencies_s) / elapsed, spent)

    async def pace(self, puts: int, per_s: float) -> Sample:
        """Puts at a low rate; the result is the median time from a put until a watcher receives its event, in ms."""
        delivery = self._delivery
        # Wait until the servers have cleaned up after earlier watchers, and have finished starting the new ones.
        await asyncio.sleep(CALM_S)
        before = cpu_s(self._system.processes)
        next_s = time.perf_counter()
        for _ in range(puts):
            await asyncio.sleep(max(0.0, next_s - time.perf_counter()))
            next_s += 1 / per_s
            await self._writer.put(self._key, await delivery.next_value())
        await delivery.wait(self._clients)
        sample = self._sample(0.0, cpu_s(self._system.processes) - before)
        assert sample.p50_ms is not None
        return Sample(sample.p50_ms, sample.p50_ms, sample.p99_ms, sample.cpu_us)

    def _sample(self, value: float, spent_s: float) -> Sample:
        times = sorted(self._delivery.latencies_s)
        return Sample(
            value,
            times[len(times) // 2] * 1e3,
            times[int(len(times) * 0.99)] * 1e3,
            spent_s / len(times) * 1e6,
        )

    async def close(self) -> None:
        for client in [*self._clients, self._writer]:
            await client.close()
