"""The settings of the Redis gateway."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator.settings.fields import Section, address, limit


@dataclass(frozen=True)
class RedisSettings(Section):
    """The settings of the Redis gateway."""

    redis_address: str = address(
        "Where the node serves Redis clients, which can use channels; uses the same TLS settings and `insecure` rule "
        "as `client_address`; empty: nowhere.",
        tls=True,
        local_port=4,
    )
    redis_connections_max: int = limit(
        10_000, "Connections of Redis clients; further ones are refused.", descriptors=True
    )
