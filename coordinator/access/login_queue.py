"""The queue in which login attempts wait for their password check.

Checks run at a limited rate, and client addresses and user names take turns. Only a slow check (hashing the password)
uses up a turn. So an attempt that is abandoned while it waits costs nothing, and neither does a password that is
already known to be right. But no attempt is examined before its turn. Otherwise an attacker could tell right passwords
from wrong ones faster than the rate allows.
"""

from __future__ import annotations

import asyncio
import ipaddress
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, TypeVar

from coordinator.errors import RequestError, Status
from coordinator.settings.core import Limits

ResultT = TypeVar("ResultT")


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
    source_turn: int
    name_turn: int
    """`source_turn` and `name_turn` record when the attempt's address and its user name last had a turn.

    The queue numbers its turns. When an attempt arrives, both fields are set to the number of the latest turn.
    """

    def place(self) -> list[int]:
        """Returns the sort key. Attempts are sorted by the later of `source_turn` and `name_turn`, and then by the
        earlier one.
        """
        return sorted((self.source_turn, self.name_turn), reverse=True)


class LoginQueue:
    """Runs one slow password check at a time, and at most `logins_per_s_max` per second."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._waiting: dict[_Attempt, None] = {}
        """The waiting attempts, in the order of their arrival."""
        self._turn = 0
        self._next_at = 0.0
        self._worker: asyncio.Task[None] | None = None

    def __len__(self) -> int:
        return len(self._waiting)

    async def run(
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
        attempt = _Attempt(source, name, quick, slow, loop.create_future(), self._turn, self._turn)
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
        """Refuses the newest attempt of the client address or user name that has the most waiting attempts."""
        sources = Counter(each.source for each in self._waiting)
        names = Counter(each.name for each in self._waiting)

        def competitors(attempt: _Attempt) -> list[int]:
            return sorted((sources[attempt.source], names[attempt.name]), reverse=True)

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
            await asyncio.sleep(self._next_at - loop.time())
            for attempt in sorted(self._waiting, key=_Attempt.place):
                del self._waiting[attempt]
                if not attempt.result.done() and await self._check(attempt):
                    self._turn += 1
                    for other in self._waiting:
                        if other.source == attempt.source:
                            other.source_turn = self._turn
                        if other.name == attempt.name:
                            other.name_turn = self._turn
                    break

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
