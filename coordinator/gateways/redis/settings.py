"""The settings of the Redis gateway."""

from dataclasses import dataclass

from coordinator.settings.fields import Section, address, limit


@dataclass(frozen=True)
class RedisSettings(Section):
    """The settings of the Redis gateway."""

    redis_address: str = address(
        "The address at which the node serves Redis's pub/sub commands. The TLS settings and `insecure` apply as for "
        "`client_address`. If this setting is empty, the node does not serve Redis clients.",
        tls=True,
        local_port=4,
    )
    redis_connections_max: int = limit(
        10_000,
        "The maximum number of connections of Redis clients. Further connections are refused.",
        descriptors=True,
    )
