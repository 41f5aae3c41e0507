"""Accepts connections, and counts them from the moment they are accepted.

While `ACCEPTED_PER_TURN` TLS handshakes of a port are queued, further connections wait to be accepted. On Linux, a node
also sheds new connections that it can't accept fast enough:

1. It begins when the port's accept queue has not been empty for `STANDING_S`, and a client has given up waiting for a
   reply. A TCP health check does not count.
2. It then closes each connection that has waited for more than `WAIT_S_MAX`. Without TLS, it first tells the client:
   HTTP/2 gets a `GOAWAY` that says that no call was processed, and HTTP/1 gets status 503.
3. Meanwhile, it accepts few connections while other work is queued, so that this work is served in time.
4. If clients still give up, it shortens the queue to `SHORT_BACKLOG`. The kernel ignores further attempts to connect,
   and the clients' kernels repeat them.
5. It stops when the queue is empty.
"""

import asyncio
import contextlib
import math
import socket
from collections.abc import Callable
from functools import partial
from typing import Protocol, cast

import structlog

from coordinator.limit_log import Excess, report_closed, report_shedding
from coordinator.net.encryption import Encryption
from coordinator.net.listening import has_given_up, waiting_connections
from coordinator.net.tls_transport import TlsTransport
from coordinator.work.scheduler import Kind, current_scheduler

ACCEPTED_PER_TURN = 16
"""How many connections are accepted in one turn of the event loop. Each brings about a millisecond of work.

TLS handshakes take longer, so their steps wait in the scheduler. For each waiting step, one connection fewer is
accepted. A flood of new connections thus stays in the kernel's accept queue, where it costs nothing. Meanwhile, the
handshakes that have begun can finish.
"""
STANDING_S = 1.0
"""Load shedding begins when the accept queue has not been empty for this long, and a queued client has given up."""
WAIT_S_MAX = 0.1
"""While shedding load, connections that have waited longer than this are refused, until the queue is empty."""
REFUSED_PER_TURN = 256
"""The maximum number of connections refused in one turn of the event loop. Each refusal takes four system calls."""
SHORT_BACKLOG = 128
"""The length to which the accept queue is cut when connections arrive faster than they can be refused.

The kernel then drops further connection attempts, at no cost to the node.
"""
REQUEST_BYTES_MAX = 16 * 1024
"""How many bytes are read from a connection before it is refused.

Closing a socket with unread input resets the connection, and the client would then miss the error reply.
"""
TLS_HANDSHAKE = b"\x16"
"""The first byte of a TLS connection (RFC 8446, section 5.1)."""
RETRY_S = 0.1
"""How long accepting pauses after the system has run out of file descriptors or memory."""

log = structlog.get_logger()


class Accepted(Protocol):
    """An `asyncio.Protocol` whose connection counts towards the connection limit even before its TLS handshake."""

    @property
    def connected(self) -> bool:
        """Whether the connection is established, including TLS."""
        ...

    def register(self) -> bool:
        """Counts the connection towards the limit; returns False if the limit is reached."""
        ...

    def connection_lost(self, exc: Exception | None) -> None: ...


