"""Looks up host names with the system's resolver, for threads and for event loops.

Every use of a name asks the resolver, so a changed address is followed at once. Each lookup has its own thread, and
goes on when its callers give up. While the resolver is slow or fails, the last good addresses serve (RFC 8767).
They are dropped if the resolver says that the name does not exist, because a removed name's address may belong to
somebody else by now. glibc can give the same answer for a dead name server, and the two can't be told apart.

Names whose last lookup was slow have threads of their own. Health checks and webhooks each have their own `Names`, and
IP addresses need no lookup, so none of these waits for the others.

A running node must not let uvloop look up names: its `sock_connect` queues behind them, even with an IP address.

A restart drops the last good addresses, and a node that takes over a health check has none. So the check fails if no
node can resolve its name. A name may end with a dot, which skips the search list of `resolv.conf`; certificates have
the name without the dot.

`transport="grpcio"`, `grpc_channel` and `http_transport` leave names to grpcio or httpx. grpcio waits 2 s for a
silent name server, which count against the call's timeout.
"""

import contextlib
import ipaddress
import itertools
import os
import socket
import threading
import time
import weakref
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import NamedTuple

LOOKUP_S = 30.0
"""How long a caller waits for a name without known addresses. glibc spends 5 s on each silent name server."""
PATIENCE_S = 0.25
"""How long a lookup may take before the last good addresses serve (the client response timer of RFC 8767)."""
RECHECK_S = 30.0
"""For this time after a slow lookup, the last good addresses serve without a wait."""
STALE_S_MAX = 86_400.0
"""The last good addresses are dropped once all lookups have failed for this long."""
LOOKUPS_MAX = 64
"""How many lookups one `Names` runs at the same time in each of its two lanes."""
NAMES_MAX = 16_384
"""How many names one `Names` remembers. It forgets the one that was used least recently."""
NO_THREAD = "can't start a thread"
UNANSWERED = "the lookup timed out"
UNRESOLVED = "DNS resolution failed for"
"""How a client's error message says that an endpoint has no address. These are the words of grpcio."""

_NO_SUCH_NAME = {socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)}


class NoAddress(socket.gaierror):
    """No address of a host is known; `strerror` says why."""


class Address(NamedTuple):
    """An IP address and a port."""

    family: int
    host: str
    port: int
    scope: int = 0
    """The number of the interface, for a link-local address of IPv6."""

    @property
    def sockaddr(self) -> tuple[str, int] | tuple[str, int, int, int]:
        """The address as `socket.connect` takes it."""
        if self.family == socket.AF_INET6:
            return self.host, self.port, 0, self.scope
        return self.host, self.port

    @property
    def loopback(self) -> bool:
        """Whether the address leads to this machine's loopback interface. 0.0.0.0 does so too."""
        ip = ipaddress.ip_address(self.host.partition("%")[0])
        plain = getattr(ip, "ipv4_mapped", None) or ip
        return plain.is_loopback or plain.is_unspecified

    def __str__(self) -> str:
        host = f"[{self.host}]" if self.family == socket.AF_INET6 else self.host
        return f"{host}:{self.port}"


class Outcome(NamedTuple):
    """How the latest lookup of a name went."""

    host: str
    took_s: float
    failure: str
    """Why the lookup found no address; empty if it found one, or is still under way."""
    age_s: float
    """The time since the lookup ended; 0 if it is still under way."""
    absent: bool = False
    """Whether the failure is the resolver's answer that the name has no address."""


