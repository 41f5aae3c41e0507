"""Tells a slow client from a stalled one: bytes that flow are progress, in both directions.

A write can wait for minutes although its client reads all the time, because the kernel buffers megabytes, and takes
more only when a third of them have left. So the kernel is asked whether they move.
"""

import asyncio
import socket
import struct
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from coordinator.net.dead_peers import SHARED_SOCKET

HELD_BYTES = "held_bytes"
"""The `get_extra_info` key for the number of bytes that a request over HTTP/2 may not send yet."""
LOOKS = 10
"""How often a `StallTimer` looks for progress within its timeout."""

_TCP_INFO = struct.Struct("120xQ16xI")
"""Unpacks `tcpi_bytes_acked` and `tcpi_notsent_bytes` from Linux's `tcp_info`."""

Moved = Callable[[], bool]
"""Returns whether bytes have flowed since its last call. The result of the first call means nothing."""


class Outflow:
    """Observes the output that waits for one client.

    Only output that had to wait counts. The kernel of a frozen program acknowledges everything at once until its buffer
    is full, and nothing afterwards. So an acknowledgement alone does not show that the program reads.
    """

    __slots__ = ("_acknowledged", "_get_extra_info", "_held", "_held_before", "waits")

    def __init__(
        self, get_extra_info: Callable[[str], Any], held: Callable[[], int] = lambda: 0
    ) -> None:
        """`held` returns how many bytes wait in this process. On other systems than Linux, only those are seen."""
        self._get_extra_info = get_extra_info
        self._held = held
        self._held_before = self._acknowledged = 0
        self.waits = False
        """Whether the kernel had output that it could not send yet, at the last call of `moved`."""

    def moved(self) -> bool:
        """See `Moved`."""
        held = self._held()
        acknowledged, unsent = self._ask_kernel()
        moved = held < self._held_before or (self.waits and acknowledged > self._acknowledged)
        self._held_before, self._acknowledged, self.waits = held, acknowledged, unsent > 0
        return moved

    def _ask_kernel(self) -> tuple[int, int]:
        found = self._get_extra_info("socket") or self._get_extra_info(SHARED_SOCKET)
        if sys.platform != "linux" or found is None:
            return 0, 0
        try:
            info = found.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            acknowledged, unsent = _TCP_INFO.unpack(info)
        except OSError, ValueError, struct.error:
            return 0, 0  # The connection has just been closed, or does not use TCP.
        return acknowledged, unsent


def outflow_of(transport: asyncio.Transport | None) -> Moved:
    """Observes the output of a connection, or of a request over HTTP/2."""
    if transport is None:
        return lambda: False

    def held() -> int:
        if (of_request := transport.get_extra_info(HELD_BYTES)) is not None:
            return int(of_request)
        return transport.get_write_buffer_size()

    return Outflow(transport.get_extra_info, held).moved


def inflow_of(received: Callable[[], int]) -> Moved:
    """Observes input. `received` returns how many bytes have arrived so far."""
    before = 0

    def moved() -> bool:
        nonlocal before
        earlier, before = before, received()
        return before > earlier

    return moved


class StallTimer:
    """Calls `stalled` once nothing has flowed for `stall_s`, unless it is cancelled before."""

    __slots__ = ("_looked_at", "_loop", "_moved", "_moved_at", "_stall_s", "_stalled", "_timer")

    def __init__(self, stall_s: float, moved: Moved, stalled: Callable[[], None]) -> None:
        self._stall_s, self._moved, self._stalled = stall_s, moved, stalled
        self._loop = asyncio.get_running_loop()
        self._looked_at = self._moved_at = self._loop.time()
        self._timer = self._loop.call_later(stall_s / LOOKS, self._look)

    def _look(self) -> None:
        if self._moved():
            # Assume the earliest possible time. What a frozen client's kernel still takes at the start of the wait
            # then does not prolong it.
            self._moved_at = self._looked_at
        self._looked_at = self._loop.time()
        left_s = self._moved_at + self._stall_s - self._looked_at
        step_s = self._stall_s / LOOKS
        # A timer may fire a little early, and that must not cost another step.
        if left_s < step_s / LOOKS:
            self._stalled()
        else:
            self._timer = self._loop.call_later(min(step_s, left_s), self._look)

    def cancel(self) -> None:
        """Stops the timer."""
        self._timer.cancel()


@asynccontextmanager
async def stall_timeout(stall_s: float, moved: Moved) -> AsyncIterator[asyncio.Timeout]:
    """Works like `asyncio.timeout`, but expires only once nothing has flowed for `stall_s`."""
    async with asyncio.timeout(None) as limit:
        timer = StallTimer(stall_s, moved, lambda: limit.reschedule(0))
        try:
            yield limit
        finally:
            timer.cancel()
