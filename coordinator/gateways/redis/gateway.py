"""Serves the cluster's channels with Redis's pub/sub commands, at `redis_address`."""

import itertools

from coordinator.gateways.redis import replies
from coordinator.gateways.redis.commands import Commands
from coordinator.gateways.redis.connection import Connection
from coordinator.plugins.interface import Caller, Host


def setup(host: Host) -> None:
    """Serves Redis clients."""
    commands, numbers = Commands(host.audit.record), itertools.count(1)

    def accept(caller: Caller) -> Connection:
        return Connection(commands, caller, next(numbers), host.node)

    refusal = replies.error("ERR max number of clients reached")
    host.tcp(
        "redis_address", accept, limit="redis_connections_max", refusal=refusal, own_reads=True
    )
