"""Creates the DNS server from the settings of the node."""

from __future__ import annotations

from collections.abc import Sequence

from coordinator.catalog.instances import pack_address
from coordinator.catalog.interface import Services
from coordinator.config import Config
from coordinator.gateways.dns.forwarding import Forwarder
from coordinator.gateways.dns.host_lookup import HostLookup
from coordinator.gateways.dns.listener import Listener
from coordinator.gateways.dns.messages import ServerInfo
from coordinator.gateways.dns.names import read_domain
from coordinator.gateways.dns.rate_limit import ResponseRateLimit
from coordinator.gateways.dns.responder import Responder
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.dns.zone import Zone
from coordinator.naming import split_address
from coordinator.node.interface import Node


class DnsGateway:
    """A DNS server for the services in the catalog."""

    def __init__(self, node: Node, catalog: Services, config: Config) -> None:
        self._node = node
        settings = config.of(DnsSettings)
        self._address = split_address(settings.dns_address)
        zone = Zone(
            catalog,
            read_domain(settings.dns_domain),
            settings.dns_ttl_s,
            settings.dns_negative_ttl_s,
            self._member_addresses,
        )
        resolvers = [split_address(address) for address in settings.dns_forwarders]
        forwarder = Forwarder(resolvers, settings.dns_forward_ms / 1000, settings.dns_forwards_max)
        self._hosts = HostLookup(settings.dns_forward_ms / 1000, settings.dns_forwards_max)
        info = ServerInfo(settings.dns_udp_size_bytes_max, recursive=bool(resolvers))
        self._listener = Listener(
            Responder(
                zone,
                info,
                ResponseRateLimit(settings.dns_large_answers_per_s_max),
                looks_up_hosts=True,
            ),
            forwarder if resolvers else None,
            settings.dns_tcp_connections_max,
            settings.dns_tcp_idle_ms / 1000,
            self._hosts,
        )

    def _member_addresses(self) -> Sequence[bytes]:
        """Returns the client addresses of all members, which are listed as name servers."""
        hosts = (
            split_address(member.client_address)[0]
            for member in self._node.members()
            if member.client_address
        )
        packed = dict.fromkeys(map(pack_address, hosts))
        # Clients can't connect to 0.0.0.0 or ::.
        return [address for address in packed if any(address)]

    def bind(self) -> None:
        """Binds the address. Raises ConfigError if it can't."""
        self._listener.bind(*self._address)

    async def start(self) -> None:
        """Begins to answer queries."""
        await self._listener.start()

    async def stop(self, grace_s: float) -> None:
        """Stops listening, and answers the remaining queries within the grace period. Idempotent."""
        await self._listener.stop(grace_s)
        self._hosts.close()
