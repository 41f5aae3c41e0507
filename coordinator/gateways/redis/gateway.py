"""Redis's pub/sub commands at an address of their own, for the channels of this cluster."""

from __future__ import annotations

import asyncio
import itertools
import socket
import sys
from collections.abc import Callable
from typing import Protocol

import structlog

from coordinator.access.gate import Gate
from coordinator.access.user_node import UserNode
from coordinator.config import Config, Limits, Timing
from coordinator.errors import ConfigError, RequestError
from coordinator.gateways.redis.commands import Commands
from coordinator.gateways.redis.connection import Connection
from coordinator.gateways.redis.requests import Request
from coordinator.gateways.redis.settings import RedisSettings
from coordinator.listening import listen
from coordinator.measures import Measures
from coordinator.naming import split_address
from coordinator.node.interface import Node
from coordinator.rpc import CLIENT

BACKLOG = 1024
"""How many connections the system queues until they are accepted."""
if sys.platform == "darwin":
    _KEEP_IDLE = socket.TCP_KEEPALIVE
else:
    _KEEP_IDLE = socket.TCP_KEEPIDLE
KEEPALIVE = ((_KEEP_IDLE, 60), (socket.TCP_KEEPINTVL, 10), (socket.TCP_KEEPCNT, 3))
"""A client whose machine has disappeared is noticed after 90 seconds."""
FOREIGN_COMMANDS = frozenset({b"post", b"host:"})
"""What HTTP requests look like. A page of another site can make a browser send one, with commands in its body."""

log = structlog.get_logger()


class Listening(Protocol):
    """A socket that accepts connections."""

    def close(self) -> None: ...


Accept = Callable[[socket.socket, Callable[[], Connection]], Listening]
"""Accepts encrypted connections on a socket."""


class RedisGateway:
    """Serves Redis clients."""

    def __init__(
        self,
        node: Node,
        gate: Gate,
        config: Config,
        measures: Measures,
        accept_encrypted: Accept | None = None,
    ) -> None:
        """`accept_encrypted`: None if connections are not encrypted."""
        self._node = node
        self._gate = gate
        self._settings = config.of(RedisSettings)
        self._address = self._settings.redis_address
        self._measures = measures
        self._accept_encrypted = accept_encrypted
        self._commands = Commands(gate.logins, lambda: len(self._connections))
        self._connections: dict[Connection, None] = {}
        self._numbers = itertools.count(1)
        self._sockets: list[socket.socket] = []
        self._servers: list[Listening] = []
        node.on_accounts_change(self._accounts_changed)

    def bind(self) -> None:
        """Binds the address. Raises ConfigError if it can't."""
        host, port = split_address(self._address)
        try:
            self._sockets, _ = listen(host, port, socket.SOCK_STREAM, backlog=BACKLOG)
        except OSError as error:
            reason = error.strerror or str(error)
            raise ConfigError(
                f"can't listen for Redis clients on {self._address}: {reason}"
            ) from None

    async def start(self) -> None:
        """Begins to serve."""
        loop = asyncio.get_running_loop()
        while self._sockets:
            bound = self._sockets.pop()
            # Accepted connections inherit this.
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in KEEPALIVE:
                bound.setsockopt(socket.IPPROTO_TCP, option, value)
            if self._accept_encrypted is not None:
                self._servers.append(self._accept_encrypted(bound, self._make))
            else:
                self._servers.append(
                    await loop.create_server(self._make, sock=bound, backlog=BACKLOG)
                )

    def _make(self) -> Connection:
        return Connection(self, next(self._numbers))

    async def stop(self) -> None:
        """Stops listening, and closes all connections; clients connect to another node. Idempotent."""
        for bound in self._sockets:
            bound.close()
        self._sockets.clear()
        for server in self._servers:
            server.close()
        self._servers.clear()
        for connection in list(self._connections):
            connection.abort()

    def transports(self) -> list[asyncio.Transport]:
        """Returns those of the open connections."""
        return [each.transport for each in self._connections if each.transport is not None]

    # --- for connections ------------------------------------------------------------------------------

    @property
    def limits(self) -> Limits:
        return self._node.limits

    @property
    def timing(self) -> Timing:
        return self._node.timing

    def add(self, connection: Connection) -> bool:
        """Counts a connection; returns False if there are too many."""
        if len(self._connections) >= self._settings.redis_connections_max:
            return False
        self._connections[connection] = None
        self._measures.redis_connections = len(self._connections)
        return True

    def remove(self, connection: Connection) -> None:
        """Forgets a connection that has ended."""
        self._connections.pop(connection, None)
        self._measures.redis_connections = len(self._connections)

    def node_of(self, connection: Connection) -> UserNode:
        """Returns the node as the user of a connection may use it. Raises RequestError."""
        CLIENT.set(connection.peer)
        return self._gate.node_of(self._gate.identify(connection))

    def carry_out(self, connection: Connection, request: Request) -> None:
        """Carries out a request."""
        if request and request[0].lower() in FOREIGN_COMMANDS:
            log.warning(
                "a Redis client sent an HTTP request and is cut off", client=connection.peer
            )
            connection.abort()
        else:
            self._commands.carry_out(connection, request)

    def _accounts_changed(self) -> None:
        """Finds out again who the clients are. Those whose log-in is not valid any more are cut off."""
        for connection in list(self._connections):
            if connection.transport is None:
                continue
            try:
                connection.find_user()
            except RequestError:
                connection.abort()
