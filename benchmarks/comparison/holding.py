"""Measures how fast sessions open, what they cost while open, and how soon their keys are deleted after expiry.

Sessions have a TTL of 5 s, and all expire at the same time. The expiry lag lasts from the end of the TTL until a
watcher sees that the session's key is deleted.
"""

import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable

from benchmarks.comparison.clients import Client, Sessions
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import System
from benchmarks.comparison.usage import cpu_s

CONNECTIONS = 8
OPENERS = 64
KEY_WRITERS = 8
"""The number of concurrent puts that give the sessions their keys, which is not measured.

On a slow machine, many more puts delay etcd's keep-alives until its leases expire.
"""
TTL_S = 5.0
LAG_S_MAX = 60.0
PREFIX = "/sessions/"
WARM_UP = 64


def number_of(key: str) -> int:
    return int(key.removeprefix(PREFIX))


class Holding:
    """Open sessions, on a few shared connections if the client supports this."""

    def __init__(self, system: System, count: int) -> None:
        self._system = system
        self._count = count
        self._connections: list[Sessions] = []
        self._watching: Client | None = None

    async def open(self) -> Sample:
        """Opens all sessions; the result is the number per second."""
        self._watching = await self._system.connect()
        await self._watching.prepare([f"{PREFIX}all"], b"")
        await self._warm_up()
        self._connections = [self._system.sessions(n, TTL_S) for n in range(CONNECTIONS)]
        times: list[float] = []

        async def open_one(number: int) -> None:
            start = time.perf_counter()
            await self._connections[number % CONNECTIONS].open()
            times.append(time.perf_counter() - start)

        before = cpu_s(self._system.processes)
        began = time.perf_counter()
        await each(self._count, open_one)
        elapsed = time.perf_counter() - began
        spent = cpu_s(self._system.processes) - before
        times.sort()
        return Sample(
            self._count / elapsed,
            times[len(times) // 2] * 1e3,
            times[int(len(times) * 0.99)] * 1e3,
            spent / self._count * 1e6,
        )

    async def _warm_up(self) -> None:
        warm = self._system.sessions(0, TTL_S)

        async def open_one(_: int) -> None:
            await warm.open()

        await each(WARM_UP, open_one)
        await warm.abandon()

    async def hold(self, seconds: float) -> Sample:
        """Keeps all sessions alive; the result is the number of cores that the servers use."""
        # Wait until every session has sent its first keep-alive.
        await asyncio.sleep(TTL_S / 2)
        before, began = cpu_s(self._system.processes), time.perf_counter()
        await asyncio.sleep(seconds)
        spent = cpu_s(self._system.processes) - before
        return Sample(spent / (time.perf_counter() - began))

    async def expire(self) -> Sample:
        """Lets all sessions expire; the result is the median time until a watcher sees the key deleted, in ms."""
        assert self._watching is not None
        gone: dict[int, float] = {}
        complete = asyncio.Event()

        def note(key: str) -> None:
            number = number_of(key)
            if gone.setdefault(number, time.monotonic()) and len(gone) == self._count:
                complete.set()

        async def own(number: int) -> None:
            place, connection = divmod(number, CONNECTIONS)
            await self._connections[connection].own(place, f"{PREFIX}{number}")

        await each(self._count, own, KEY_WRITERS)
        await self._watching.watch_removals(PREFIX, note)
        # Wait until the creation of the keys is done, and keep-alives are regular.
        await asyncio.sleep(TTL_S / 2)
        if gone:
            raise RuntimeError(f"{len(gone)} sessions ended although they were kept alive")
        lags = []
        until = [await connection.abandon() for connection in self._connections]
        self._connections = []
        try:
            await asyncio.wait_for(complete.wait(), TTL_S + LAG_S_MAX)
        except TimeoutError:
            self._watching.check()
            raise RuntimeError(f"only {len(gone)} of {self._count} keys were deleted") from None
        for number in range(self._count):
            place, connection = divmod(number, CONNECTIONS)
            lags.append((gone[number] - until[connection][place]) * 1e3)
        lags.sort()
        return Sample(statistics.median(lags), lags[len(lags) // 2], lags[int(len(lags) * 0.99)])

    async def close(self) -> None:
        """Stops the keep-alives, so that all sessions expire."""
        for connection in self._connections:
            await connection.abandon()
        if self._watching is not None:
            await self._watching.close()


async def each(count: int, do: Callable[[int], Awaitable[None]], callers: int = OPENERS) -> None:
    """Calls a function for every number, `callers` at a time. Raises the first error."""
    numbers = iter(range(count))

    async def run() -> None:
        for number in numbers:
            await do(number)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(callers):
            tasks.create_task(run())
