"""The settings of the DNS server."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass

from coordinator.errors import ConfigError
from coordinator.settings.core import Settings
from coordinator.settings.fields import (
    Section,
    address,
    items,
    limit,
    parse_address,
    switch,
    text,
    timing,
)

LABEL_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
DOMAIN_LENGTH_MAX = 100
"""Leaves room for the names of services and tags: a name in DNS has at most 253 characters."""
FORWARDERS_MAX = 8
TTL_S_MAX = 7 * 86_400


def _check_forwarder(name: str, forwarder: str) -> None:
    host, _ = parse_address(name, forwarder)
    try:
        ipaddress.ip_address(host)
    except ValueError:
        raise ConfigError(f"{name}: {host} is not an IP address") from None


def check_domain(name: str, domain: str) -> None:
    """Raises ConfigError unless the value of a setting can be the domain of services."""
    labels = domain.lower().removesuffix(".").split(".")
    if len(domain) > DOMAIN_LENGTH_MAX or not all(map(LABEL_PATTERN.fullmatch, labels)):
        raise ConfigError(
            f"{name}: {domain!r} is not a domain like coordinator. or sd.example.com., of at "
            f"most {DOMAIN_LENGTH_MAX} characters"
        )
    if labels[-1] == "arpa":
        raise ConfigError(f"{name}: names below arpa. are reserved")


@dataclass(frozen=True)
class DnsSettings(Section):
    """The settings of the DNS server."""

    dns_address: str = address(
        "Where the node answers DNS, over UDP and TCP; empty: nowhere.",
        tls=False,
        local_port=3,
        allowed_by="dns_allow_remote",
    )
    dns_allow_remote: bool = switch(
        "Allow a `dns_address` that other machines can reach, without `insecure`. DNS has neither encryption nor a "
        "login, so they all see the services that the user `dns` may discover."
    )
    dns_domain: str = text("coordinator.", "The DNS domain of the services.", metavar="DOMAIN")
    dns_consul_domain: str = text(
        "consul.",
        "A further domain with Consul's names, which is served if `consul_address` is set; empty: none.",
        metavar="DOMAIN",
    )
    dns_forwarders: tuple[str, ...] = items(
        "9.9.9.9:53",
        "Addresses, with port, of resolvers for names outside of the domain; empty: such queries are refused.",
        _check_forwarder,
        FORWARDERS_MAX,
    )
    dns_udp_size_bytes_max: int = limit(
        65_000,
        "Size of a DNS answer over UDP, 512 to 65000, if the client announces as much; longer answers need TCP. Set "
        "1232 if your network drops fragments.",
        least=512,
        most=65_000,
    )
    dns_large_answers_per_s_max: int = limit(
        100,
        "DNS answers of more than 512 bytes over UDP, per second and client network (/24 or /56); above it, clients "
        "are asked to use TCP. An answer counts once for each 4 KiB.",
    )
    dns_tcp_connections_max: int = limit(
        256, "DNS connections over TCP; further ones are closed.", descriptors=True
    )
    dns_forwards_max: int = limit(
        256,
        "Concurrent queries to `dns_forwarders`, and separately, concurrent lookups of instances' host names; further "
        "queries get `SERVFAIL`.",
        descriptors=True,
    )
    dns_ttl_s: int = timing(
        0, "How long resolvers may cache DNS answers; 0: not at all.", least=0, most=TTL_S_MAX
    )
    dns_negative_ttl_s: int = timing(
        0,
        "How long resolvers may cache that a name or record doesn't exist; 0: not at all.",
        least=0,
        most=TTL_S_MAX,
    )
    dns_tcp_idle_ms: int = timing(
        10_000,
        "A DNS connection over TCP is closed after this time without data in either direction.",
        internal=True,
    )
    dns_forward_ms: int = timing(
        2_000,
        "How long one of `dns_forwarders` may take before the next one is asked; also the timeout for looking up an "
        "instance's host name.",
    )

    def check(self, settings: Settings) -> None:
        check_domain("dns_domain", self.dns_domain)
        if self.dns_consul_domain:
            check_domain("dns_consul_domain", self.dns_consul_domain)
        if self.dns_address in self.dns_forwarders:
            raise ConfigError("dns_forwarders: this node would forward queries to itself")