def literal(host: str, port: int) -> Address | None:
    """Returns the address of a host that needs no lookup; None if the host is a name."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        if "%" in host:
            return look_up(host, port, socket.AI_NUMERICHOST)[0]
        # `socket.inet_pton` is unusable here, because importing pysyncobj replaces it.
        ipaddress.ip_address(host)
        return Address(family, host, port)
    except OSError, ValueError:
        return None


def look_up(host: str, port: int, flags: int = 0) -> list[Address]:
    """Returns the addresses of a host, with alternating families (RFC 8305); blocks. Raises OSError or ValueError."""
    families: dict[int, list[Address]] = {}
    for family, *_, place in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags):
        if family in (socket.AF_INET, socket.AF_INET6):
            scope = int(place[-1]) if family == socket.AF_INET6 else 0
            families.setdefault(family, []).append(Address(family, str(place[0]), port, scope))
    return [each for pair in itertools.zip_longest(*families.values()) for each in pair if each]


class _Name:
    """What is known about one name."""

    def __init__(self, host: str) -> None:
        self.host = host
        self.addresses: list[Address] = []
        self.asked_at: float | None = None
        """When the lookup that is queued or under way was requested; None if there is none."""
        self.queued = False
        self.waiters: set[Callable[[], object]] = set()
        self.ended_at = self.fine_at = time.monotonic()
        self.took_s = 0.0
        self.slow = False
        """Whether the resolver was slow in the last lookup. Unlike `took_s`, this ignores the time in a queue."""
        self.code, self.failure = 0, ""

    def wait_s(self, timeout_s: float, patience_s: float) -> float:
        """Returns how long a caller should wait for the lookup."""
        now, asked_at = time.monotonic(), self.asked_at
        if asked_at is None:
            return 0.0
        if not self.addresses:
            return timeout_s
        if self.took_s > patience_s and now - self.ended_at < RECHECK_S:
            return 0.0
        return max(0.0, min(timeout_s, asked_at + patience_s - now))

    def result(self, port: int) -> list[Address]:
        if found := self.addresses:
            return [each._replace(port=port) for each in found]
        raise NoAddress(self.code or socket.EAI_AGAIN, self.failure or UNANSWERED)

    def ask(self) -> None:
        """Asks the resolver; blocks."""
        began, found, code, failure = time.monotonic(), [], 0, ""
        try:
            found = look_up(self.host, 0)
        except OSError as error:
            code, failure = error.errno or socket.EAI_FAIL, error.strerror or str(error)
        except ValueError as error:
            code, failure = socket.EAI_NONAME, str(error)
        self.slow = time.monotonic() - began > PATIENCE_S
        self.settle(found, code, failure)

    def settle(self, found: list[Address], code: int, failure: str) -> None:
        now = time.monotonic()
        answered = not code or code in _NO_SUCH_NAME
        # A connection can last for months without a lookup. That time does not count as a failure of the resolver.
        if not self.failure or now - self.ended_at > STALE_S_MAX:
            self.fine_at = now
        if answered or now - self.fine_at > STALE_S_MAX:
            self.addresses = found
        self.code, self.failure = code, failure
        self.took_s, self.ended_at = now - (self.asked_at or now), now
        waiters, self.asked_at = self.waiters, None
        for wake in waiters.copy():
            with contextlib.suppress(RuntimeError):  # The waiter's event loop has been closed.
                wake()


class _Lane:
    """Threads that look up names, and the names that wait for one of them."""

    def __init__(self) -> None:
        self.queue: deque[_Name] = deque()
        self.threads = 0


class Names:
    """Looks up names, and remembers their addresses. Concurrent callers share the lookup of a name."""

    def __init__(self) -> None:
        self._names: OrderedDict[str, _Name] = OrderedDict()
        self._forget_lookups()
        _instances.add(self)

    def _forget_lookups(self) -> None:
        self._lock = threading.RLock()
        # Names whose last lookup was slow have their own lane, so that they can't take the threads of the others.
        self._prompt, self._slow = _Lane(), _Lane()
        for name in self._names.values():
            name.asked_at, name.queued = None, False

    def resolve(
        self, host: str, port: int, timeout_s: float = LOOKUP_S, patience_s: float = PATIENCE_S
    ) -> list[Address]:
        """Returns the addresses of a host; blocks for at most `timeout_s`. Raises NoAddress."""
        if address := literal(host, port):
            return [address]
        ended = threading.Event()
        name = self._begin(host, ended.set)
        try:
            ended.wait(name.wait_s(timeout_s, patience_s))
        finally:
            name.waiters.discard(ended.set)
        if name.failure == NO_THREAD:
            name.ask()
        return name.result(port)

    async def resolve_async(
        self, host: str, port: int, timeout_s: float = LOOKUP_S, patience_s: float = PATIENCE_S
    ) -> list[Address]:
        """Does what `resolve` does, without blocking the event loop."""
        import asyncio  # Imported late, as blocking programs don't need it.

        if address := literal(host, port):
            return [address]
        loop, ended = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            loop.call_soon_threadsafe(ended.set)

        name = self._begin(host, wake)
        timer = loop.call_later(name.wait_s(timeout_s, patience_s), ended.set)
        try:
            await ended.wait()
        finally:
            timer.cancel()
            name.waiters.discard(wake)
        return name.result(port)

    def prefetch(self, host: str) -> None:
        """Begins to look up a host, so that its addresses are known if the resolver fails later. Does not block."""
        if not literal(host, 0):
            self._begin(host)

    def known(self, host: str, port: int) -> list[Address]:
        """Returns the last good addresses of a name, without a lookup."""
        name = self._names.get(host)
        return [each._replace(port=port) for each in name.addresses] if name else []

    def is_pending(self, host: str) -> bool:
        """Returns whether a lookup of a name is queued or under way."""
        name = self._names.get(host)
        return name is not None and name.asked_at is not None

    def is_queued(self, host: str) -> bool:
        """Returns whether the lookup of a name has not begun yet, because too many others are under way."""
        name = self._names.get(host)
        return name is not None and name.queued

    def recent(self) -> list[Outcome]:
        """Returns each name's last finished lookup, or the one under way if that has already taken longer."""
        now = time.monotonic()
        with self._lock:
            names = list(self._names.values())
        return [
            Outcome(name.host, running_s, "", 0.0)
            if (running_s := now - (name.asked_at or now)) > name.took_s and not name.failure
            else Outcome(
                name.host,
                name.took_s,
                name.failure,
                now - name.ended_at,
                name.code in _NO_SUCH_NAME,
            )
            for name in names
        ]

    def _begin(self, host: str, *waiters: Callable[[], object]) -> _Name:
        # Load the codec in this thread. A fork during an import in another thread would leave that import unfinished.
        "".encode("idna")
        with self._lock:
            name = self._names[host] = self._names.get(host) or _Name(host)
            self._names.move_to_end(host)
            if len(self._names) > NAMES_MAX:
                self._names.popitem(last=False)
            name.waiters.update(waiters)
            if name.asked_at is not None:
                return name
            name.waiters, name.asked_at = set(waiters), time.monotonic()
            lane = self._slow if name.slow else self._prompt
            if lane.threads >= LOOKUPS_MAX:
                if len(lane.queue) < NAMES_MAX:
                    name.queued = True
                    lane.queue.append(name)
                else:
                    name.settle([], socket.EAI_AGAIN, "too many other lookups are under way")
                return name
            try:
                # Use a daemon thread, because an executor's threads would delay the program's exit.
                threading.Thread(
                    None, self._work, "coordinator-lookup", [lane, name], daemon=True
                ).start()
                lane.threads += 1
            except RuntimeError:
                name.settle([], socket.EAI_AGAIN, NO_THREAD)
            return name

    def _work(self, lane: _Lane, name: _Name) -> None:
        while True:
            try:
                name.ask()
            except BaseException as error:
                # Tools that block the network in tests raise errors of any kind, which must end only this lookup.
                name.settle([], socket.EAI_FAIL, repr(error))
            with self._lock:
                if not lane.queue:
                    lane.threads -= 1
                    return
                name = lane.queue.popleft()
                name.queued = False


def all_recent() -> list[Outcome]:
    """Returns the latest lookups of all instances of `Names` in this process."""
    return [each for names in list(_instances) for each in names.recent()]


def _after_fork() -> None:
    """Keeps the addresses in a child process, which has none of the threads."""
    for names in _instances:
        names._forget_lookups()


_instances: weakref.WeakSet[Names] = weakref.WeakSet()
if hasattr(os, "register_at_fork"):  # not on Windows, which has no forks
    os.register_at_fork(after_in_child=_after_fork)

NAMES = Names()
"""The names from this process's configuration, such as members and nodes.

Names that a node's users choose belong in other instances, so that they can neither delay nor evict these.
"""
