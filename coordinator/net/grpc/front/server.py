"""The front: the built-in, default gRPC server, which runs on our own implementation of HTTP/2."""

import asyncio
import math
import socket
from collections.abc import Sequence

import structlog
from grpc_health.v1 import health_pb2

from coordinator.errors import RequestError, listen_error
from coordinator.net.acceptor import STANDING_S, WAIT_S_MAX, Acceptor
from coordinator.net.encryption import Encryption
from coordinator.net.grpc import health, reflection
from coordinator.net.grpc.common import STOP_EXCESS_S
from coordinator.net.grpc.front.metrics import Statistics
from coordinator.net.grpc.front.new_connection import NewConnection, try_again
from coordinator.net.grpc.front.responses import Refusal, status_of_error
from coordinator.net.grpc.front.server_state import Http1Factory, OpenConnection, ServerState
from coordinator.net.grpc.front.users import Users
from coordinator.net.listening import listen, waiting_connections
from coordinator.net.rpc import Service
from coordinator.settings.core import Limits, Timing
from coordinator.work.scheduler import Kind
from coordinator_common.addresses import host_and_port

BACKLOG = 4096
"""How many connections the system queues until they are accepted."""
CHECK_INTERVAL_S = 1.0
"""How often all connections are checked for silent and slow clients."""
CHECKED_AT_ONCE = 250
CHECK_STEPS_MAX = 16
"""The maximum number of steps into which one pass over all connections is divided.

A step checks `CHECKED_AT_ONCE` connections, or more if needed. Four steps run in each `CHECK_INTERVAL_S`.
"""
GOAWAY_SHARE = 0.5
"""The fraction of the shutdown's grace period for which the server waits until clients have read its GOAWAY frame."""

log = structlog.get_logger()


