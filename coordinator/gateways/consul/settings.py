"""The settings of the Consul gateway."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from coordinator.errors import ConfigError
from coordinator.settings.fields import Section, address, limit, networks, text, timing

if TYPE_CHECKING:
    from coordinator.settings.core import Settings


@dataclass(frozen=True)
class ConsulSettings(Section):
    """The settings of the Consul gateway."""

    consul_address: str = address(
        "Where the node serves Consul's HTTP API; uses the same TLS settings and `insecure` rule as "
        "`client_address`; empty: nowhere.",
        local_port=6,
    )
    consul_prefix: str = text(
        "/consul/",
        "The prefix of the keys that Consul's clients see as their key-value store. Use the same on all nodes.",
        metavar="PREFIX",
    )
    consul_datacenter: str = text(
        "dc1", "The name of the cluster as Consul's datacenter.", metavar="NAME"
    )
    consul_proxies: tuple[str, ...] = networks(
        "Proxies in front of `consul_address`. For their requests, the caller's address is taken from "
        "`X-Forwarded-For`."
    )
    consul_connections_max: int = limit(
        15_000,
        "Connections of Consul's clients; further ones are refused. Four fifths may wait in blocking queries.",
        descriptors=True,
    )

    consul_session_ttl_ms_min: int = timing(
        10_000, "Shortest TTL of a session of Consul's clients, as Consul's `session_ttl_min`."
    )

    def check(self, settings: Settings) -> None:
        if not self.consul_prefix.endswith("/"):
            raise ConfigError(f"consul_prefix must end with a slash, unlike {self.consul_prefix!r}")
        if not re.fullmatch(r"[a-z0-9_-]{1,63}", self.consul_datacenter):
            raise ConfigError(
                "consul_datacenter must be up to 63 small letters, digits, `-` and `_`, not "
                f"{self.consul_datacenter!r}"
            )
