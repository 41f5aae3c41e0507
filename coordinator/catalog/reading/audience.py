"""Decides whether a client gets the proxies of a service or its instances. All APIs of service discovery use this.

A service may publish proxies, such as load balancers, which callers then use in place of its instances. A proxy itself
must still get the instances, or it would forward each request to itself.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from coordinator.audit.entries import host_of
from coordinator.catalog.instances import Instance, pack_address
from coordinator.catalog.service_settings import ServiceSettings

NO_PROXIES = "no-proxies"
"""The word with which a client asks for the instances instead of the proxies, if it can't add a parameter for that.

The client uses the word as a tag, or in a path.
"""

_SHARED = (b"", pack_address("127.0.0.1"), pack_address("::1"))
"""The addresses by which a proxy can't be recognised, because other callers have them too: no address, and loopback."""


class Source(Protocol):
    """An object that has the instances and settings of services: a `Catalog`, or the `Index` that holds its data."""

    def service(self, name: str) -> tuple[Instance, ...]: ...

    def settings(self, name: str) -> ServiceSettings: ...


class Audience(NamedTuple):
    """A group of clients that all get the same answer: either the proxies of a service or its instances."""

    proxies: bool = True
    """False if the clients have asked for the instances instead of the proxies."""
    address: bytes = b""
    """The clients' IP address as 4 or 16 bytes; empty if the address does not matter.

    A client at the address of a proxy is assumed to be that proxy, and so gets the instances.
    """

    @staticmethod
    def of(peer: str, proxies: bool | None = None, *, forwarded: bool = False) -> Audience:
        """Returns the audience of a request from a peer.

        `proxies` says whether the request asks for the proxies or for the instances. If it is None, the peer's address
        decides: a peer at the address of a proxy gets the instances, and any other peer gets the proxies. `forwarded`
        means that the peer has sent the request for somebody else, so its address is ignored.
        """
        if proxies is not None or forwarded:
            return Audience(proxies is not False)
        return Audience(address=pack_address(host_of(peer).removeprefix("::ffff:")))

    def widened(self, proxies: Iterable[Instance]) -> Audience:
        """Returns this audience without its address, unless one of the proxies has that address.

        The address only matters for recognising a proxy. Without it, the clients that are not proxies have equal
        audiences, and so share cached answers.
        """
        own = self.address not in _SHARED and any(self.address == each.packed for each in proxies)
        return self if own else CALLERS if self.proxies else BALANCERS

    def gets_proxies(self, proxies: Sequence[Instance], instances: Sequence[Instance]) -> bool:
        """Returns whether this audience gets the proxies of a service in place of its instances."""
        if not (self.proxies and proxies):
            return False
        # A client at a proxy's address is assumed to be that proxy, but only if the service has instances. A service
        # without instances may be an external service that is only listed as a proxy. Clients on its machine are then
        # ordinary callers, and must get that proxy.
        return not (instances and self.widened(proxies).address)

    def published(self, source: Source, service: str) -> tuple[Instance, ...]:
        """Returns the proxies of a service if this audience gets them, and otherwise the service's instances.

        The result is not filtered by health yet; `endpoints.choose` does that.
        """
        proxies, instances = source.settings(service).proxies, source.service(service)
        return proxies if self.gets_proxies(proxies, instances) else instances


CALLERS = Audience()
BALANCERS = Audience(proxies=False)


def split_tag(tag: str) -> tuple[str, bool | None]:
    """Splits a requested tag into two values: the tag to filter by, and the `proxies` argument for `Audience.of`.

    For example, `no-proxies.blue` asks for the instances that have the tag `blue`, and gives `("blue", False)`.
    """
    first, _, rest = tag.partition(".")
    return (rest, False) if first == NO_PROXIES else (tag, None)
