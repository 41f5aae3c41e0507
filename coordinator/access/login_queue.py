"""The queue in which login attempts wait for their password check.

Checks run at a limited rate, and client addresses and user names take turns. Only a slow check (hashing the password)
uses up a turn. So an attempt that is abandoned while it waits costs nothing, and neither does a password that is
already known to be right. But no attempt is examined before its turn. Otherwise an attacker could tell right passwords
from wrong ones faster than the rate allows.
"""

import asyncio
import ipaddress
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from coordinator.errors import RequestError, Status
from coordinator.settings.core import Limits


def source_of(host: str) -> str:
    """Returns the address that identifies a client: its IPv4 address, or its IPv6 /64 network.

    The whole network counts as one client, because a machine can pick any address in it.
    """
    try:
        address = ipaddress.IPv6Address(host)
    except ValueError:
        return host
    return str(address.ipv4_mapped or ipaddress.IPv6Address(int(address) >> 64 << 64))


@dataclass(eq=False, slots=True)
class _Attempt:
    source: str
    name: str
    quick: Callable[[], Any]
    slow: Callable[[], Awaitable[Any]]
    result: asyncio.Future[Any]

    @property
    def client(self) -> tuple[str, str]:
        return self.source, self.name


class LoginQueue:
    """Runs one slow password check at a time, and at most `logins_per_s_max` per second.

    The queue is served in rounds, in which each address and each name has at most one turn. After a turn, the other
    attempts of that *client* (the pair of address and name) go to the back. Nothing else moves an attempt back, and
    each round serves the front of the queue, so no attempt starves.
    """

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._waiting: dict[_Attempt, None] = {}
        """The waiting attempts, from the front of the queue to its back."""
        self.refused = 0
        """How many attempts were refused because the queue was full."""
        self._next_at = 0.0
        self._worker: asyncio.Task[None] | None = None

    def __len__(self) -> int:
        return len(self._waiting)

    async def run[ResultT](
        self,
        source: str,
        name: str,
        slow: Callable[[], Awaitable[ResultT]],
        quick: Callable[[], ResultT | None] = lambda: None,
    ) -> ResultT:
        """Waits for a turn. Returns the result of `quick`, or if that is None, of `slow`. Raises RequestError.

        Once `slow` has begun, it runs to its end, even if the caller is cancelled.
        """
        loop = asyncio.get_running_loop()
        attempt = _Attempt(source, name, quick, slow, loop.create_future())
        self._waiting[attempt] = None
        if len(self._waiting) > self._limits.logins_max:
            self._refuse_one()
        if self._worker is None or self._worker.done():
            self._worker = loop.create_task(self._work())
        try:
            result: ResultT = await attempt.result
            return result
        finally:
            self._waiting.pop(attempt, None)

    def _refuse_one(self) -> None:
        """Finds the address or name with the most waiting attempts, and refuses the newest of its busiest client."""
        sources = Counter(each.source for each in self._waiting)
        names = Counter(each.name for each in self._waiting)
        clients = Counter(each.client for each in self._waiting)

        def competitors(attempt: _Attempt) -> tuple[int, int, int]:
            fewer, more = sorted((sources[attempt.source], names[attempt.name]))
            return more, clients[attempt.client], fewer

        self.refused += 1
        refused = max(reversed(self._waiting), key=competitors)
        del self._waiting[refused]
        most = self._limits.logins_max
        error = RequestError(
            Status.RESOURCE_EXHAUSTED,
            "TOO_MANY_LOGINS",
            f"{most} logins are waiting; try again",
            {"limit": str(most), "applied": "no"},
        )
        if not refused.result.done():
            refused.result.set_exception(error)

    async def _work(self) -> None:
        loop = asyncio.get_running_loop()
        while self._waiting:
            sources: set[str] = set()
            names: set[str] = set()
            for attempt in list(self._waiting):
                if attempt.source in sources or attempt.name in names:
                    continue
                self._waiting.pop(attempt, None)
                if not attempt.result.done() and await self._check(attempt):
                    sources.add(attempt.source)
                    names.add(attempt.name)
                    await asyncio.sleep(self._next_at - loop.time())
                    for other in [each for each in self._waiting if each.client == attempt.client]:
                        self._waiting[other] = self._waiting.pop(other)

    async def _check(self, attempt: _Attempt) -> bool:
        """Checks an attempt and sets its result.

        Returns False if `quick` supplied the result. In that case, the attempt does not count against the rate limit,
        and the method has not yielded to the event loop.
        """
        found = None
        try:
            found = result = attempt.quick()
            if found is None:
                now = asyncio.get_running_loop().time()
                self._next_at = now + 1 / self._limits.logins_per_s_max
                result = await attempt.slow()
        except Exception as error:
            if not attempt.result.done():
                attempt.result.set_exception(error)
        else:
            if not attempt.result.done():
                attempt.result.set_result(result)
        return found is None

    def close(self) -> None:
        """Cancels the task that runs the checks."""
        if self._worker is not None:
            self._worker.cancel()
