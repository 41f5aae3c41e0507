"""The state that all connections of a server share: methods, limits, open connections, and scheduled writes."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from inspect import CORO_CREATED, getcoroutinestate, iscoroutine
from typing import Any, Protocol

import structlog

from coordinator.errors import stopping
from coordinator.net.grpc.common import (
    METADATA_SIZE_BYTES_MAX,
    receive_size_bytes_max,
    send_size_bytes_max,
)
from coordinator.net.grpc.front.deadlines import Deadlines
from coordinator.net.grpc.front.diversions import Diversions
from coordinator.net.grpc.front.metrics import Statistics
from coordinator.net.grpc.front.request_headers import routes_of
from coordinator.net.grpc.front.responses import Refusal, status_of_error
from coordinator.net.grpc.front.users import Users
from coordinator.net.rpc import Service
from coordinator.settings.core import MIB, Limits, Timing
from coordinator.work.scheduler import current_scheduler
from coordinator_common.http2.limits import Http2Limits, Rate

Http1Factory = Callable[[], asyncio.Protocol]
"""Creates a protocol that serves one HTTP/1 connection."""

DRAIN_INTERVAL_S = 0.02
"""How often a server that stops checks which connections can be closed."""
CANCELLED_PER_TURN = 64
"""How many methods are cancelled in one turn of the event loop."""
EXTRA_STREAMS = 1_000
"""How many streams a connection may open beyond `streams_max`, so that excess calls can be refused with a status."""
RESETS_PER_S, RESETS_BURST_MIN = 500, 5_000
"""How many streams a client may reset per second, and in a burst."""
STREAM_WINDOW_BYTES = 1 * MIB
CONNECTION_WINDOW_BYTES = 16 * MIB
UNREAD_BYTES_MAX = 16 * MIB
"""The limit on a connection's received data that methods have not read yet. Above it, the client has to wait."""


log = structlog.get_logger()


class Flushable(Protocol):
    """A connection with output."""

    def flush(self) -> None:
        """Writes the output."""
        ...

    def abort(self) -> None:
        """Closes the connection at once."""
        ...


class OpenConnection(Protocol):
    """The operations that the server needs on every connection, even before its HTTP version is known."""

    @property
    def transport(self) -> asyncio.Transport | None:
        """The transport, or None during the TLS handshake."""
        ...

    def check(self, now: float) -> None:
        """Closes the connection if its client is silent or too slow. `now` is the event loop's time."""
        ...

    def shut_down(self) -> None:
        """Asks the client to make new calls elsewhere, and ends streaming calls that do not end by themselves."""
        ...

    def close_if_idle(self, now: float, overdue: bool) -> None:
        """Closes the connection if no call is in progress and its client has read the GOAWAY.

        With `overdue`, the client need not have read the GOAWAY.
        """
        ...

    def end_calls(self) -> None:
        """Ends all calls with an error which says that the server has stopped."""
        ...

    def abort(self) -> None:
        """Closes the connection at once."""
        ...


class FlushQueue:
    """The connections that have output. Each is flushed once, at the end of the event loop's turn."""

    __slots__ = ("_connections", "_loop")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._connections: list[Flushable] = []

    def add(self, connection: Flushable) -> None:
        """Adds a connection, which must not be in the queue yet."""
        if not self._connections:
            self._loop.call_soon(self._flush)
        self._connections.append(connection)

    def _flush(self) -> None:
        connections, self._connections = self._connections, []
        for connection in connections:
            try:
                connection.flush()
            except Exception:
                # A bug with one connection must not affect the others.
                log.exception("writing failed")
                connection.abort()


def http2_limits(limits: Limits) -> Http2Limits:
    """Returns the HTTP/2 limits of each connection."""
    return Http2Limits(
        streams_max=limits.streams_max + EXTRA_STREAMS,
        header_list_size_bytes_max=METADATA_SIZE_BYTES_MAX,
        stream_window_bytes=STREAM_WINDOW_BYTES,
        connection_window_bytes=CONNECTION_WINDOW_BYTES,
        unread_bytes_max=UNREAD_BYTES_MAX,
        # A client may cancel all its open calls at once.
        resets=Rate(per_s=RESETS_PER_S, burst=max(limits.streams_max, RESETS_BURST_MIN)),
    )


