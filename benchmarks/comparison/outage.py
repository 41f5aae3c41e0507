"""Measures for how long no write is acknowledged after the leader was killed or paused.

A writer puts every 10 ms. A client that only knows one member tries the next one after 0.3 s without a response.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import time
from collections.abc import AsyncIterator

from benchmarks.comparison.clients import Client
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import MEMBERS, System, until

PERIOD_S = 0.01
STEADY_S = 1.0
ATTEMPT_S = 0.3
"""The timeout of one attempt for a client that knows only one member. The writer then tries the next member."""
OPEN_TIMEOUT_S = 1.0
CLOSE_TIMEOUT_S = 2.0
OUTAGE_S_MAX = 90.0
PAUSE_S = 4.0
"""Minimum time that the leader is paused. It stays paused until writes are acknowledged again."""
KEY = "/outage"


class Writer:
    """Writes one key every few milliseconds, and retries each write until it is acknowledged."""

    def __init__(self, system: System, leader: int, attempt_s: float) -> None:
        self.acknowledged_s: list[float] = []
        self.latencies_s: list[float] = []
        """The latency of each acknowledged write, measured from its first attempt."""
        self._attempt_s = attempt_s
        self._system = system
        # A client that only knows one member starts with one that is not killed or paused.
        self._member = (leader + 1) % MEMBERS
        self._roams = system.name == "coordinator"
        self._client: Client | None = None
        self.number = 0
        self.over = False
        self._closing: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        first_attempt = None
        while not self.over:
            began = time.monotonic()
            first_attempt = first_attempt or began
            try:
                if self._client is None:
                    await asyncio.wait_for(self._connect(), OPEN_TIMEOUT_S)
                await self._write()
                self.acknowledged_s.append(time.monotonic())
                self.latencies_s.append(self.acknowledged_s[-1] - first_attempt)
                self.number, first_attempt = self.number + 1, None
            except Exception:
                # Errors are expected during an outage, so retry the same write.
                if not self._roams:
                    await self._leave()
            await asyncio.sleep(max(0.0, began + PERIOD_S - time.monotonic()))

    async def _write(self) -> None:
        assert self._client is not None
        put = self._client.put(KEY, b"%012d" % self.number)
        await (put if self._roams else asyncio.wait_for(put, self._attempt_s))

    async def _connect(self) -> None:
        if self._roams:
            self._client = await self._system.connect()
        else:
            self._client = await self._system.connect_to(self._member)

    async def _leave(self) -> None:
        self._member = (self._member + 1) % MEMBERS
        client, self._client = self._client, None
        if client is not None:
            # The client is closed in the background, because a paused member may never close its connections.
            closing = asyncio.create_task(close_in_time(client))
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    async def wait_acknowledged(self, since_s: float) -> None:
        """Waits until a write is acknowledged after a given time. Raises RuntimeError if this takes too long."""
        deadline = time.monotonic() + OUTAGE_S_MAX
        while not self.acknowledged_s or self.acknowledged_s[-1] <= since_s:
            if time.monotonic() > deadline:
                raise RuntimeError(f"no write was acknowledged for {OUTAGE_S_MAX:.0f} s")
            await asyncio.sleep(PERIOD_S)

    async def close(self) -> None:
        if self._client is not None:
            await close_in_time(self._client)
        await asyncio.gather(*self._closing)


async def close_in_time(client: Client) -> None:
    """Closes a client, but gives up if this takes too long."""
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(client.close(), CLOSE_TIMEOUT_S)


def longest_gap_s(times: list[float], from_s: float) -> float:
    """Returns the longest gap between two acknowledgements, among the gaps that end after `from_s`."""
    return max(
        (after - before for before, after in itertools.pairwise(times) if after > from_s),
        default=0.0,
    )


@contextlib.asynccontextmanager
async def writing(system: System, leader: int, attempt_s: float) -> AsyncIterator[Writer]:
    """Runs a writer; the block begins after its first write."""
    client = await system.connect((leader + 1) % MEMBERS)
    await client.prepare([KEY], b"")
    await client.close()
    writer = Writer(system, leader, attempt_s)
    task = asyncio.create_task(writer.run())
    try:
        await writer.wait_acknowledged(time.monotonic())
        yield writer
    finally:
        # A cancelled attempt may still end with an error, and the writer would then continue with the next one.
        writer.over = True
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        await writer.close()


async def measure_outage(system: System, sign: signal.Signals) -> Sample:
    """Sends SIGKILL or SIGSTOP to the leader during steady writes; the result is the gap of writes, in seconds."""
    leader = await system.find_leader()
    pid = system.processes[leader]
    async with writing(system, leader, ATTEMPT_S) as writer:
        await asyncio.sleep(STEADY_S)
        began = time.monotonic()
        os.kill(pid, sign)
        try:
            # Writes in progress may still be acknowledged.
            await asyncio.sleep(ATTEMPT_S)
            await writer.wait_acknowledged(began + ATTEMPT_S)
            if sign == signal.SIGSTOP:
                await asyncio.sleep(max(0.0, began + PAUSE_S - time.monotonic()))
            gap = longest_gap_s(writer.acknowledged_s, began)
        finally:
            # Resume the member before the clients are closed, because closing them may need its answer.
            if sign == signal.SIGSTOP:
                os.kill(pid, signal.SIGCONT)
    if sign == signal.SIGKILL:
        await asyncio.to_thread(system.revive, leader)
    await _settle(system, leader)
    return Sample(gap)


async def _settle(system: System, member: int) -> None:
    """Waits until the member that was killed or paused has a newly written value.

    The last value of the writer is not suitable, because one of its abandoned attempts may still be applied later.
    """
    key = f"/settled-{time.monotonic_ns()}"
    client = await system.connect((member + 1) % MEMBERS)
    await until(lambda: client.prepare([key], b"1"))
    await client.close()

    async def look() -> None:
        node = await system.connect_to(member)
        try:
            if await node.get_local(key) != b"1":
                raise RuntimeError(f"member {member} does not have the newest write")
        finally:
            await node.close()

    await until(look)
