"""Serves HTTP/2 requests that are not gRPC: each becomes an HTTP/1 connection in memory to the node's HTTP server.

Over TLS, clients that support both versions of HTTP negotiate HTTP/2, whatever they are about to request. The first
part of this module translates between the two versions (RFC 9112); the second part carries a request and its response.
"""

import asyncio
import re
from collections.abc import Iterable, Sequence
from typing import Any, Protocol

from coordinator.errors import Status
from coordinator.net.dead_peers import SHARED_SOCKET
from coordinator.net.grpc.front.responses import Refusal, http_refusal
from coordinator.net.grpc.front.server_state import Http1Factory, ServerState
from coordinator.net.progress import HELD_BYTES
from coordinator_common.http2.errors import ErrorCode
from coordinator_common.http2.events import Content, Field, Headers, Reset, Trailers
from coordinator_common.http2.header_compression import encode_block
from coordinator_common.http2.server import ServerConnection

LAST_CHUNK = b"0\r\n\r\n"
SIZE_BYTES_MAX = 1 << 62
"""The length that is assumed for content whose real length is not announced."""

_TARGET = re.compile(rb"/[^\0-\x20\x7f]*|\*")
"""The paths that HTTP/1 can carry. A space would end the path, and the rest of the path would be misread."""
_HOP = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"te", b"transfer-encoding", b"upgrade"}
)
"""The hop-by-hop header fields, which are not forwarded."""
_REWRITTEN = _HOP | {b"content-length", b"cookie", b"host"}
_WITHOUT_CONTENT = (204, 304)


def request_head(fields: Sequence[Field], content_length: int, ended: bool) -> bytes | None:
    """Returns the HTTP/1 head of a request, with `connection: close`, or None if HTTP/1 can't express its path.

    The HTTP/2 layer has validated `fields`, so they contain no line breaks. `content_length` is -1 if the length is
    unknown; the content is then sent in chunks. `ended` means that the request has no content.
    """
    named = dict(reversed(fields))
    target = named.get(b":path", b"")
    if not _TARGET.fullmatch(target):
        return None
    lines = [
        b"%s %s HTTP/1.1" % (named[b":method"], target),
        b"host: " + named.get(b":authority", named.get(b"host", b"")),
        b"connection: close",
    ]
    if content_length >= 0:
        lines.append(b"content-length: %d" % content_length)
    elif not ended:
        lines.append(b"transfer-encoding: chunked")
    # HTTP/2 allows a field for each cookie (RFC 9113, section 8.2.3).
    if cookies := [value for name, value in fields if name == b"cookie"]:
        lines.append(b"cookie: " + b"; ".join(cookies))
    lines += [
        b"%s: %s" % field for field in fields if field[0][:1] != b":" and field[0] not in _REWRITTEN
    ]
    return b"\r\n".join((*lines, b"", b""))


def chunk(content: bytes) -> bytes:
    """Encodes a piece of content whose total length is unknown."""
    return b"%x\r\n%s\r\n" % (len(content), content)


class ResponseReader:
    """Parses the response to one request, in pieces of any size."""

    def __init__(self, method: bytes) -> None:
        self.begun = False
        """Whether the final headers were received. Interim responses (1xx) don't count."""
        self.over = False
        """Whether the response is complete."""
        self._no_content = method == b"HEAD"
        self._buffer = bytearray()
        self._chunked = False
        self._ends_with_connection = False
        """Whether the content ends with the connection, as it has no length."""
        self._left = 0
        """Remaining bytes of the content, or of the current chunk."""

    def feed(self, piece: bytes) -> list[tuple[Field, ...] | bytes]:
        """Returns the newly parsed headers (in HTTP/2 form) and content. Raises ValueError if the input is not HTTP."""
        self._buffer += piece
        found: list[tuple[Field, ...] | bytes] = []
        while not self.over:
            if self._left:
                if not self._buffer:
                    break
                found.append(self._take(min(self._left, len(self._buffer))))
                self._left -= len(found[-1])
                self.over = not self._left and not self._chunked
                continue
            end = self._buffer.find(b"\r\n" if self.begun else b"\r\n\r\n")
            if end < 0:
                break
            text = self._take(end + (2 if self.begun else 4))
            if not self.begun:
                found.append(self._read_headers(text))
            elif line := text.strip():
                # An empty line ends the previous chunk.
                self._left = int(line.partition(b";")[0], 16)
                self.over = not self._left
        return found

    def end(self) -> None:
        """Handles the end of the connection. If the body had no announced length, the response is now complete."""
        self.over = self.over or self._ends_with_connection

    def _take(self, size: int) -> bytes:
        taken = bytes(memoryview(self._buffer)[:size])
        del self._buffer[:size]
        return taken

    def _read_headers(self, text: bytes) -> tuple[Field, ...]:
        first, *lines = text[:-4].split(b"\r\n")
        status = int(first.partition(b" ")[2][:3])
        fields = []
        for line in lines:
            name, _, value = line.partition(b":")
            fields.append((name.lower(), value.strip()))
        if status >= 200:
            self.begun = True
            self._determine_length(status, dict(fields))
        forwarded = [field for field in fields if field[0] not in _HOP]
        return ((b":status", b"%d" % status), *forwarded)

    def _determine_length(self, status: int, named: dict[bytes, bytes]) -> None:
        """Determines how the end of the content is recognised."""
        if self._no_content or status in _WITHOUT_CONTENT:
            self.over = True
        elif named.get(b"transfer-encoding", b"").lower() == b"chunked":
            self._chunked = True
        else:
            length = named.get(b"content-length")
            self._ends_with_connection = length is None
            self._left = SIZE_BYTES_MAX if length is None else int(length)
            self.over = not self._left


