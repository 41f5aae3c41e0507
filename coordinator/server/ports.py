"""The TCP and UDP sockets of gateways: binding, TLS, and the checks and limits that apply to every connection."""

import asyncio
import contextlib
import socket
import sys
from collections.abc import Awaitable, Callable, Container
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from coordinator.access.control import AccessControl
from coordinator.errors import RequestError, listen_error
from coordinator.limit_log import Excess, report_closed
from coordinator.naming import split_address
from coordinator.net.acceptor import Acceptor
from coordinator.net.datagrams import ReplyingTransport
from coordinator.net.encryption import Encryption
from coordinator.net.listening import listen
from coordinator.net.rpc import CLIENT
from coordinator.plugins.interface import Caller
from coordinator.server.callers import Client
from coordinator.shares.connections import Connections
from coordinator.work.jobs import Rechecks
from coordinator.work.scheduler import current_scheduler

BACKLOG = 1024
"""How many connections the system queues until they are accepted."""
if sys.platform == "darwin":
    _KEEP_IDLE = socket.TCP_KEEPALIVE
else:
    _KEEP_IDLE = socket.TCP_KEEPIDLE
KEEPALIVE = ((_KEEP_IDLE, 60), (socket.TCP_KEEPINTVL, 10), (socket.TCP_KEEPCNT, 3))
"""The TCP keepalive options, which detect after 90 seconds that a client's machine has disappeared."""


def _bind(purpose: str, address: str, kind: socket.SocketKind) -> list[socket.socket]:
    """Returns a socket for each IP address of a host. Raises ConfigError."""
    try:
        return listen(*split_address(address), kind, backlog=BACKLOG)[0]
    except OSError as error:
        reason = error.strerror or str(error)
        raise listen_error(f"can't listen for {purpose} on {address}: {reason}", error) from None


class UdpPort:
    """The UDP sockets of one gateway address."""

    def __init__(
        self, purpose: str, address: str, make: Callable[[], asyncio.DatagramProtocol]
    ) -> None:
        self._purpose = purpose
        self._address = address
        self._make = make
        self._open: list[socket.socket | asyncio.BaseTransport] = []

    def bind(self) -> None:
        """Binds the address. Raises ConfigError."""
        self._open += _bind(self._purpose, self._address, socket.SOCK_DGRAM)

    async def start(self) -> None:
        """Begins to serve. Idempotent."""
        for place, bound in enumerate(self._open):
            if isinstance(bound, socket.socket):
                self._open[place] = ReplyingTransport(bound, self._make())

    def close(self) -> None:
        """Closes the sockets. Idempotent."""
        while self._open:
            self._open.pop().close()


@dataclass(eq=False)
class GuardedDatagrams(asyncio.DatagramProtocol):
    """Passes datagrams from a socket to a gateway's protocol, or refuses them while the port is closed."""

    _protocol: asyncio.DatagramProtocol
    _closed: Callable[[], bool]
    _refusal: Callable[[bytes], bytes | None]
    """Returns the answer to a datagram that arrives while `_closed` returns True."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.DatagramTransport", transport)
        self._protocol.connection_made(self._transport)

    def datagram_received(self, data: bytes, addr: tuple[str | Any, int]) -> None:
        if not self._closed():
            self._protocol.datagram_received(data, addr)
        elif (reply := self._refusal(data)) is not None:
            self._transport.sendto(reply, addr)

    def error_received(self, exc: Exception) -> None:
        self._protocol.error_received(exc)

    def connection_lost(self, exc: Exception | None) -> None:
        self._protocol.connection_lost(exc)


@dataclass(frozen=True)
class TcpEndpoint:
    """A TCP server that a gateway has registered; see `Host.tcp`."""

    purpose: str
    address: str
    accept: Callable[[Caller], asyncio.Protocol]
    connections_max: int
    setting: str
    """The name of the setting from which `connections_max` comes."""
    refusal: bytes
    log_in: bool
    drain: Callable[[float], Awaitable[None]] | None
    spare: Callable[[], int] = int
    """Returns how many connections may be accepted beyond the limit.

    Unauthenticated connections are closed to make room for them.

    See `Connections.spare`.
    """
    closed: Callable[[], bool] | None = None
    """Returns whether the member is too stale for new connections. If None, each request is checked instead."""


class TcpPort:
    """The listening TCP sockets of one gateway address, and their connections."""

    def __init__(
        self,
        endpoint: TcpEndpoint,
        access: AccessControl,
        encryption: Encryption | None,
        greeting_s: float,
    ) -> None:
        """`greeting_s` is how long a client may take for the TLS handshake, and then to log in."""
        self.endpoint = endpoint
        self.access = access
        self.encryption = encryption
        self.greeting_s = greeting_s
        self.connections: dict[_Connection, None] = {}
        """The open connections, including those that are still in the TLS handshake."""
        self.users = Connections(access.shares, endpoint.connections_max, endpoint.setting)
        """Counts the established connections per user, if clients log in once per connection."""
        self.stopped = False
        self._sockets: list[socket.socket] = []
        self._acceptors: list[Acceptor] = []
        self._rechecks: Rechecks[_Connection] | None = None

    def bind(self) -> None:
        """Binds the address. Raises ConfigError."""
        self._sockets = _bind(self.endpoint.purpose, self.endpoint.address, socket.SOCK_STREAM)

    async def start(self) -> None:
        """Begins to serve. Idempotent."""
        if self._rechecks is None:
            self._rechecks = Rechecks(_Connection.identify_again)
        while self._sockets:
            bound = self._sockets.pop()
            # Accepted connections inherit these options.
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in KEEPALIVE:
                bound.setsockopt(socket.IPPROTO_TCP, option, value)
            self._acceptors.append(
                Acceptor(
                    bound,
                    partial(_Connection, self),
                    self.encryption,
                    self.greeting_s,
                    self.users.full,
                    backlog=BACKLOG,
                    http2=False,
                    refusal=self.endpoint.refusal,
                    busy=lambda: bool(current_scheduler().queues),
                )
            )

    def transports(self) -> list[asyncio.Transport]:
        """Returns the transports of the established connections."""
        return [each.transport for each in self.connections if each.transport is not None]

    def credentials_changed(self, users: Container[str]) -> None:
        """Identifies these users' clients again, and cuts off those whose credentials are not valid any more."""
        if self._rechecks is not None:
            self._rechecks.add(each for each in self.connections if each.may_be_of(users))

    async def stop(self, grace_s: float) -> None:
        """Stops listening, lets the gateway finish its requests, and closes all connections. Idempotent."""
        if self.stopped:
            return
        self.stopped = True
        for acceptor in self._acceptors:
            acceptor.stop_accepting()
        await asyncio.sleep(0)  # See `Acceptor.close`.
        for acceptor in self._acceptors:
            acceptor.close()
        while self._sockets:
            self._sockets.pop().close()
        if self.endpoint.drain is not None:
            await self.endpoint.drain(grace_s)
        for transport in self.transports():
            transport.abort()


