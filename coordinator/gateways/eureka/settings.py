"""The settings of the Eureka gateway."""

from dataclasses import dataclass

from coordinator.settings.fields import Section, address, limit, switch, timing


@dataclass(frozen=True)
class EurekaSettings(Section):
    """The settings of the Eureka gateway."""

    eureka_address: str = address(
        "An additional address for Eureka's clients, besides the client port. The TLS settings and `insecure` apply "
        "as for `client_address`. If this setting is empty, these clients are served only on the client port.",
        local_port=7,
    )
    eureka_probes: bool = switch(
        "Probe the `healthCheckUrl` of each instance that registers through Eureka's API at this node, so that a "
        "crashed instance is marked DOWN within seconds."
    )
    eureka_connections_max: int = limit(
        10_000,
        "The maximum number of connections to `eureka_address`. Further connections get HTTP status 503.",
        descriptors=True,
    )
    eureka_probe_interval_ms: int = timing(
        2_000,
        "The time between two health probes of a Eureka instance, if `eureka_probes` is set. A value below "
        "`check_interval_ms_min` is raised to that minimum.",
        most=3_600_000,
    )
