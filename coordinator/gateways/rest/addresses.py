"""The HTTP endpoint that lists the addresses at which a node serves each protocol."""

from collections.abc import Iterator
from typing import Annotated

from msgspec import Meta, Struct

from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import PREFIX, Endpoint
from coordinator.naming import reachable
from coordinator.plugins.interface import Host

_PATHS = {
    "HTTP API": PREFIX,
    "etcd, JSON": "/v3",
    "Eureka": "/eureka",
    "Spring Cloud Config": "/spring",
    "OpenFeature": "/ofrep/v1",
}
"""The paths of the protocols that are served at the same address as the HTTP API."""
_TITLES = {"dns": "DNS", "zookeeper": "ZooKeeper"}
"""The display names of the gateways for which `str.title` gives the wrong spelling."""


class Address(Struct, kw_only=True):
    """The address at which a node serves one protocol."""

    protocol: Annotated[str, Meta(description="The name of the protocol.")]
    address: Annotated[
        str,
        Meta(
            description="The address as `host:port` or as a URL. It is empty if the protocol is turned off."
        ),
    ]
    tls: Annotated[bool, Meta(description="Whether the address offers TLS.")]
    setting: Annotated[
        str, Meta(description="The name of the setting that configures this address.")
    ]


class Addresses(Struct, kw_only=True):
    """The addresses of the node that replies."""

    addresses: Annotated[list[Address], Meta(description="One entry for each protocol.")]


class AddressList:
    """Describes the addresses of a node."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self.endpoints = (
            Endpoint("GET", "/cluster/addresses", self.list_addresses, about_node=True),
        )

    async def list_addresses(self, call: HttpCall) -> Addresses:
        """Returns the addresses at which this node serves each protocol."""
        call.node.require_user()
        return Addresses(addresses=list(self._addresses()))

    def _addresses(self) -> Iterator[Address]:
        settings, node = self._host.settings, self._host.node
        known = next((m.client_address for m in node.members() if m.peer.id == node.member.id), "")
        secure = bool(settings.tls_cert_file)

        def at(
            protocol: str, setting: str, bound: str, tls: bool, path: str | None = None
        ) -> Address:
            address = known if setting == "client_address" and known else bound
            address = address and reachable(address, known)
            if address and path is not None:
                address = f"http{'s' if tls else ''}://{address}{path}"
            return Address(protocol=protocol, address=address, tls=tls, setting=setting)

        client = ("client_address", settings.client_address, secure)
        plain = ("http_address", settings.http_address, False)
        front = settings.grpc_host == "front"
        yield at("Coordinator, gRPC", *client)
        yield at("etcd, gRPC", *client)
        if front or not self._host.encrypted_only:
            for protocol, path in _PATHS.items():
                yield at(protocol, *(client if front else plain), path)
        for name, bound in self._host.addresses():
            # Don't list Eureka as turned off if `eureka_address` is unset: it is still served at the address of the
            # HTTP API. DNS never uses TLS.
            if bound or name != "eureka":
                title = _TITLES.get(name, name.title())
                yield at(
                    title, f"{name}_address", bound, secure and name != "dns", _PATHS.get(title)
                )
        yield at("Metrics", *(client if front and not settings.http_address else plain), "/metrics")
