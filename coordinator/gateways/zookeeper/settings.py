"""The settings of the ZooKeeper gateway."""

from dataclasses import dataclass

from coordinator.errors import ConfigError
from coordinator.settings.core import Settings
from coordinator.settings.fields import Section, address, file, limit, switch, text, timing
from coordinator.state.znodes.paths import check_prefix, is_path

MIB = 1 << 20


@dataclass(frozen=True)
class ZooKeeperSettings(Section):
    """The settings of the ZooKeeper gateway."""

    zookeeper_address: str = address(
        "The address at which the node serves ZooKeeper's clients. The TLS settings and `insecure` apply as for "
        "`client_address`. If this setting is empty, the node does not serve these clients.",
        local_port=5,
    )
    zookeeper_prefix: str = text(
        "/zk",
        "The prefix of the keys in which znodes are stored. It must be the same on all nodes. If znodes already "
        "exist, a new value is ignored, and the previous prefix stays in use.",
        metavar="KEY",
    )
    zookeeper_services_path: str = text(
        "/services",
        "The znode below which Curator and Spring Cloud Zookeeper register service instances. These instances are "
        "copied into the service catalog. The setting must be the same on all nodes. If it is empty, no znodes are "
        "listed as instances.",
        metavar="PATH",
    )
    zookeeper_import: bool = switch(
        "Let `coordinator import-zookeeper` bypass the ACLs of znodes while authentication is off. Any other client "
        "can then bypass them, too."
    )
    zookeeper_sasl_file: str = file(
        "A JAAS file whose section `Server` has the passwords with which ZooKeeper's clients log in by SASL "
        "DIGEST-MD5. Without a file, SASL is off."
    )
    zookeeper_reconfig: bool = switch(
        "Let ZooKeeper's clients change the cluster's members with `reconfig`."
    )
    zookeeper_connections_max: int = limit(
        10_000,
        "The maximum number of connections of ZooKeeper's clients. Further connections are closed.",
        descriptors=True,
    )
    zookeeper_request_size_bytes_max: int = limit(
        MIB - 1,
        "The maximum size of a ZooKeeper client's request, like `jute.maxbuffer`. A larger request closes the "
        "connection. `request_size_bytes_max` applies, too.",
        capped_by=("request_size_bytes_max", "zookeeper_buffers_size_bytes_max"),
    )
    zookeeper_buffers_size_bytes_max: int = limit(
        256 * MIB,
        "The maximum total size of the unfinished requests, unsent replies and unsent events of a node's ZooKeeper "
        "clients. Above this size, the connections that buffer the most are closed.",
    )
    zookeeper_session_timeout_ms_min: int = timing(
        4_000, "Shortest session timeout that a ZooKeeper client gets."
    )
    zookeeper_session_timeout_ms_max: int = timing(
        40_000,
        "Longest session timeout that a ZooKeeper client gets.",
        most=(1 << 31) - 1,
        capped_by=("session_ttl_ms_max",),
    )

    def check(self, settings: Settings) -> None:
        try:
            check_prefix(self.zookeeper_prefix.encode())
        except ValueError as error:
            raise ConfigError(f"zookeeper_prefix: {error}") from None
        path = self.zookeeper_services_path
        if path and (path == "/" or not is_path(path.encode())):
            raise ConfigError(
                f"zookeeper_services_path must be a path like /services, not {path!r}"
            )
        if self.zookeeper_session_timeout_ms_min > self.zookeeper_session_timeout_ms_max:
            raise ConfigError(
                "timing.zookeeper_session_timeout_ms_min is above timing.zookeeper_session_timeout_ms_max"
            )
