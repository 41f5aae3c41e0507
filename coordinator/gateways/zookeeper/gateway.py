"""Serves ZooKeeper's client protocol at `zookeeper_address`, for the keys below a prefix. See DESIGN.md."""

from functools import partial

from coordinator.gateways.zookeeper import words
from coordinator.gateways.zookeeper.connection import Connection
from coordinator.gateways.zookeeper.instances import list_instances
from coordinator.gateways.zookeeper.metrics import ZooKeeperMetrics
from coordinator.gateways.zookeeper.service import Service
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.plugins.interface import Host
from coordinator.state.model import SYSTEM


def setup(host: Host) -> None:
    """Serves ZooKeeper's clients."""
    system, settings = host.acting_as(SYSTEM), host.settings.of(ZooKeeperSettings)
    service = Service(system.node, settings, host.logins, host.measures, words.answer)
    host.tcp(
        "zookeeper_address",
        partial(Connection, service),
        limit="zookeeper_connections_max",
        # Keep the port open while this member is stale, because the gateway handles that case itself. It then serves
        # new connections only for four-letter commands (such as `ruok`) and read-only clients. Existing connections
        # stay open for as long as their session timeouts allow.
        last_state=True,
    )
    host.task("ZooKeeper: renew sessions", service.sessions.renew)
    host.task("ZooKeeper: send events", service.watches.run)
    host.task("ZooKeeper: check connections", service.check_regularly)
    if settings.zookeeper_services_path:
        list_instances(host, settings)
    host.metrics(ZooKeeperMetrics(service))