class _Connection(asyncio.Protocol):
    """Identifies the client of a connection, and passes the transport's events on to a gateway's protocol.

    Each callback sets `CLIENT`, so that the audit log has the client's address for all work that the callback starts.
    """

    def __init__(self, port: TcpPort) -> None:
        self._port = port
        self.transport: asyncio.Transport | None = None
        self._protocol = _UNSERVED
        self._client: Client | None = None
        self._peer = ""
        self._login_timer: asyncio.TimerHandle | None = None

    @property
    def connected(self) -> bool:
        """Whether the connection is established, including TLS."""
        return self.transport is not None

    def register(self) -> bool:
        """Counts the connection, before any handshake; returns False if there are too many."""
        port = self._port
        full = len(port.connections) >= port.endpoint.connections_max + port.endpoint.spare()
        if full and not port.users.make_room():
            return False
        port.connections[self] = None
        return True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports are not subclasses of asyncio's transports.
        self.transport = transport = cast("asyncio.Transport", transport)
        port = self._port
        if port.stopped or (port.endpoint.closed is not None and port.endpoint.closed()):
            transport.abort()
            return
        client = Client(port.access, transport.get_extra_info, changed=self._await_login)
        self._client, self._peer = client, client.peer
        CLIENT.set(self._peer)
        if port.endpoint.log_in:
            port.users.opened(transport, client.peer)
            # Ignore a failed identification here. The client gets the error in the reply to its first request.
            with contextlib.suppress(RequestError):
                client.identify()
            self._await_login()
            if transport.is_closing():
                return
        try:
            self._protocol = port.endpoint.accept(client)
            self._protocol.connection_made(transport)
        except Exception:
            transport.abort()
            raise

    def _refuse(self, transport: asyncio.Transport) -> None:
        transport.write(self._port.endpoint.refusal)
        transport.close()

    def _count_for_user(self) -> None:
        """Counts the connection towards its user's limit of connections, and refuses it if that limit is reached."""
        client, transport = self._client, self.transport
        if client is not None and client.known and transport and not transport.is_closing():
            try:
                self._port.users.claim(transport, client.node.user)
            except RequestError as error:
                report_closed(
                    self._peer, self._port.users.full._replace(what=error.message, size=None)
                )
                self._refuse(transport)

    def may_be_of(self, users: Container[str]) -> bool:
        """Returns whether a change of these users' credentials may concern the connection."""
        client = self._client
        if client is None or not (self._port.endpoint.log_in or client.identified):
            return False
        return not client.known or client.node.user in users

    def identify_again(self) -> None:
        """Closes the connection if the credentials of its client are not valid any more."""
        if self._client is None or self.transport is None:
            return
        try:
            self._client.identify()
        except RequestError:
            self.transport.abort()
        else:
            self._await_login()

    def _await_login(self) -> None:
        """Starts or cancels the login timeout, which keeps anonymous clients from using up the connections."""
        self._count_for_user()
        if self._client is None or self._client.known or not self._port.endpoint.log_in:
            if self._login_timer is not None:
                self._login_timer.cancel()
                self._login_timer = None
        elif self._login_timer is None and self.transport is not None:
            loop = asyncio.get_running_loop()
            self._login_timer = loop.call_later(
                self._port.greeting_s, self._cut_off, self.transport
            )

    def _cut_off(self, transport: asyncio.Transport) -> None:
        most = round(self._port.greeting_s * 1000)
        excess = Excess("milliseconds without a login", most, most, "client_greeting_ms")
        report_closed(self._peer, excess)
        transport.abort()

    def data_received(self, data: bytes) -> None:
        CLIENT.set(self._peer)
        self._protocol.data_received(data)

    def eof_received(self) -> bool | None:
        CLIENT.set(self._peer)
        return self._protocol.eof_received()

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        CLIENT.set(self._peer)
        self._protocol.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._port.connections.pop(self, None)
        if self.transport is not None:
            self._port.users.closed(self.transport)
        self._client = None
        self._await_login()
        protocol, self._protocol = self._protocol, _UNSERVED
        CLIENT.set(self._peer)
        protocol.connection_lost(exc)


_UNSERVED = asyncio.Protocol()
"""A protocol that ignores all events, for connections that no gateway serves."""
