"""Decides, for all interfaces, whether a client gets the proxies of a service or its instances.

A service may publish proxies, such as load balancers, which callers then use in place of its instances. The load
balancer itself must still get the instances, or it would forward each request to itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from coordinator.audit.entries import host_of
from coordinator.catalog.instances import Instance, pack_address
from coordinator.catalog.service_settings import ServiceSettings

NO_PROXIES = "no-proxies"
"""A client that can't add a parameter uses this word as a tag, or in a path, to ask for the instances."""

_SHARED = (b"", pack_address("127.0.0.1"), pack_address("::1"))
"""A proxy can't be recognised by these addresses (none, and loopback), because other callers have them too."""


class Source(Protocol):
    """Anything that has the instances and settings of services: a catalog or its index."""

    def service(self, name: str) -> tuple[Instance, ...]: ...

    def settings(self, name: str) -> ServiceSettings: ...


class Audience(NamedTuple):
    """A group of clients that all get the same answer: either the proxies of a service or its instances."""

    proxies: bool = True
    """False if the clients have asked for the instances instead of the proxies."""
    address: bytes = b""
    """The clients' packed IP address, by which a proxy is recognised; empty if the address does not matter."""

    @staticmethod
    def of(peer: str, proxies: bool | None = None, *, forwarded: bool = False) -> Audience:
        """Returns the audience of a request from a peer.

        `proxies` says whether the request asks for the proxies or for the instances. If it is None, the peer's address
        decides. `forwarded` means that the peer has sent the request for somebody else, so its address is ignored.
        """
        if proxies is not None or forwarded:
            return Audience(proxies is not False)
        return Audience(address=pack_address(host_of(peer).removeprefix("::ffff:")))

    def widened(self, proxies: Iterable[Instance]) -> Audience:
        """Returns this audience without its address, unless one of the proxies has that address.

        All other clients then have equal audiences, and share cached answers.
        """
        own = self.address not in _SHARED and any(self.address == each.packed for each in proxies)
        return self if own else CALLERS if self.proxies else BALANCERS

    def gets_proxies(self, proxies: Sequence[Instance], instances: Sequence[Instance]) -> bool:
        """Returns whether this audience gets the proxies of a service in place of its instances."""
        if not (self.proxies and proxies):
            return False
        # A client at a proxy's address is taken for that proxy, but only if the service has instances. A service
        # without instances may be an external one, which has ordinary callers on its own machine, too.
        return not (instances and self.widened(proxies).address)

    def published(self, source: Source, service: str) -> tuple[Instance, ...]:
        """Returns the proxies or the instances of a service. `endpoints.choose` picks from them."""
        proxies, instances = source.settings(service).proxies, source.service(service)
        return proxies if self.gets_proxies(proxies, instances) else instances


CALLERS = Audience()
BALANCERS = Audience(proxies=False)


def split_tag(tag: str) -> tuple[str, bool | None]:
    """Splits a requested tag into the tag to filter by and the argument `proxies` of `Audience.of`.

    For example, `no-proxies.blue` asks for the instances that have the tag `blue`.
    """
    first, _, rest = tag.partition(".")
    return (rest, False) if first == NO_PROXIES else (tag, None)
