"""An HTTP/2 server that is controlled by a test, and blocking wrappers of both transports."""

import asyncio
import contextlib
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from typing import Protocol, Self

import uvloop

from coordinator_client._transport import http2_async, http2_sync
from coordinator_common.certificates.tls import Secured
from coordinator_common.http2 import (
    Content,
    Counters,
    Event,
    Http2Limits,
    encode_block,
)
from coordinator_common.http2.messages import message_prefix
from coordinator_common.http2.server import ServerConnection

HEAD = encode_block([(b":status", b"200"), (b"content-type", b"application/grpc")])
TAIL = encode_block([(b"grpc-status", b"0")])


def reply(connection: ServerConnection, stream_id: int, message: bytes = b"answer") -> None:
    connection.send_response(stream_id, HEAD, message_prefix(len(message)) + message, TAIL)


class BareNode:
    """Accepts connections, each in its own thread."""

    def __init__(
        self,
        answer: Callable[[int, ServerConnection, Event], None],
        context: ssl.SSLContext | None = None,
        limits: Http2Limits | None = None,
    ) -> None:
        """`answer` is called with the number of a connection, from 0, and each of its events."""
        self._answer = answer
        self._context = context
        self._limits = limits or Http2Limits()
        self._listening = socket.create_server(("127.0.0.1", 0))
        self.address = self._listening.getsockname()
        self.endpoint = f"127.0.0.1:{self.address[1]}"
        self.accepted = 0
        self.ended = threading.Event()
        """Set when a client has closed a connection."""
        self._open: list[socket.socket] = []

        self._threads: list[threading.Thread] = []

    def __enter__(self) -> Self:
        self._start(self._accept)
        return self

    def __exit__(self, *exc: object) -> None:
        # Only shut the sockets down. Each thread closes its own socket, so that no descriptor is reused while a thread
        # still uses it.
        for each in (self._listening, *self._open):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join(5)

    def _start(self, run: Callable[..., None], *arguments: object) -> None:
        thread = threading.Thread(target=run, args=arguments, daemon=True)
        self._threads.append(thread)
        thread.start()

    def _accept(self) -> None:
        with self._listening, contextlib.suppress(OSError):
            while True:
                accepted, _ = self._listening.accept()
                self._open.append(accepted)
                self.accepted += 1
                self._start(self._serve, self.accepted - 1, accepted)

    def _serve(self, number: int, accepted: socket.socket) -> None:
        connection = ServerConnection(self._limits, Counters())
        connection.begin()
        with contextlib.suppress(OSError):
            if self._context is not None:
                accepted = self._context.wrap_socket(accepted, server_side=True)
                self._open.append(accepted)
            while data := accepted.recv(65_536):
                for event in connection.receive(data, 0.0):
                    self._answer(number, connection, event)
                accepted.sendall(b"".join(connection.output()))
            self.ended.set()
        accepted.close()


class Caller(Protocol):
    """A blocking wrapper of a transport."""

    def call(self, request: bytes = b"question", timeout_s: float = 10.0) -> bytes: ...
    def close(self) -> None: ...


class AsyncCaller:
    make_loop = asyncio.new_event_loop

    def __init__(self, endpoint: str, secured: Secured | None = None) -> None:
        self._runner = asyncio.Runner(loop_factory=type(self).make_loop)
        self._endpoint, self._secured = endpoint, secured
        self._transport = self._runner.run(self._make())

    async def _make(self) -> http2_async.Http2Transport:
        return http2_async.Http2Transport(self._endpoint, self._secured)

    def call(self, request: bytes = b"question", timeout_s: float = 10.0) -> bytes:
        return self._runner.run(self._transport.call("/s/M", request, timeout_s, None))

    def close(self) -> None:
        self._runner.run(self._transport.close())
        self._runner.close()


class UvloopCaller(AsyncCaller):
    make_loop = uvloop.new_event_loop


class BlockingCaller:
    def __init__(self, endpoint: str, secured: Secured | None = None) -> None:
        self._transport = http2_sync.Http2Transport(endpoint, secured)

    def call(self, request: bytes = b"question", timeout_s: float = 10.0) -> bytes:
        return self._transport.call("/s/M", request, timeout_s, None)

    def close(self) -> None:
        self._transport.close()


CALLERS: list[type[AsyncCaller] | type[BlockingCaller]] = [
    AsyncCaller,
    UvloopCaller,
    BlockingCaller,
]


@contextlib.contextmanager
def calling(
    kind: type[AsyncCaller] | type[BlockingCaller], node: BareNode, secured: Secured | None = None
) -> Iterator[Caller]:
    caller = kind(node.endpoint, secured)
    try:
        yield caller
    finally:
        caller.close()


def is_asked(event: Event) -> bool:
    """Whether a request is complete."""
    return isinstance(event, Content) and event.ended
