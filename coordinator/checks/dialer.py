"""Finds the address at which the target of a check answers. Also decides which addresses are allowed."""

import asyncio
import os
from collections.abc import Callable, Coroutine
from typing import Any

from coordinator.net.outbound.resolver import EXHAUSTED, Address, Resolver, Undecided, Unreachable
from coordinator_common.addresses import name_for_tls
from coordinator_common.dialing import NEXT_ADDRESS_S
from coordinator_common.services.check_definitions import LOOPBACK_HOSTS, Target

ATTEMPTS_MAX = 2
"""How many addresses are tried at the same time. Each attempt takes a file descriptor."""


class NotRun(Exception):
    """The check could not be run, because of a problem on this node, so its result is unknown."""


class Dialer:
    """Makes the connections of one run of a check, which ends when the event loop's clock reaches `ends_at`.

    Lookups postpone that end. Together, they may take as long as the run itself.
    """

    def __init__(
        self, resolver: Resolver, ends_at: float, *, loopback: bool, patient: bool = False
    ) -> None:
        self.ends_at = ends_at
        self.has_connected = False
        """Whether a server has accepted a connection, which shows that the link to it works."""
        self.request_was_sent = False
        """Whether a server may have received an HTTP request, which can have side effects."""
        self._resolver, self._patient = resolver, patient
        self._lookup_s = ends_at - asyncio.get_running_loop().time()
        self._loopback = loopback
        self._attempts: dict[asyncio.Task[Any], Address] = {}
        self._committed: asyncio.Task[Any] | None = None
        self._answered: Address | None = None

    async def dial[ResultT](
        self, host: str, port: int, attempt: Callable[[Address], Coroutine[Any, Any, ResultT]]
    ) -> ResultT:
        """Calls `attempt` with the allowed addresses of a host, and returns the first result.

        An attempt raises OSError if another address may work. It fails the check by raising Unreachable or by returning
        a failure message. Such a failure becomes the result only after all attempts that started earlier have ended.
        This method raises Unreachable, TimeoutError or NotRun.
        """
        addresses = await self._addresses(host, port)
        try:
            async with asyncio.timeout_at(self.ends_at):
                return await self._race(addresses, attempt)
        finally:
            losers, self._attempts = self._attempts, {}
            for task in losers:
                task.cancel()
            await asyncio.gather(*losers, return_exceptions=True)

    def note_connection(self) -> None:
        """Records that an attempt has connected."""
        self.has_connected = True

    def commit(self) -> None:
        """Cancels all other attempts. An attempt calls this once connected, so only one address gets the request."""
        self.note_connection()
        self._committed = asyncio.current_task()
        for task in self._attempts:
            if task is not self._committed:
                task.cancel()

    async def _resolve(self, host: str, port: int) -> list[Address]:
        loop = asyncio.get_running_loop()
        began = loop.time()
        try:
            found = await self._resolver.resolve(host, port, self._lookup_s, patient=self._patient)
        except Undecided as error:
            # A server that redirects to ever new names must not keep its check from failing.
            raise (Unreachable if self._answered else NotRun)(str(error)) from None
        took_s = min(loop.time() - began, self._lookup_s)
        self._lookup_s -= took_s
        self.ends_at += took_s
        return found

    async def _addresses(self, host: str, port: int) -> list[Address]:
        sender = []
        if self._answered and not self._answered.loopback:
            # If a remote server redirects to a loopback address, connect to that server's own address instead. Its
            # redirect must not lead the check to this node's loopback.
            sender = [self._answered._replace(port=port)]
            if host in LOOPBACK_HOSTS:
                return sender
        found = await self._resolve(host, port)
        allowed = [address for address in found if not address.loopback]
        if self._loopback:
            return (allowed or sender) if sender else found
        if not allowed:
            raise Unreachable(f"{found[0]}: this check may not connect to a node's loopback")
        return allowed

    async def _race[ResultT](
        self, waiting: list[Address], attempt: Callable[[Address], Coroutine[Any, Any, ResultT]]
    ) -> ResultT:
        attempts: dict[asyncio.Task[ResultT], Address] = self._attempts
        failure, cause = "", None
        while waiting or attempts:
            if waiting and self._committed not in attempts:
                if len(attempts) < ATTEMPTS_MAX:
                    address = waiting.pop(0)
                    attempts[asyncio.create_task(attempt(address))] = address
                else:
                    # Cancel the newest attempt to make room, so that the oldest attempt gets the whole timeout.
                    next(reversed(attempts)).cancel()
            await asyncio.wait(
                [task for task in attempts if not task.done()],
                timeout=NEXT_ADDRESS_S if waiting else None,
                return_when=asyncio.FIRST_COMPLETED,
            )
            for task in [task for task in attempts if task.done()]:
                if _fails_the_check(task) and task is not next(iter(attempts)):
                    waiting.clear()
                    continue
                address = attempts.pop(task)
                if task.cancelled():
                    continue
                if not isinstance(error := task.exception(), OSError):
                    self._answered = address
                    return task.result()
                if error.errno in EXHAUSTED:
                    raise NotRun(f"this node can't connect: {describe(error)}") from error
                failure, cause = f"{address}: {describe(error)}", error
        raise Unreachable(failure) from cause


def _fails_the_check(attempt: asyncio.Task[Any]) -> bool:
    """Returns whether a finished attempt has reached a server, and found it unhealthy."""
    if attempt.cancelled():
        return False
    return isinstance(attempt.exception() or attempt.result(), Unreachable | str)


def certified_name(target: Target) -> str:
    """Returns the name that the target's certificate must have."""
    return name_for_tls(target.server_name or target.host)


def describe(error: OSError) -> str:
    """Returns why a connection failed.

    The text omits details that vary between runs, because each change of a check's result is written to the store.
    """
    return os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
