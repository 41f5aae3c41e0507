"""Resolves hosts to the addresses that a node may connect to, for health checks and webhooks.

The node then connects to these addresses, not to the name, because a second lookup could return a forbidden address.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import ipaddress
import socket
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

LOOKUPS_MAX = 32
"""The maximum number of host names that are looked up at the same time, each in a thread."""

ADDRESSES_MAX = 16
"""How many addresses of a host are tried."""

EXHAUSTED = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS})
"""The error numbers that mean that this machine lacks resources, and not that the target has failed."""


class Unreachable(Exception):
    """There is no address that the node may connect to; the message says why."""


class Outside(Unreachable):
    """All addresses of a host are outside of the allowed networks."""


@dataclass(frozen=True)
class Address:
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


class Networks(Protocol):
    """A policy that says which addresses a node may connect to."""

    def admit(self, address: Address) -> bool:
        """Returns whether the node may connect to an address."""
        ...


class AllowedNetworks:
    """The networks that health checks may connect to."""

    def __init__(self, allowed: Sequence[str]) -> None:
        """`allowed` lists networks such as `10.0.0.0/8`. If it is empty, all addresses are allowed."""
        self._allowed = [ipaddress.ip_network(network) for network in allowed]

    def admit(self, address: Address) -> bool:
        """Returns whether health checks may connect to an address."""
        if not self._allowed:
            return True
        ip = ipaddress.ip_address(address.host.partition("%")[0])
        # An IPv4 address may be written as an IPv6 one, such as ::ffff:10.0.0.1.
        mapped = ip.ipv4_mapped if isinstance(ip, ipaddress.IPv6Address) else None
        return any((mapped or ip) in network for network in self._allowed)


def look_up(host: str, port: int, flags: int = 0) -> list[Address]:
    """Returns the addresses of a host; blocks. Raises OSError or UnicodeError."""
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    addresses = []
    for family, _, _, _, place in found:
        if family == socket.AF_INET6:
            addresses.append(Address(family, str(place[0]), port, int(place[-1])))
        elif family == socket.AF_INET:
            addresses.append(Address(family, str(place[0]), port))
    return addresses


class Resolver:
    """Resolves hosts. A name that takes long to look up delays only the callers that need that name."""

    def __init__(self, networks: Networks, purpose: str = "checks") -> None:
        """`purpose` names the feature that uses the addresses, for error messages."""
        self._networks = networks
        self._purpose = purpose
        self._loop = asyncio.get_running_loop()
        self._lookups = asyncio.Semaphore(LOOKUPS_MAX)
        self._under_way: dict[tuple[str, int], asyncio.Task[list[Address]]] = {}
        self._queued: set[tuple[str, int]] = set()

    async def resolve(self, host: str, port: int) -> list[Address]:
        """Returns the addresses of a host that the node may connect to. Raises Unreachable if there are none."""
        try:
            # An IP address needs no look-up.
            found = look_up(host, port, socket.AI_NUMERICHOST)
        except (OSError, UnicodeError):
            found = await self._resolve_name(host, port)
        if host == "::":
            # Go programs report "::" when they listen on all interfaces. Try IPv4 too, as Go's own dialer does.
            found = [*found, Address(socket.AF_INET, "0.0.0.0", port)]
        admitted = [address for address in found if self._networks.admit(address)]
        if not admitted:
            outside = ", ".join(address.host for address in found[:ADDRESSES_MAX]) or host
            raise Outside(f"{outside}: outside of the networks that {self._purpose} may connect to")
        return admitted[:ADDRESSES_MAX]

    async def _resolve_name(self, host: str, port: int) -> list[Address]:
        """Looks up a host name. Concurrent callers share one look-up."""
        key = host, port
        lookup = self._under_way.get(key)
        if lookup is None:
            self._queued.add(key)
            lookup = self._under_way[key] = self._loop.create_task(self._look_up(host, port))
            lookup.add_done_callback(lambda _: self._forget(key))
        # A caller that is cancelled must not cancel the look-up for the other callers.
        found = await asyncio.shield(lookup)
        if not found:
            raise Unreachable(f"there is no address for {host}")
        return found

    def is_queued(self, host: str, port: int) -> bool:
        """Returns whether the look-up of a name has not begun yet, because too many others are under way."""
        return (host, port) in self._queued

    def _forget(self, key: tuple[str, int]) -> None:
        self._under_way.pop(key, None)
        self._queued.discard(key)

    async def _look_up(self, host: str, port: int) -> list[Address]:
        async with self._lookups:
            self._queued.discard((host, port))
            future: asyncio.Future[list[Address]] = self._loop.create_future()

            def settle(found: list[Address]) -> None:
                if not future.done():
                    future.set_result(found)

            def ask() -> None:
                try:
                    found = look_up(host, port)
                except (OSError, UnicodeError):
                    found = []
                # The loop may have been closed in the meantime.
                with contextlib.suppress(RuntimeError):
                    self._loop.call_soon_threadsafe(settle, found)

            # Use a daemon thread, because an executor's threads would delay the node's exit.
            threading.Thread(target=ask, name="lookup", daemon=True).start()
            return await future

    def close(self) -> None:
        """Cancels all look-ups."""
        for lookup in list(self._under_way.values()):
            lookup.cancel()