class FrontServer:
    """A gRPC server; it has the same methods as `GrpcAioServer`."""

    def __init__(
        self,
        services: Sequence[Service],
        limits: Limits,
        timing: Timing | None = None,
        *,
        encryption: Encryption | None = None,
        http1: Http1Factory | None = None,
        users: Users | None = None,
    ) -> None:
        """`encryption` has the TLS settings for all connections, or is None to serve without TLS.

        `http1` creates a protocol for each HTTP/1 connection, and for each HTTP/2 request that is not gRPC. Without
        `http1`, both are refused. `users`, if given, applies the fair-share limits to connections and calls.
        """
        self.statistics = Statistics()
        self._services = services
        self._limits = limits
        self._timing = timing or Timing()
        self._encryption = encryption
        self._http1 = http1
        self._users = users
        self._following_files: asyncio.Task[None] | None = None
        self._health = health.Health()
        names = [*(s.name for s in services if s.described), health.NAME]
        self._all_services = (
            *services,
            self._health.service(),
            *reflection.Reflection(names).services(),
        )
        self._sockets: list[socket.socket] = []
        self._listening: list[socket.socket] = []
        self._acceptors: list[Acceptor] = []
        self._state: ServerState | None = None
        self._checking: asyncio.TimerHandle | None = None

    def bind(self, address: str) -> int:
        """Binds all addresses of the host in `address`; returns the port. Raises ConfigError if that fails."""
        try:
            self._sockets, port = listen(
                *host_and_port(address), socket.SOCK_STREAM, backlog=BACKLOG
            )
        except (ValueError, socket.gaierror) as error:
            raise listen_error(f"can't listen for clients on {address}: {error}", error) from None
        except OSError as error:
            raise listen_error(
                f"can't listen for clients on {address}: the address is in use or not of this machine",
                error,
            ) from error
        return port

    async def start(self, refusal: RequestError | None = None) -> None:
        """Starts to serve. With `refusal`, all calls get that error until a later `start()` without `refusal`."""
        state = self._state or self._listen()
        status = None if refusal is None else status_of_error(refusal)
        state.starting_refusal = (
            None if status is None else Refusal(status.code, status.trailers_only)
        )

    def _listen(self) -> ServerState:
        loop = asyncio.get_running_loop()
        state = self._state = ServerState(
            loop,
            self._all_services,
            self._limits,
            self._timing,
            self.statistics,
            self._http1,
            self._users,
        )
        handshake_timeout_s = self._timing.client_greeting_ms / 1000

        def make_connection() -> NewConnection:
            return NewConnection(state)

        self._acceptors = [
            Acceptor(
                bound,
                make_connection,
                self._encryption,
                handshake_timeout_s,
                state.users.connections.full,
                backlog=BACKLOG,
                try_again=try_again,
                # The server counts as busy only if the input of new connections has to wait. Other queues are ignored,
                # so that a backlog of watches doesn't lock out clients when many of them reconnect at once.
                busy=lambda: state.scheduler.wait_s("", Kind.INPUT) > WAIT_S_MAX,
            )
            for bound in self._sockets
        ]
        self._listening, self._sockets = self._sockets, []
        if (encryption := self._encryption) is not None:
            self._following_files = encryption.follow_changes(
                lambda: self._close_refused(state, encryption)
            )
        self._check_connections()
        return state

    def backlog(self) -> int:
        """Returns how many connections wait to be accepted or for a handshake, or `BACKLOG` while shedding load."""
        state = self._state
        if state and any(
            state.loop.time() - each.refused_at < STANDING_S for each in self._acceptors
        ):
            return BACKLOG
        handshakes = sum(each.waiting_handshakes for each in self._acceptors)
        return handshakes + sum(map(waiting_connections, self._listening or self._sockets))

    def _check_connections(self) -> None:
        """Checks all connections, and schedules the next round of checks."""
        assert self._state is not None
        connections = list(self._state.connections)
        size = max(CHECKED_AT_ONCE, math.ceil(len(connections) / CHECK_STEPS_MAX))
        self._check_some(self._state, connections, size, CHECK_INTERVAL_S)

    def _check_some(
        self, state: ServerState, unchecked: list[OpenConnection], size: int, left_s: float
    ) -> None:
        now, loop, step_s = state.loop.time(), state.loop, CHECK_INTERVAL_S / 4
        for connection in filter(state.connections.__contains__, unchecked[:size]):
            try:
                connection.check(now)
            except Exception:
                log.exception("checking a connection failed")
                connection.abort()
        if rest := unchecked[size:]:
            self._checking = loop.call_later(
                step_s, self._check_some, state, rest, size, left_s - step_s
            )
        else:
            self._checking = loop.call_later(max(left_s, step_s), self._check_connections)

    def _close_refused(self, state: ServerState, encryption: Encryption) -> None:
        """Closes connections whose certificate was revoked."""
        for transport in [connection.transport for connection in state.connections]:
            if transport is not None and encryption.refuses(transport):
                transport.abort()

    async def set_serving(self, serving: bool) -> None:
        """Sets the state of all services in the health service.

        The empty service name stands for the whole server. Its state remains SERVING until the server stops.
        """
        state = health_pb2.HealthCheckResponse
        for service in self._services:
            self._health.set(service.name, state.SERVING if serving else state.NOT_SERVING)

    async def stop(self, grace_s: float) -> None:
        """Accepts no more connections, lets calls in progress finish for `grace_s`, then ends them. Idempotent.

        The server immediately sends a GOAWAY, which asks clients to make new calls elsewhere. Calls that they make
        before they read it are still served. A connection is closed when its client has read the GOAWAY and has all its
        responses. This way, the server refuses no call that would be unsafe to retry.
        """
        for bound in self._sockets:
            bound.close()
        self._sockets.clear()
        state = self._state
        if state is None or state.stopping.is_set():
            return
        self._listening = []
        ends_at = state.loop.time() + grace_s
        self._health.shut()
        state.begin_stopping()
        for connection in list(state.connections):
            connection.shut_down()
        for acceptor in self._acceptors:
            acceptor.stop_accepting()
        await asyncio.sleep(0)  # See `Acceptor.close`.
        for acceptor in self._acceptors:
            acceptor.close()
        await state.drain(ends_at - (1 - GOAWAY_SHARE) * grace_s, ends_at)
        if not await state.end_calls(ends_at + STOP_EXCESS_S):
            # Some methods ignore their cancellation. Abandoning them is safe, as no acknowledged write depends on them.
            log.warning("some calls do not end; they are abandoned when the process exits")
        # Clients may still have to read the last responses.
        await state.drain(ends_at, ends_at + STOP_EXCESS_S)
        state.closed = True
        for connection in list(state.connections):
            connection.abort()
        if self._checking is not None:
            self._checking.cancel()
        if self._following_files is not None:
            self._following_files.cancel()
        state.deadlines.close()