INVALID_PATH = http_refusal(400, Status.INVALID_ARGUMENT, "HTTP does not allow this path")
TOO_MANY_REQUESTS = http_refusal(
    503, Status.RESOURCE_EXHAUSTED, "too many requests are in progress"
)
NO_RESPONSE = http_refusal(503, Status.UNAVAILABLE, "the request was not answered")


class ClientConnection(Protocol):
    """The parts of `FrontConnection` that an exchange uses."""

    server: ServerState
    http2: ServerConnection
    exchanges: dict[int, Exchange]

    def refuse(self, stream_id: int, refused: Refusal) -> None:
        """Sends a response that is only headers."""

    def schedule_flush(self) -> None:
        """Writes the output of `http2` at the end of this turn of the event loop."""

    def count_sent(self, size: int) -> bool:
        """Counts bytes that were given to `http2`; returns whether the caller should let other tasks run now."""

    def give_way(self) -> asyncio.Future[None]:
        """Returns a future that a sender awaits after a large write, so that other work can run."""
        ...

    def held_bytes(self, stream_id: int) -> int:
        """Returns how many bytes must leave this process before the stream's output has."""
        ...

    def is_full(self, stream: Exchange) -> bool:
        """Returns whether the exchange must wait before it sends."""

    async def wait_until_writable(self, stream: Exchange) -> None:
        """Waits until the exchange may send, or has ended."""

    def stop_waiting(self, stream: Exchange) -> None:
        """Ends `wait_until_writable` for an exchange that has ended."""