class ServerState:
    """The state that all connections of a server share."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        services: Sequence[Service],
        limits: Limits,
        timing: Timing,
        statistics: Statistics,
        http1: Http1Factory | None = None,
        users: Users | None = None,
    ) -> None:
        """`http1` serves the requests that are not gRPC. If it is None, they are refused."""
        self.users = users or Users(limits)
        self.loop = loop
        self.scheduler = current_scheduler()
        self.http1 = http1
        self.routes = routes_of(services)
        self.limits = limits
        self.timing = timing
        self.http2_limits = http2_limits(limits)
        self.receive_max = receive_size_bytes_max(limits)
        self.send_max = send_size_bytes_max(limits)
        self.calls_max = limits.streams_max
        self.statistics = statistics
        self.flushes = FlushQueue(loop)
        self.deadlines = Deadlines(loop)
        self.starting_refusal: Refusal | None = None
        """The response to all gRPC calls while a starting node serves only HTTP requests. It is None at other times."""
        self.diversions = Diversions()
        self.stopping = asyncio.Event()
        self.stopping_refusal: Refusal | None = None
        """The response to new streaming calls while the server stops. Unary calls are still served."""
        self.connections: dict[OpenConnection, None] = {}
        self.closed = False
        """Whether the server has stopped. A connection that was still being accepted is then closed at once."""
        self._cancelled: set[asyncio.Future[Any]] = set()
        self._to_cancel: deque[asyncio.Future[Any]] = deque()

    def begin_stopping(self) -> None:
        """Refuses new streaming calls from now on, as they would have to end at once."""
        status = status_of_error(stopping())
        self.stopping_refusal = Refusal(status.code, status.trailers_only)
        self.stopping.set()

    def add_connection(self, connection: OpenConnection) -> None:
        """Adds an open connection."""
        self.connections[connection] = None
        self.statistics.connections_open = len(self.connections)

    def remove_connection(self, connection: OpenConnection) -> None:
        """Removes a closed connection."""
        self.connections.pop(connection, None)
        self.users.closed(connection)
        self.statistics.connections_open = len(self.connections)

    def cancel(self, task: asyncio.Future[Any]) -> None:
        """Cancels the method of a call that has ended, and keeps track of it until it is done."""
        if not task.done():
            self._cancelled.add(task)
            task.add_done_callback(self._cancelled.discard)
            if not isinstance(task, asyncio.Task) or not _may_have_started(task):
                # Cancelling is cheap for a plain future, and for a task that has not started because its stream was
                # reset immediately. So cancel these at once.
                task.cancel()
                return
            if not self._to_cancel:
                self.loop.call_soon(self._cancel_some)
            self._to_cancel.append(task)

    def _cancel_some(self) -> None:
        """Cancels a few methods in each turn of the event loop.

        A client may end ten thousand calls at once. Cancelling all their methods in one turn would delay other clients.
        """
        for _ in range(min(len(self._to_cancel), CANCELLED_PER_TURN)):
            self._to_cancel.popleft().cancel()
        if self._to_cancel:
            self.loop.call_soon(self._cancel_some)

    async def drain(self, overdue_at: float, until: float) -> None:
        """Closes connections as their calls end; returns when none is left, or at `until`, in event loop time.

        From the time `overdue_at` on, connections are also closed if their client has not confirmed the GOAWAY.
        """
        while True:
            now = self.loop.time()
            for connection in list(self.connections):
                connection.close_if_idle(now, now >= overdue_at)
            if not self.connections or now >= until:
                return
            await asyncio.sleep(DRAIN_INTERVAL_S)

    async def end_calls(self, until: float) -> bool:
        """Ends all calls; returns whether all their methods ended before `until`, in event loop time."""
        for connection in list(self.connections):
            connection.end_calls()
        if not self._cancelled:
            return True
        timeout_s = max(0.0, until - self.loop.time())
        _, pending = await asyncio.wait(set(self._cancelled), timeout=timeout_s)
        return not pending


def _may_have_started(task: asyncio.Task[Any]) -> bool:
    """Returns False if a task has certainly not started. That can only be determined for native coroutines."""
    coroutine = task.get_coro()
    return not iscoroutine(coroutine) or getcoroutinestate(coroutine) != CORO_CREATED
