"""Handles a new connection until its first bytes show whether the client uses HTTP/2, HTTP/1 or neither."""

import asyncio
import enum
from typing import cast

from coordinator.limit_log import address_of
from coordinator.net.encryption import ALPN_HTTP1
from coordinator.net.grpc.front.connection import FrontConnection
from coordinator.net.grpc.front.server_state import ServerState
from coordinator_common.http2.errors import ErrorCode
from coordinator_common.http2.frames import PREFACE, goaway, settings

QUIET_S = 0.1
"""A server that stops closes connections that are older than this and have sent nothing."""
HTTP1_METHODS = (
    b"GET ",
    b"HEAD ",
    b"POST ",
    b"PUT ",
    b"DELETE ",
    b"OPTIONS ",
    b"PATCH ",
    b"TRACE ",
)

HTTP1_NOT_SERVED = (
    b"HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: 50\r\n\r\n"
    b"This port speaks gRPC; HTTP/1 is not served here.\n"
)
HTTP1_OVERLOADED = (
    b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\n"
    b"Retry-After: 1\r\nContent-Length: 0\r\n\r\n"
)


class ClientProtocol(enum.Enum):
    """The protocol of a client, as far as its first bytes show."""

    UNKNOWN = enum.auto()
    """There are too few bytes yet."""
    HTTP2 = enum.auto()
    HTTP1 = enum.auto()
    UNSUPPORTED = enum.auto()


def detect_protocol(data: bytes) -> ClientProtocol:
    """Returns the protocol to which the first bytes of a connection belong."""
    if data.startswith(PREFACE):
        return ClientProtocol.HTTP2
    if data.startswith(HTTP1_METHODS):
        return ClientProtocol.HTTP1
    if any(word.startswith(data) for word in (PREFACE, *HTTP1_METHODS)):
        return ClientProtocol.UNKNOWN
    return ClientProtocol.UNSUPPORTED


def try_again(data: bytes) -> bytes:
    """Returns a reply that tells the client that the server is overloaded and has served none of its requests.

    `data` holds the client's first bytes, which decide whether the reply uses HTTP/1 or HTTP/2.
    """
    if detect_protocol(data) is ClientProtocol.HTTP1:
        return HTTP1_OVERLOADED
    return settings([]) + goaway(0, ErrorCode.NO_ERROR, b"overloaded")


class NewConnection(asyncio.Protocol):
    """A connection whose protocol is not known yet."""

    def __init__(self, server: ServerState) -> None:
        self._server = server
        self._connected_at = server.loop.time()
        self._received = b""
        self._transport: asyncio.Transport | None = None
        self._late_greeting: asyncio.TimerHandle | None = None

    @property
    def transport(self) -> asyncio.Transport | None:
        """The transport, or None during the TLS handshake, which has a timeout of its own."""
        return self._transport

    @property
    def connected(self) -> bool:
        """Whether the connection is established, including TLS."""
        return self._transport is not None

    def register(self) -> bool:
        """Counts the connection towards the limit, before any handshake; returns False if the limit is reached."""
        server, statistics = self._server, self._server.statistics
        statistics.connections_accepted += 1
        full = len(server.connections) >= server.limits.connections_max
        if full and not server.users.connections.make_room():
            statistics.connections_refused += 1
            return False
        self._server.add_connection(self)
        return True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports are not subclasses of asyncio's transports.
        self._transport = transport = cast("asyncio.Transport", transport)
        self._connected_at = self._server.loop.time()
        if self._server.closed:
            transport.abort()
            return
        self._server.users.connections.opened(self, address_of(transport))
        if chosen_protocol(transport) == ALPN_HTTP1:
            self._switch_to_http1(b"")

    def data_received(self, data: bytes) -> None:
        assert self._transport is not None
        if self._transport.is_closing():
            return
        self._received += data
        if self._late_greeting is not None:
            return
        kind = detect_protocol(self._received)
        if kind is ClientProtocol.HTTP2:
            if delay_s := self._server.diversions.delay_s(address_of(self._transport)):
                self._transport.pause_reading()
                self._late_greeting = self._server.loop.call_later(delay_s, self._greet_late)
            else:
                self._switch_to_http2()
        elif kind is ClientProtocol.HTTP1:
            self._switch_to_http1(self._received)
        elif kind is ClientProtocol.UNSUPPORTED:
            self._server.statistics.abuse.count("foreign_preface")
            self._transport.abort()

    def _greet_late(self) -> None:
        assert self._transport is not None
        if not self._transport.is_closing():
            self._transport.resume_reading()
            self._switch_to_http2()

    def _switch_to_http2(self) -> None:
        assert self._transport is not None
        connection = FrontConnection(self._server, self._transport)
        self._server.remove_connection(self)
        self._server.add_connection(connection)
        self._server.users.connections.opened(connection, address_of(self._transport))
        self._transport.set_protocol(connection)
        connection.begin(self._received)

    def _switch_to_http1(self, data: bytes) -> None:
        """Hands the connection over to the HTTP/1 server, if there is one."""
        assert self._transport is not None
        http1 = self._server.http1
        if http1 is None:
            self._transport.write(HTTP1_NOT_SERVED)
            self._transport.close()
            return
        self._server.statistics.connections_handed_on += 1
        self._server.remove_connection(self)
        protocol = http1()
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        if data:
            protocol.data_received(data)

    def connection_lost(self, error: Exception | None) -> None:
        if self._late_greeting is not None:
            self._late_greeting.cancel()
        self._server.remove_connection(self)

    def check(self, now: float) -> None:
        """Closes the connection if its client has not shown its protocol within `client_greeting_ms`."""
        if (
            self._transport is not None
            and now - self._connected_at > self._server.timing.client_greeting_ms / 1000
        ):
            self._server.statistics.connections_silent += 1
            self.abort()

    def shut_down(self) -> None:
        """Does nothing: the client has no calls yet."""

    def close_if_idle(self, now: float, overdue: bool) -> None:
        """Closes the connection, unless its client has just connected and may be about to send a request."""
        if now - self._connected_at > QUIET_S:
            self.abort()

    def end_calls(self) -> None:
        """Does nothing, because the client has no calls yet."""

    def abort(self) -> None:
        """Closes the connection at once."""
        if self._transport is not None:
            self._transport.abort()


def chosen_protocol(transport: asyncio.BaseTransport) -> str | None:
    """Returns the protocol that was negotiated with ALPN (RFC 7301); None without ALPN or TLS."""
    encrypted = transport.get_extra_info("ssl_object")
    return None if encrypted is None else encrypted.selected_alpn_protocol()
