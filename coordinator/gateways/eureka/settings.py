"""The settings of the Eureka gateway."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator.settings.fields import Section, address, limit, switch, timing


@dataclass(frozen=True)
class EurekaSettings(Section):
    """The settings of the Eureka gateway."""

    eureka_address: str = address(
        "An additional address for Eureka's clients, besides the client port; uses the same TLS settings and "
        "`insecure` rule as `client_address`; empty: none.",
        local_port=7,
    )
    eureka_probes: bool = switch(
        "Probe the `healthCheckUrl` of each instance that registers through Eureka's API at this node, so that a "
        "crashed one is DOWN within seconds."
    )
    eureka_connections_max: int = limit(
        10_000, "Connections to `eureka_address`; further ones get status 503.", descriptors=True
    )
    eureka_probe_interval_ms: int = timing(
        2_000,
        "Time between two probes of an instance, with `eureka_probes`; at least `check_interval_ms_min` is used.",
        most=3_600_000,
    )
