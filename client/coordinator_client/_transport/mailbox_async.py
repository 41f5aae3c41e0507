"""The asyncio client's queue and mutex. They must be cheap, because an idle client uses little else."""

import asyncio
import contextlib
from collections import deque
from typing import TYPE_CHECKING


class Mutex(contextlib.nullcontext[None]):
    """A mutex that does nothing, because no other task can run between two awaits.

    Its counterpart `io_sync.Mutex` excludes other threads.
    """

    if not TYPE_CHECKING:
        # `"".format` is a function in C that takes any arguments and returns a false value. Methods in Python would
        # make up a tenth of the function calls of an idle program.
        __enter__ = __exit__ = "".format


class Waiters:
    """Tasks that wait for something."""

    __slots__ = ("_waiters",)

    def __init__(self) -> None:
        self._waiters: list[asyncio.Future[bool]] = []

    def wake(self) -> None:
        """Ends every `wait`."""
        for waiter in self._waiters:
            _wake(waiter, True)

    async def wait(self, timeout_s: float | None) -> bool:
        """Waits for the next `wake`; returns False if there is none in time."""
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[bool] = loop.create_future()
        timer = None if timeout_s is None else loop.call_later(timeout_s, _wake, waiter, False)
        self._waiters.append(waiter)
        try:
            return await waiter
        finally:
            self._waiters.remove(waiter)
            if timer is not None:
                timer.cancel()


class Mailbox[Item]:
    """An unbounded queue. `asyncio.Queue` with `asyncio.timeout` takes several times the CPU time and memory."""

    __slots__ = ("_items", "_waiters")

    def __init__(self) -> None:
        self._items: deque[Item] = deque()
        self._waiters = Waiters()

    def __len__(self) -> int:
        return len(self._items)

    def put(self, item: Item) -> None:
        """Adds an item; never waits."""
        self._items.append(item)
        self._waiters.wake()

    async def next(self, timeout_s: float | None = None) -> Item:
        """Removes and returns the next item; raises TimeoutError."""
        while not self._items:
            if not await self._waiters.wait(timeout_s) and not self._items:
                raise TimeoutError
        return self._items.popleft()


def _wake(waiter: asyncio.Future[bool], in_time: bool) -> None:
    if not waiter.done():
        waiter.set_result(in_time)
