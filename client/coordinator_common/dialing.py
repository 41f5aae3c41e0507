"""Connects to a host by racing its addresses (Happy Eyeballs, RFC 8305), for threads and for event loops.

The lookup and the connection have separate deadlines. If a race begins with the last good addresses, those of the late
answer join it.

The client library allows one second for each step of connecting at first. It doubles that time whenever all endpoints
have failed, up to the call's timeout.
"""

import contextlib
import errno
import os
import selectors
import socket
import time
from collections.abc import Callable
from typing import Protocol

from coordinator_common.names import LOOKUP_S, NAMES, Address

NEXT_ADDRESS_S = 0.25
"""How long an attempt may take before the host's next address is tried in parallel."""
ADDRESSES_MAX = 16
"""How many addresses of a host are tried."""
LATE_ANSWER_S = 0.05
"""How often a race looks for the answer of a lookup that is still under way."""
_WEIGHTS = {errno.ECONNREFUSED: -1, errno.EADDRNOTAVAIL: -3, errno.EAFNOSUPPORT: -3}
"""A race reports its weightiest error. The lightest ones only mean that this machine lacks IPv6."""
_WEIGHTS_AT_START = _WEIGHTS | {errno.ENETUNREACH: -2}
"""The weights for an attempt that could not begin. Then ENETUNREACH means that this machine has no route there.

Later, that error reports a fault on the way, behind which the server may be running.
"""


class NoConnection(OSError):
    """No address has accepted the connection. `errno` is ECONNREFUSED only if all usable ones refused it."""

    address: Address
    """The address to which `errno` belongs."""


class Timer(Protocol):
    """The timeout of an attempt."""

    def wait_s(self, now: float, /) -> float:
        """Returns how long to wait before asking again; 0 once the time is up."""
        ...


class _Deadline:
    def __init__(self, timeout_s: float, now: float) -> None:
        self._ends_at = now + timeout_s

    def wait_s(self, now: float) -> float:
        return max(0.0, self._ends_at - now)


def connect(
    host: str,
    port: int,
    timeout_s: float,
    *,
    lookup_s: float = LOOKUP_S,
    rank: Callable[[Address], float] = lambda _: 0,
    timer: Callable[[float, float], Timer] = _Deadline,
) -> socket.socket:
    """Returns a connected socket that does not block. Raises NoAddress or NoConnection, which are OSErrors.

    The lookup gets `lookup_s`, and then each address gets `timeout_s`, as measured by `timer(timeout_s, now)`.
    Addresses of a lower `rank` are tried first.
    """
    found = sorted(NAMES.resolve(host, port, lookup_s), key=rank)
    with contextlib.closing(_Race(host, found, lambda now: timer(timeout_s, now))) as race:
        while True:
            wait_s = race.advance(time.monotonic())
            with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
                for attempt in race.attempts:
                    selector.register(attempt, selectors.EVENT_WRITE, attempt)
                ended = [key.data for key, _ in selector.select(wait_s)]
            if connected := race.winner(ended):
                return connected


async def connect_async(
    host: str,
    port: int,
    timeout_s: float,
    *,
    lookup_s: float = LOOKUP_S,
    rank: Callable[[Address], float] = lambda _: 0,
    timer: Callable[[float, float], Timer] = _Deadline,
) -> socket.socket:
    """Does what `connect` does, on an event loop that can watch sockets. The default one of Windows can't."""
    import asyncio  # Imported late, as blocking programs don't need it.

    loop = asyncio.get_running_loop()
    found = sorted(await NAMES.resolve_async(host, port, lookup_s), key=rank)
    with contextlib.closing(_Race(host, found, lambda now: timer(timeout_s, now))) as race:
        while True:
            wait_s = race.advance(loop.time())
            if connected := race.winner(await _writable(list(race.attempts), wait_s)):
                return connected


def _begin(address: Address) -> socket.socket:
    """Begins to connect. The socket becomes writable when the attempt ends."""
    attempt = socket.socket(address.family, socket.SOCK_STREAM)
    try:
        attempt.setblocking(False)
        with contextlib.suppress(OSError):
            attempt.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(BlockingIOError, InterruptedError):
            attempt.connect(address.sockaddr)
    except BaseException:
        attempt.close()
        raise
    return attempt


async def _writable(attempts: list[socket.socket], wait_s: float) -> list[socket.socket]:
    """Returns the attempts that have ended, as soon as there is one, or after `wait_s`."""
    import asyncio

    loop, woken = asyncio.get_running_loop(), asyncio.Event()
    ended = set()

    def note(attempt: socket.socket) -> None:
        ended.add(attempt)
        woken.set()

    with contextlib.ExitStack() as stack:
        for attempt in attempts:
            loop.add_writer(attempt.fileno(), note, attempt)
            stack.callback(loop.remove_writer, attempt.fileno())
        stack.callback(loop.call_later(wait_s, woken.set).cancel)
        await woken.wait()
    return [attempt for attempt in attempts if attempt in ended]


class _Race:
    """Decides when to try which address. Its caller waits for the sockets."""

    def __init__(self, host: str, found: list[Address], timer: Callable[[float], Timer]) -> None:
        self.attempts: dict[socket.socket, Address] = {}
        self._host, self._port = host, found[0].port
        self._seen = set(found)
        self._untried = found[:ADDRESSES_MAX]
        self._awaits_answer = True
        self._new_timer = timer
        self._next_at = float("-inf")
        self._failure: tuple[int, Address, int] | None = None
        """The weight, the address and the code of the weightiest error so far."""

    def advance(self, now: float) -> float:
        """Begins the attempt that is due, and returns how long to wait. Raises NoConnection."""
        if self._awaits_answer and not NAMES.is_pending(self._host):
            self._awaits_answer = False
            new = [each for each in NAMES.known(self._host, self._port) if each not in self._seen]
            self._untried[:0] = new[:ADDRESSES_MAX]
        while self._untried and now >= self._next_at:
            address = self._untried.pop(0)
            try:
                self.attempts[_begin(address)] = address
                self._next_at, self._timer = now + NEXT_ADDRESS_S, self._new_timer(now)
            except OSError as error:
                self._fail(address, error.errno or errno.EINVAL, _WEIGHTS_AT_START)
        if self._untried:
            return self._next_at - now
        if self.attempts and (wait_s := self._timer.wait_s(now)) > 0:
            return min(wait_s, LATE_ANSWER_S) if self._awaits_answer else wait_s
        for address in self.attempts.values():
            self._fail(address, errno.ETIMEDOUT)
        raise self._error()

    def winner(self, ended: list[socket.socket]) -> socket.socket | None:
        """Takes the attempts that have ended, and returns the first that has succeeded."""
        for attempt in ended:
            address = self.attempts.pop(attempt)
            if not (code := attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
                return attempt
            attempt.close()
            self._fail(address, code)
        return None

    def _fail(self, address: Address, code: int, weights: dict[int, int] = _WEIGHTS) -> None:
        self._next_at = float("-inf")
        weight = weights.get(code, 0)
        if not self._failure or weight >= self._failure[0]:
            self._failure = weight, address, code

    def _error(self) -> NoConnection:
        assert self._failure is not None
        _, address, code = self._failure
        error = NoConnection(code, os.strerror(code))
        error.address = address
        return error

    def close(self) -> None:
        for attempt in self.attempts:
            attempt.close()
