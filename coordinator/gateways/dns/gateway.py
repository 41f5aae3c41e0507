"""Creates the DNS server from the settings of the node."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from coordinator.catalog.instances import pack_address
from coordinator.gateways.consul.services.prepared_queries import PreparedQueries
from coordinator.gateways.consul.settings import ConsulSettings
from coordinator.gateways.dns.consul_zone import ConsulZone
from coordinator.gateways.dns.forwarding import Forwarder
from coordinator.gateways.dns.host_lookup import HostLookup
from coordinator.gateways.dns.listener import Listener
from coordinator.gateways.dns.messages import ServerInfo
from coordinator.gateways.dns.names import read_domain
from coordinator.gateways.dns.rate_limit import ResponseRateLimit
from coordinator.gateways.dns.responder import Responder
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.dns.zone import Zone
from coordinator.gateways.interface import Host
from coordinator.net.naming import split_address
from coordinator.node.interface import Node
from coordinator.state.model import SYSTEM

DNS_USER = "dns"
"""DNS has no log-in: while authentication is on, it answers with what this user may read."""


def setup(host: Host) -> None:
    """Serves DNS for the services in the catalog."""
    own, zone = host.settings.of(DnsSettings), zone_of(host)
    resolvers = [split_address(address) for address in own.dns_forwarders]
    timeout_s, concurrent_max = own.dns_forward_ms / 1000, own.dns_forwards_max
    responder = Responder(
        zone,
        ServerInfo(own.dns_udp_size_bytes_max, bool(resolvers), host.node.freshness.is_stale),
        ResponseRateLimit(own.dns_large_answers_per_s_max),
        looks_up_hosts=True,
    )
    forwarder = Forwarder(resolvers, timeout_s, concurrent_max) if resolvers else None
    hosts = HostLookup(timeout_s, concurrent_max)
    register(host, Listener(responder, forwarder, own.dns_tcp_idle_ms / 1000, hosts))


def zone_of(host: Host) -> Zone:
    """Returns the names that a node answers for."""
    own, consul = host.settings.of(DnsSettings), host.settings.of(ConsulSettings)
    catalog, servers = host.acting_as(DNS_USER).catalog, partial(_member_addresses, host.node)
    ttls_s = own.dns_ttl_s, own.dns_negative_ttl_s
    zone = Zone(catalog, read_domain(own.dns_domain), *ttls_s, servers)
    zone.note_lookup = catalog.note_dns_lookup
    if consul.consul_address and own.dns_consul_domain:
        domain = read_domain(own.dns_consul_domain)
        datacenter, prepared = consul.consul_datacenter, PreparedQueries(host.acting_as(SYSTEM))
        zone = ConsulZone(zone, catalog, domain, datacenter, *ttls_s, servers, prepared)
    return zone


def register(host: Host, listener: Listener) -> None:
    """Passes the queries to `dns_address` to a listener."""
    host.udp("dns_address", listener.datagrams, refusal=listener.refusal)
    host.tcp(
        "dns_address",
        lambda _: listener.connection(),
        limit="dns_tcp_connections_max",
        log_in=False,
        drain=listener.drain,
        last_state=True,
    )


def _member_addresses(node: Node) -> Sequence[bytes]:
    """Returns the client addresses of all members, which are listed as name servers."""
    hosts = (
        split_address(member.client_address)[0]
        for member in node.members()
        if member.client_address
    )
    packed = dict.fromkeys(map(pack_address, hosts))
    # Clients can't connect to 0.0.0.0 or ::.
    return [address for address in packed if any(address)]
