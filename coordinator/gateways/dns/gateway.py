"""Creates the DNS server from the settings of the node."""

from collections.abc import Iterator
from functools import partial
from time import monotonic

from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.gateways.dns.forwarding import Forwarder
from coordinator.gateways.dns.host_lookup import HostLookup
from coordinator.gateways.dns.listener import Listener
from coordinator.gateways.dns.messages import ServerInfo
from coordinator.gateways.dns.rate_limit import ResponseRateLimit
from coordinator.gateways.dns.responder import Responder
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.dns.zones import Zones
from coordinator.naming import split_address
from coordinator.plugins.interface import Host

REFUSAL_REPORTED_S = 300.0
"""How long a refused query shows that somebody uses DNS. A local cluster serves DNS even if nobody does."""


class _RateMetrics(Collector):
    def __init__(self, rates: ResponseRateLimit) -> None:
        self._rates = rates

    def collect(self) -> Iterator[Metric]:
        yield CounterMetricFamily(
            "coordinator_dns_limited_answers",
            "DNS answers that were truncated because of `dns_large_answers_per_s_max`. The log names the clients.",
            self._rates.refused,
        )


def _refusal(zones: Zones) -> str:
    if zones.catalog.shows_any():
        return ""
    return "recent" if monotonic() - zones.first.refused_at_s < REFUSAL_REPORTED_S else "possible"


def setup(host: Host) -> None:
    """Serves DNS for the services in the catalog."""
    own, zone = host.settings.of(DnsSettings), host.shared(Zones).first
    resolvers = [split_address(address) for address in own.dns_forwarders]
    timeout_s, concurrent_max = own.dns_forward_ms / 1000, own.dns_forwards_max
    rates = ResponseRateLimit(own.dns_large_answers_per_s_max)
    host.metrics(_RateMetrics(rates))
    host.measures.dns_refusal = partial(_refusal, host.shared(Zones))
    responder = Responder(
        zone,
        ServerInfo(own.dns_udp_size_bytes_max, bool(resolvers), host.node.freshness.is_stale),
        rates,
        looks_up_hosts=True,
    )
    forwarder = Forwarder(resolvers, timeout_s, concurrent_max) if resolvers else None
    hosts = HostLookup(timeout_s, concurrent_max)
    register(host, Listener(responder, forwarder, own.dns_tcp_idle_ms / 1000, hosts))


def register(host: Host, listener: Listener) -> None:
    """Lets a listener serve the queries that arrive at `dns_address`, over UDP and TCP."""
    host.udp("dns_address", listener.datagrams, refusal=listener.refusal)
    host.tcp(
        "dns_address",
        lambda _: listener.connection(),
        limit="dns_tcp_connections_max",
        log_in=False,
        drain=listener.drain,
        last_state=True,
    )