class Acceptor:
    """Accepts connections and does their TLS handshakes.

    asyncio's own servers report a connection only after its handshake, so a client could hold any number of uncounted
    connections in the handshake. uvloop's servers accept only one connection in each turn of the event loop. On a busy
    node, clients would then give up while they wait in the queue, and their next attempts would lengthen the queue.
    """

    def __init__(
        self,
        bound: socket.socket,
        make_connection: Callable[[], Accepted],
        encryption: Encryption | None,
        timeout_s: float,
        full: Excess,
        *,
        backlog: int,
        http2: bool = True,
        refusal: bytes = b"",
        try_again: Callable[[bytes], bytes] | None = None,
        busy: Callable[[], bool] = lambda: False,
    ) -> None:
        """Starts to accept connections on the listening socket `bound`, which is closed with this object.

        `backlog` is the length of the socket's queue. `timeout_s` applies to the first byte of a TLS handshake, and
        again to the rest of the handshake. With `http2`, the handshake offers HTTP/2.

        For a connection beyond the limit, the exceeded limit `full` is logged, and the reply `refusal` is sent unless
        TLS is used. `try_again` takes the input of a connection that has waited for too long, and returns the reply,
        which defaults to `refusal`. `busy` returns whether requests of accepted connections are waiting.
        """
        self._busy = busy
        self._scheduler = current_scheduler()
        self.waiting_handshakes = 0
        """How many TLS handshakes wait in the scheduler."""
        self._try_again = try_again or (lambda _: refusal)
        self._standing_since = math.inf
        """The time since which the accept queue has not been empty, or infinity while it is empty."""
        self._sheds = False
        self._marked, self._marked_at = 0, 0.0
        """`_marked` is the number of connections that were queued at the time `_marked_at` and are still waiting."""
        self.refused_at = -math.inf
        """When a connection was last refused for having waited too long."""
        self._refused = 0
        """The number of refused connections. It is reset after `STANDING_S` without a refusal."""
        self._backlog = backlog
        self._shortened: asyncio.TimerHandle | None = None
        """The timer that restores the queue's length. It is set while that length is `SHORT_BACKLOG`."""
        self._full = full
        self._http2 = http2
        self._refusal = refusal if encryption is None else b""
        self._loop = asyncio.get_running_loop()
        self._socket = bound
        self._make_connection = make_connection
        self._encryption = encryption
        self._timeout_s = timeout_s
        self._tasks: set[asyncio.Task[None]] = set()
        self._retry: asyncio.TimerHandle | None = None
        self._listen()

    def _listen(self) -> None:
        self._loop.add_reader(self._socket, self._accept)

    def _accept(self) -> None:
        now = self._loop.time()
        if self._sheds and now - self._marked_at > WAIT_S_MAX:
            self._refuse_marked(now)
        self._accept_some(now)
        if not (waiting := waiting_connections(self._socket)):
            self._standing_since, self._sheds, self._marked = math.inf, False, 0
        elif self._marked <= 0:
            self._standing_since = min(self._standing_since, now)
            self._marked, self._marked_at = waiting, now

    def _refuse_marked(self, now: float) -> None:
        """Refuses the connections that have waited for too long.

        Otherwise, each client might give up just before its turn, and no client would be served.
        """
        if now - self.refused_at >= STANDING_S:
            self._refused = 0
        for _ in range(min(self._marked, REFUSED_PER_TURN)):
            try:
                accepted, _address = self._socket.accept()
            except OSError:
                return
            self._marked, self.refused_at = self._marked - 1, now
            report_shedding("connections")
            self._refused += 1
            with accepted, contextlib.suppress(OSError):
                accepted.setblocking(False)
                received = accepted.recv(REQUEST_BYTES_MAX)
                if self._encryption is None:
                    accepted.send(self._try_again(received))

    def _accept_some(self, now: float) -> None:
        # Accept slowly while requests are waiting. Otherwise, the new clients' requests would time out in the
        # scheduler's queue, which wastes far more work than refusing their connections.
        most = 1 if self._sheds and self._busy() else ACCEPTED_PER_TURN
        for _ in range(most - self.waiting_handshakes):
            try:
                accepted, address = self._socket.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:
                # The system is out of descriptors or memory; the next attempt would fail, too.
                log.warning("can't accept connections", reason=error.strerror)
                self._loop.remove_reader(self._socket)
                self._retry = self._loop.call_later(RETRY_S, self._listen)
                return
            self._marked -= 1
            accepted.setblocking(False)
            self._notice_flood(accepted, now)
            connection = self._make_connection()
            if not connection.register():
                report_closed(address[0], self._full)
                with accepted, contextlib.suppress(OSError):
                    accepted.send(self._refusal)
                continue
            task = self._loop.create_task(self._establish(accepted, connection, address[0]))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def _notice_flood(self, accepted: socket.socket, now: float) -> None:
        # Treat recent refusals as a sign of overload too, because the queue may be empty only thanks to them.
        refuses = now - self.refused_at < STANDING_S
        if (refuses or now - self._standing_since > STANDING_S) and _is_abandoned(accepted):
            self._sheds = True
            # At least as many connections were refused as the queue holds, so this client arrived after load shedding
            # began. It still waited until it gave up. So shedding is too slow, and the queue must be shorter.
            if refuses and self._refused >= self._backlog and self._shortened is None:
                self._socket.listen(SHORT_BACKLOG)
                self._shortened = self._loop.call_later(STANDING_S, self._lengthen)

    def _lengthen(self) -> None:
        if self._loop.time() - self.refused_at < STANDING_S or waiting_connections(self._socket):
            self._shortened = self._loop.call_later(STANDING_S, self._lengthen)
        else:
            self._shortened = None
            self._socket.listen(self._backlog)

    async def _establish(self, accepted: socket.socket, connection: Accepted, host: str) -> None:
        encryption = self._encryption
        try:
            protocol = await self._secure(accepted, cast("asyncio.Protocol", connection), host)
            await self._loop.connect_accepted_socket(lambda: protocol, accepted)
        except OSError as error:
            # The client does not speak TLS, has no valid certificate, is too slow, or has disconnected.
            if encryption is not None:
                encryption.handshake_failed(error, host)
        finally:
            if not connection.connected:
                connection.connection_lost(None)

    async def _secure(
        self, accepted: socket.socket, protocol: asyncio.Protocol, host: str
    ) -> asyncio.Protocol:
        """Does the TLS handshake, if any, and returns the socket's protocol. Closes the socket if it raises."""
        if (encryption := self._encryption) is None:
            return protocol
        try:
            async with asyncio.timeout(self._timeout_s):
                if not (await self._begins_tls(accepted) or encryption.required):
                    return protocol
            # The timeout starts again: cutting off a slow client would waste the work that both sides have done.
            async with asyncio.timeout(self._timeout_s):
                context = encryption.context if self._http2 else encryption.context_without_http2
                transport = TlsTransport(context, protocol)
                await transport.shake_hands(accepted, partial(self._await_turn, accepted))
            # When a certificate is revoked, the servers recheck only established connections, so they would miss this
            # one. Check its certificate again once it is established, if the TLS configuration has changed by then.
            version = encryption.version
            transport.is_refused = lambda tls: (
                encryption.version != version and encryption.refuses(tls)
            )
            transport.on_connection = encryption.in_use.connected
            # Check the certificate right after the last handshake step, so that the scheduler accounts for the time.
            if encryption.refuses(transport, new=True, host=host):
                raise ConnectionRefusedError
        except BaseException:
            accepted.close()
            raise
        return transport

    async def _await_turn(self, accepted: socket.socket, first: bool) -> None:
        """Waits until the scheduler allows the next step of a TLS handshake.

        Raises OSError if the client disconnected before the first step.
        """
        if self.waiting_handshakes or not self._scheduler.has_time():
            self.waiting_handshakes += 1
            try:
                await self._scheduler.turn("", Kind.HANDSHAKES)
            finally:
                self.waiting_handshakes -= 1
        if first and has_given_up(accepted):
            raise ConnectionResetError

    async def _begins_tls(self, accepted: socket.socket) -> bool:
        """Waits for the client's first byte, and returns whether it starts a TLS handshake."""
        with contextlib.suppress(BlockingIOError):
            return accepted.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE
        readable = asyncio.Event()
        self._loop.add_reader(accepted, readable.set)
        try:
            await readable.wait()
        finally:
            self._loop.remove_reader(accepted)
        return accepted.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE

    def stop_accepting(self) -> None:
        """Accepts no more connections; handshakes in progress go on."""
        for timer in (self._retry, self._shortened):
            if timer is not None:
                timer.cancel()
        self._loop.remove_reader(self._socket)

    def close(self) -> None:
        """Closes the socket, and ends handshakes in progress. Call it a turn of the event loop after `stop_accepting`.

        That turn lets the tasks of newly accepted connections start. A task that is cancelled before it has started
        could not close its connection.
        """
        self._socket.close()
        if self._encryption is not None:
            for task in self._tasks:
                task.cancel()


def _is_abandoned(accepted: socket.socket) -> bool:
    """Returns whether the client of a new connection has sent something, and has closed it without a reply.

    A load balancer's TCP health check also closes its connection at once, but it sends nothing.
    """
    try:
        return has_given_up(accepted) and bool(accepted.recv(1, socket.MSG_PEEK))
    except OSError:
        return False
