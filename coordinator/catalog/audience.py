"""Decides who gets the proxies of a service and who gets its instances, for all interfaces.

A load balancer that is published as a proxy needs the instances, or it forwards each request to itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from coordinator.audit.entries import host_of
from coordinator.catalog.instances import Instance, pack_address
from coordinator.catalog.service_settings import ServiceSettings

NO_PROXIES = "no-proxies"
"""Clients that can't add a parameter ask for the instances with this tag, or this part of a path."""

_SHARED = (b"", pack_address("127.0.0.1"), pack_address("::1"))
"""These addresses don't tell a proxy from other callers."""


class Source(Protocol):
    """A catalog or its index."""

    def service(self, name: str) -> tuple[Instance, ...]: ...

    def settings(self, name: str) -> ServiceSettings: ...


class Audience(NamedTuple):
    """The clients that get the same answer."""

    proxies: bool = True
    """False: they have asked for the instances."""
    address: bytes = b""
    """Their IP address, packed; empty: it does not count."""

    @staticmethod
    def of(peer: str, proxies: bool | None = None, *, forwarded: bool = False) -> Audience:
        """Returns the audience of a request from a peer. `proxies`: what it asks for; None: its address decides.

        `forwarded`: the peer has sent it for somebody else.
        """
        if proxies is not None or forwarded:
            return Audience(proxies is not False)
        return Audience(address=pack_address(host_of(peer).removeprefix("::ffff:")))

    def widened(self, proxies: Iterable[Instance]) -> Audience:
        """Returns it without its address unless one of the proxies has that, so that others share cached answers."""
        own = self.address not in _SHARED and any(self.address == each.packed for each in proxies)
        return self if own else CALLERS if self.proxies else BALANCERS

    def gets_proxies(self, proxies: Sequence[Instance], instances: Sequence[Instance]) -> bool:
        """Returns whether the proxies of a service replace its instances."""
        if not (self.proxies and proxies):
            return False
        # A service without instances may be an external one, which has callers on its own machine, too.
        return not (instances and self.widened(proxies).address)

    def published(self, source: Source, service: str) -> tuple[Instance, ...]:
        """Returns the proxies or the instances of a service. `endpoints.choose` picks from them."""
        proxies, instances = source.settings(service).proxies, source.service(service)
        return proxies if self.gets_proxies(proxies, instances) else instances


CALLERS = Audience()
BALANCERS = Audience(proxies=False)


def split_tag(tag: str) -> tuple[str, bool | None]:
    """Returns the tag to filter by and `proxies` for `Audience.of`. `no-proxies.blue` filters by `blue`."""
    first, _, rest = tag.partition(".")
    return (rest, False) if first == NO_PROXIES else (tag, None)
