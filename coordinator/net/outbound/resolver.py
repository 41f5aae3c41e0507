"""Resolves hosts to the addresses that a node may connect to, for health checks and webhooks.

The node then connects to these addresses, not to the name, because a second lookup could return a forbidden address.
"""

import errno
import ipaddress
import socket
from collections.abc import Sequence
from typing import Protocol

from coordinator_common.dialing import ADDRESSES_MAX
from coordinator_common.names import LOOKUP_S, NO_THREAD, UNANSWERED, Names, NoAddress
from coordinator_common.names import Address as Address

PATIENCE_S = 1.8
"""How long a lookup may take before the last good addresses serve, as RFC 8767 recommends.

Members and clients wait less. An outdated address costs them a retry, whereas it makes a check fail.
"""

EXHAUSTED = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS})
"""The error numbers that mean that this machine lacks resources, and not that the target has failed."""


class Unreachable(Exception):
    """There is no address that the node may connect to; the message says why."""


class Outside(Unreachable):
    """All addresses of a host are outside of the allowed networks."""


class Undecided(Unreachable):
    """The first lookup of a host has not ended yet."""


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


class Resolver:
    """Resolves hosts. A name that takes long to look up delays only the callers that need that name."""

    def __init__(self, networks: Networks, purpose: str = "checks") -> None:
        """`purpose` names the feature that uses the addresses, for error messages."""
        self._networks = networks
        self._purpose = purpose
        self._names = Names()

    async def resolve(
        self, host: str, port: int, timeout_s: float = LOOKUP_S, *, patient: bool = False
    ) -> list[Address]:
        """Returns the addresses of a host that the node may connect to. Raises Unreachable if there are none.

        A `patient` caller gets the last good addresses only if the lookup fails, or takes longer than `timeout_s`.
        """
        patience_s = timeout_s if patient else min(timeout_s, PATIENCE_S)
        try:
            found = await self._names.resolve_async(host, port, timeout_s, patience_s)
        except NoAddress as error:
            if self._names.is_queued(host):
                why = "too many other look-ups are under way"
            elif (why := str(error.strerror)) not in (UNANSWERED, NO_THREAD):
                raise Unreachable(f"there is no address for {host}") from None
            raise Undecided(f"the host name could not be looked up: {why}") from None
        if host == "::":
            # Go programs report "::" when they listen on all interfaces. Try IPv4 too, as Go's own dialer does.
            found = [*found, Address(socket.AF_INET, "0.0.0.0", port)]
        admitted = [address for address in found if self._networks.admit(address)]
        if not admitted:
            outside = ", ".join(address.host for address in found[:ADDRESSES_MAX]) or host
            raise Outside(f"{outside}: outside of the networks that {self._purpose} may connect to")
        return admitted[:ADDRESSES_MAX]