class Exchange(asyncio.Transport):
    """One non-gRPC request with its response.

    The client sees an HTTP/2 stream, while the HTTP server uses this object as the transport of an HTTP/1 connection.
    """

    def __init__(
        self, connection: ClientConnection, transport: asyncio.Transport, event: Headers
    ) -> None:
        """`transport` belongs to the client's connection, and provides information about the client."""
        super().__init__()
        self.stream_id = event.stream_id
        self.writable: asyncio.Event | None = None
        self._connection = connection
        self._transport = transport
        self._loop = connection.server.loop
        self._protocol: asyncio.Protocol | None = None
        """The HTTP server's protocol. It is None before `begin`, and after `_disconnect`."""
        fields, length = event.block.fields, event.block.content_length
        self._head = request_head(fields, length, event.ended)
        self._chunked = length < 0
        self._ended = event.ended
        """Whether the client has sent the whole request."""
        self._response = ResponseReader(dict(fields)[b":method"])
        self._over = False
        """Whether the response is complete, or the client is gone."""
        self._reading = True
        self._received = bytearray()
        """The part of the request body that the HTTP server has not read yet.

        Its size is bounded, because the client's flow-control window only reopens when the server reads.
        """
        self._unreturned = 0
        self._last_chunk_due = False
        """Whether the end of the chunked content is still to be forwarded."""
        self._pause: asyncio.Task[None] | None = None
        """The task that waits until the HTTP server may write again. It is None while writing is not paused."""

    def begin(self, http1: Http1Factory) -> None:
        """Starts the request on the HTTP server, or refuses it."""
        connection = self._connection
        if self._head is None:
            connection.refuse(self.stream_id, INVALID_PATH)
            return
        if connection.server.statistics.calls_open >= connection.server.calls_max:
            connection.refuse(self.stream_id, TOO_MANY_REQUESTS)
            return
        connection.exchanges[self.stream_id] = self
        connection.server.statistics.calls_open += 1
        self._protocol = http1()
        self._protocol.connection_made(self)
        self._feed(self._head)

    # --- the request --------------------------------------------------------------------------------

    def receive(self, event: Content | Trailers | Reset) -> None:
        """Handles an event of the client's stream."""
        if isinstance(event, Reset):
            self.disconnect()
            return
        if isinstance(event, Content):
            self._received += event.payload
            self._unreturned += event.credit
        self._ended = isinstance(event, Trailers) or event.ended
        self._last_chunk_due = self._ended and self._chunked
        self._forward_received()

    def _forward_received(self) -> None:
        """Forwards received content, unless the server has paused reading."""
        if not self._reading or self._over:
            return
        if self._received:
            text, self._received = bytes(self._received), bytearray()
            self._feed(chunk(text) if self._chunked else text)
        if self._last_chunk_due:
            self._last_chunk_due = False
            self._feed(LAST_CHUNK)
        owed, self._unreturned = self._unreturned, 0
        self._connection.http2.consume(self.stream_id, owed)
        self._connection.schedule_flush()

    def _feed(self, text: bytes) -> None:
        if self._protocol is not None:
            self._protocol.data_received(text)

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        if not self._reading:
            self._reading = True
            # Forward later, because the caller may be in the middle of reading.
            self._loop.call_soon(self._forward_received)

    def is_reading(self) -> bool:
        return self._reading

    # --- the response -------------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Forwards a piece of the response to the client."""
        if self._over:
            return
        http2 = self._connection.http2
        for part in self._response.feed(bytes(data)):
            if isinstance(part, bytes):
                http2.send_data(self.stream_id, part)
            else:
                http2.send_headers(self.stream_id, encode_block(part))
        if self._response.over:
            self._finish()
        full = self._connection.count_sent(len(data))
        if not self._over and self._pause is None and (full or self._connection.is_full(self)):
            assert self._protocol is not None
            self._pause = self._loop.create_task(self._wait())
            self._protocol.pause_writing()

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        """Forwards a piece of the response to the client."""
        self.write(b"".join(list_of_data))

    async def _wait(self) -> None:
        """Lets other tasks run, and waits for a client that reads slowly."""
        await self._connection.give_way()
        while not self._over and self._connection.is_full(self):
            await self._connection.wait_until_writable(self)
        self._pause = None
        if self._protocol is not None:
            self._protocol.resume_writing()

    # --- the end ------------------------------------------------------------------------------------

    def _finish(self) -> None:
        """Ends a complete response."""
        self._connection.http2.send_data(self.stream_id, b"", True)
        self._remove()
        if self._received or not self._ended:
            # The HTTP server has answered without receiving the whole request, and would keep waiting for the rest. So
            # close its connection. After a complete request, the server closes the connection itself.
            self._disconnect()

    def shut_down(self) -> None:
        """Cuts off the response if it has begun, because a streamed response such as a watch never ends by itself."""
        if self._response.begun:
            self.end()

    def end(self) -> None:
        """Ends an incomplete response. Sends an error status or, if the headers are already sent, resets the stream."""
        if not self._over:
            if self._response.begun:
                self._connection.http2.reset(self.stream_id, ErrorCode.INTERNAL_ERROR)
                self._connection.schedule_flush()
            else:
                self._connection.refuse(self.stream_id, NO_RESPONSE)
        self.disconnect()

    def disconnect(self) -> None:
        """Ends the exchange because the client is gone."""
        self._remove()
        self._disconnect()

    def _remove(self) -> None:
        if not self._over:
            self._over = True
            del self._connection.exchanges[self.stream_id]
            self._connection.server.statistics.calls_open -= 1
            self._connection.stop_waiting(self)

    def _disconnect(self) -> None:
        """Informs the server that its connection is closed."""
        if self._protocol is not None:
            protocol, self._protocol = self._protocol, None
            self._loop.call_soon(protocol.connection_lost, None)

    def is_closing(self) -> bool:
        return self._protocol is None

    def close(self) -> None:
        """Handles the end of the response."""
        self._response.end()
        if self._response.over and not self._over:
            self._finish()
            self._connection.schedule_flush()
        self.end()

    def abort(self) -> None:
        """Ends the exchange because the HTTP server has aborted its connection."""
        self.end()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Returns information about the client's connection, except for its socket, which the server must not use."""
        if name == HELD_BYTES:
            return self._connection.held_bytes(self.stream_id)
        if name == SHARED_SOCKET:
            return self._transport.get_extra_info("socket", default)
        return default if name == "socket" else self._transport.get_extra_info(name, default)
