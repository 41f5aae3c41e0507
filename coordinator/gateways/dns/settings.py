"""The settings of the DNS server."""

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
"""This limit leaves room for the names of services and tags: a name in DNS has at most 253 characters."""
FORWARDERS_MAX = 8
TTL_S_MAX = 7 * 86_400


def _check_forwarder(name: str, forwarder: str) -> None:
    host, _ = parse_address(name, forwarder)
    try:
        ipaddress.ip_address(host)
    except ValueError:
        raise ConfigError(f"{name}: {host} is not an IP address") from None


def check_domain(name: str, domain: str) -> None:
    """Raises ConfigError unless `domain`, the value of the setting `name`, is a valid domain for services."""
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
        "The address at which the node serves DNS, over UDP and TCP. If it is empty, the node does not serve DNS.",
        tls=False,
        local_port=3,
        allowed_by="dns_allow_remote",
    )
    dns_allow_remote: bool = switch(
        "Allow a `dns_address` that other machines can reach, even if `insecure` is not set. DNS has neither "
        "encryption nor a login, so any of these machines can look up services. Queries have the permissions of the "
        "user `dns`."
    )
    dns_domain: str = text(
        "coordinator.",
        "The DNS domain under which services are looked up. With the default, the service `payments` has the name "
        "`payments.service.coordinator`.",
        metavar="DOMAIN",
    )
    dns_consul_domain: str = text(
        "consul.",
        "A second DNS domain, in which services have the same names as in Consul. It is served only if "
        "`consul_address` is set. An empty value means no second domain.",
        metavar="DOMAIN",
    )
    dns_forwarders: tuple[str, ...] = items(
        "9.9.9.9:53",
        "The resolvers, each as IP address and port, to which the node forwards DNS queries for names outside of its "
        "domains. If the list is empty, such queries are refused.",
        _check_forwarder,
        FORWARDERS_MAX,
    )
    dns_udp_size_bytes_max: int = limit(
        65_000,
        "The maximum size of a DNS answer over UDP, from 512 to 65000. If the client announces a smaller size, that "
        "size applies. Longer answers need TCP. Set it to 1232 if your network drops fragmented IP packets.",
        least=512,
        most=65_000,
    )
    dns_large_answers_per_s_max: int = limit(
        100,
        "The maximum number of UDP answers larger than 512 bytes that the DNS server sends to one client network "
        "(/24 or /56) per second. Above this rate, clients are asked to use TCP. Each 4 KiB of an answer counts as "
        "one answer.",
    )
    dns_tcp_connections_max: int = limit(
        256,
        "The maximum number of DNS connections over TCP. Further connections are closed.",
        descriptors=True,
    )
    dns_forwards_max: int = limit(
        256,
        "The maximum number of concurrent queries to `dns_forwarders`. The same limit applies separately to queries "
        "that wait while the node resolves an instance's host name to an IP address. Further queries get `SERVFAIL`.",
        descriptors=True,
    )
    dns_ttl_s: int = timing(
        0, "How long resolvers may cache DNS answers. 0 forbids caching.", least=0, most=TTL_S_MAX
    )
    dns_negative_ttl_s: int = timing(
        0,
        "How long resolvers may cache the answer that a DNS name or record doesn't exist. 0 forbids caching.",
        least=0,
        most=TTL_S_MAX,
    )
    dns_tcp_idle_ms: int = timing(
        10_000,
        "A DNS connection over TCP is closed if the client takes longer than this to send its next query, or to read "
        "an answer.",
        internal=True,
    )
    dns_forward_ms: int = timing(
        2_000,
        "How long the node waits for a resolver in `dns_forwarders` before it asks the next resolver. This is also "
        "the timeout for looking up an instance's host name.",
    )

    def check(self, settings: Settings) -> None:
        check_domain("dns_domain", self.dns_domain)
        if self.dns_consul_domain:
            check_domain("dns_consul_domain", self.dns_consul_domain)
        if self.dns_address in self.dns_forwarders:
            raise ConfigError("dns_forwarders: this node would forward queries to itself")
