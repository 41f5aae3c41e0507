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
        "The address at which the node serves Consul's HTTP API. It is secured like `client_address`: the same TLS "
        "settings and the setting `insecure` apply. If empty, the API is disabled.",
        local_port=6,
    )
    consul_prefix: str = text(
        "/consul/",
        "The prefix of the keys that Consul's clients see as their key-value store. Use the same prefix on all "
        "nodes.",
        metavar="PREFIX",
    )
    consul_datacenter: str = text(
        "dc1", "The datacenter name under which Consul's clients see the cluster.", metavar="NAME"
    )
    consul_proxies: tuple[str, ...] = networks(
        "The networks of trusted proxies in front of `consul_address`. For their requests, the caller's address is "
        "taken from `X-Forwarded-For`."
    )
    consul_connections_max: int = limit(
        15_000,
        "The maximum number of connections from Consul's clients; further connections are refused. Up to four fifths "
        "of this number may wait in blocking queries.",
        descriptors=True,
    )

    consul_session_ttl_ms_min: int = timing(
        10_000,
        "The shortest session TTL that Consul's clients may request. It corresponds to Consul's "
        "`session_ttl_min`.",
    )

    def check(self, settings: Settings) -> None:
        if not self.consul_prefix.endswith("/"):
            raise ConfigError(f"consul_prefix must end with a slash, unlike {self.consul_prefix!r}")
        if not re.fullmatch(r"[a-z0-9_-]{1,63}", self.consul_datacenter):
            raise ConfigError(
                "consul_datacenter must be up to 63 small letters, digits, `-` and `_`, not "
                f"{self.consul_datacenter!r}"
            )
