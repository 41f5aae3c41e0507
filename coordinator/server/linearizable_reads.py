"""Makes the reads of a TCP gateway linearizable, by delaying a client's bytes until the state is confirmed current."""

import asyncio
from collections import deque
from typing import cast

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError


class LinearizableReads(asyncio.Protocol):
    """Holds back a client's bytes until this member has applied everything that was committed when they arrived.

    Each request in those bytes thus sees up-to-date data. If no majority of members confirms that this member is up to
    date, the connection is closed.
    """

    def __init__(self, protocol: asyncio.Protocol, node: UserNode) -> None:
        self._protocol = protocol
        self._node = node
        self._transport: asyncio.Transport
        self._held: deque[asyncio.Future[bytes]] = deque()
        """The chunks that are held back. An empty chunk stands for the end of the stream."""
        self._writable = True
        """Whether the client reads its replies. While it does not, no input is passed on to the gateway."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._protocol.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        deadline = self._node.freshness.stale_wait_deadline(self._node.timing.deadline())
        try:
            self._held.append(self._node.readable(data, local=False, deadline=deadline))
        except RequestError:
            self._transport.abort()
        else:
            self._held[-1].add_done_callback(self._release)
            self._transport.pause_reading()

    def eof_received(self) -> bool | None:
        # With TLS, pass on the end of the stream at once, because a TLS connection can't stay half open.
        if not self._held or self._transport.get_extra_info("sslcontext"):
            return self._protocol.eof_received()
        self.data_received(b"")
        return True

    def _release(self, done: asyncio.Future[bytes]) -> None:
        if done.cancelled() or done.exception():
            self._transport.abort()
        self._pass_on()

    def _pass_on(self) -> None:
        while self._held and self._held[0].done() and self._writable:
            if self._transport.is_closing():
                return
            data = self._held.popleft().result()
            if data:
                self._transport.resume_reading()
                self._protocol.data_received(data)
            elif not self._protocol.eof_received():
                self._transport.close()

    def pause_writing(self) -> None:
        self._writable = False
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._writable = True
        self._protocol.resume_writing()
        self._pass_on()

    def connection_lost(self, exc: Exception | None) -> None:
        self._protocol.connection_lost(exc)
