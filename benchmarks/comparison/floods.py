"""Open-loop clients, which send requests whether or not earlier ones were answered, and use little CPU time.

They send bytes that were encoded once, and read only as much of a reply as shows whether it was served or refused.
"""

import asyncio
import itertools
import re
import select
import socket
import ssl
import struct
import sys
from collections import OrderedDict
from collections.abc import Callable
from typing import cast

import dns.message

from benchmarks.comparison.zookeeper_client import GET_DATA
from coordinator_client._transport.tls_engine import TlsEngine
from coordinator_client.pb import common_pb2, kv_pb2, watch_pb2
from coordinator_common.certificates.tls import Tls
from coordinator_common.http2 import frames
from coordinator_common.http2.errors import ErrorCode
from coordinator_common.http2.header_compression import encode_block
from coordinator_common.http2.messages import PREFIX_BYTES, message_prefix

# This module needs epoll. Type checkers for other systems skip the rest.
assert sys.platform == "linux"

LARGE, CHANGING = "large", "changing"
"""The names of the services that the floods read."""
CONNECTIONS = 30
UNSENT_BYTES_MAX = 1 << 20
"""No further request is started on a connection that has more unsent bytes than this."""
SMALL_BYTES_MAX = 200
"""A watch message that is longer than this is assumed to be a part of the snapshot, and is not parsed."""

_GREETING = (
    frames.PREFACE
    + frames.settings([(frames.INITIAL_WINDOW_SIZE, frames.WINDOW_MAX)])
    + frames.window_update(0, frames.WINDOW_MAX - frames.WINDOW_DEFAULT)
)
_RESET = struct.pack("ii", 1, 0)
"""Closing a socket with this `SO_LINGER` frees its port at once."""
_GIVEN_BACK_BYTES = 1 << 28
_LAST = watch_pb2.WatchSnapshot(last=True).SerializeToString()
_LENGTH = re.compile(rb"content-length: (\d+)")
_INDEX = re.compile(rb"x-consul-index: (\d+)")

Ended = Callable[[bool], None]
"""Called for each request, with whether it was served."""
Outcome = tuple[bool, bool] | None
"""Whether a request was served, and whether its socket can be reused. None means that the reply is incomplete."""


class Call:
    """The bytes of a gRPC call with one message."""

    def __init__(self, method: str, message: bytes, *, watch: bool = False) -> None:
        self.watch = watch
        self.body = message_prefix(len(message)) + message
        self.head = encode_block(
            [
                (b":method", b"POST"),
                (b":scheme", b"http"),
                (b":path", f"/coordinator.v1.{method}".encode()),
                (b":authority", b"localhost"),
                (b"content-type", b"application/grpc"),
                (b"te", b"trailers"),
            ]
        )

    def on(self, stream_id: int) -> bytes:
        """Returns the HTTP/2 frames that make this call on the stream `stream_id`."""
        pack, flags = frames.FRAME_HEADER.pack, 0 if self.watch else frames.END_STREAM
        head = pack(len(self.head) << 8 | frames.HEADERS, frames.END_HEADERS, stream_id)
        body = pack(len(self.body) << 8 | frames.DATA, flags, stream_id)
        return head + self.head + body + self.body


_KEYS = common_pb2.Selector(key=f"/services/{LARGE}/".encode(), prefix=True)
_VIEW = watch_pb2.WatchCreate(watch_id=1, selector=_KEYS, with_snapshot=True, grouped=True)
VIEW = Call("Watch/Watch", watch_pb2.WatchRequest(create=_VIEW).SerializeToString(), watch=True)
RANGE = Call("KV/Range", kv_pb2.RangeRequest(selector=_KEYS).SerializeToString())
PUT = Call("KV/Put", kv_pb2.PutRequest(key=b"/flood", value=bytes(100)).SerializeToString())
GET = Call(
    "KV/Range", kv_pb2.RangeRequest(selector=common_pb2.Selector(key=b"/flood")).SerializeToString()
)


class _Http2(asyncio.Protocol):
    """A connection on which the same call is made again and again."""

    def __init__(self, call: Call, ended: Ended) -> None:
        self._call, self._ended = call, ended
        self._ids = itertools.count(1, 2)
        self._open: dict[int, bytearray] = {}
        """The received bytes of each stream's current message. A unary call keeps only one byte per frame."""
        self._held = b""
        self._came = 0
        self._out: list[bytes] = []
        self.transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports are not subclasses of asyncio's.
        self.transport = cast("asyncio.Transport", transport)
        self._send(_GREETING)

    def _send(self, data: bytes) -> None:
        if not self._out:
            asyncio.get_running_loop().call_soon(self._flush)
        self._out.append(data)

    def _flush(self) -> None:
        out, self._out = self._out, []
        if not self.transport.is_closing():
            self.transport.write(b"".join(out))

    def begin(self) -> bool:
        transport = self.transport
        if transport.is_closing() or transport.get_write_buffer_size() > UNSENT_BYTES_MAX:
            return False
        stream_id = next(self._ids)
        self._open[stream_id] = bytearray()
        self._send(self._call.on(stream_id))
        return True

    def data_received(self, data: bytes) -> None:
        view, position = memoryview(self._held + data), 0
        while len(view) - position >= frames.FRAME_HEADER_SIZE_BYTES:
            word, flags, stream_id = frames.FRAME_HEADER.unpack_from(view, position)
            start = position + frames.FRAME_HEADER_SIZE_BYTES
            if start + (word >> 8) > len(view):
                break
            position = start + (word >> 8)
            self._take(word & 0xFF, flags, stream_id, view[start:position])
        self._held = bytes(view[position:])

    def _take(self, kind: int, flags: int, stream_id: int, payload: memoryview) -> None:
        received = self._open.get(stream_id)
        if kind == frames.DATA:
            self._came += len(payload)
            if self._came >= _GIVEN_BACK_BYTES:
                self._send(frames.window_update(0, self._came))
                self._came = 0
            if received is not None:
                received += payload if self._call.watch else payload[:1]
                if self._call.watch:
                    self._take_messages(stream_id, received)
        elif kind == frames.SETTINGS and not flags & frames.ACK:
            self._send(frames.SETTINGS_ACK)
        elif kind == frames.PING and not flags & frames.ACK:
            self._send(frames.ping(bytes(payload), frames.ACK))
        elif received is not None and (
            kind == frames.RST_STREAM or (kind == frames.HEADERS and flags & frames.END_STREAM)
        ):
            del self._open[stream_id]
            self._ended(bool(received) and not self._call.watch)

    def _take_messages(self, stream_id: int, received: bytearray) -> None:
        """Ends a watch when its snapshot is complete, or when it is refused."""
        while len(received) >= (end := PREFIX_BYTES + int.from_bytes(received[1:PREFIX_BYTES])):
            if end > SMALL_BYTES_MAX:
                served, refused = received.endswith(_LAST, 0, end), False
            else:
                response = watch_pb2.WatchResponse.FromString(bytes(received[PREFIX_BYTES:end]))
                served, refused = response.snapshot.last, response.HasField("canceled")
            del received[:end]
            if served or refused:
                del self._open[stream_id]
                self._send(frames.rst_stream(stream_id, ErrorCode.CANCEL))
                self._ended(served)
                return

    def connection_lost(self, error: Exception | None) -> None:
        lost, self._open = self._open, {}
        for _ in lost:
            self._ended(False)


class Flood:
    """Requests of one kind to one port."""

    _ALPN: tuple[str, ...] = ()

    async def open(self, address: str, ended: Ended, tls: Tls | None) -> None:
        """Sets up the address and the TLS context that all requests share."""
        host, _, port = address.rpartition(":")
        self._address, self._ended = (host, int(port)), ended
        self._context: ssl.SSLContext | None = None
        if tls is not None and tls.cert_file is not None:
            # The node's certificate is not checked, so that a handshake costs less here than on the node.
            self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            self._context.check_hostname, self._context.verify_mode = False, ssl.CERT_NONE
            self._context.load_cert_chain(tls.cert_file, tls.key_file)
            self._context.set_alpn_protocols(self._ALPN)

    def begin(self) -> bool:
        """Begins a request; returns False if the node doesn't read what was sent before."""
        raise NotImplementedError

    def give_up(self, waiting_max: int) -> int:
        """Abandons the oldest unanswered requests beyond `waiting_max`, and returns their number.

        This only applies to floods in which each request has its own socket.
        """
        return 0

    def close(self) -> None:
        """Closes all connections of the flood."""
        raise NotImplementedError


class Calls(Flood):
    """A gRPC call on a few connections that all callers share."""

    _ALPN = ("h2",)

    def __init__(self, call: Call) -> None:
        self._call = call

    async def open(self, address: str, ended: Ended, tls: Tls | None) -> None:
        await super().open(address, ended, tls)
        connect, made = asyncio.get_running_loop().create_connection, []
        for _ in range(CONNECTIONS):
            opened = connect(lambda: _Http2(self._call, ended), *self._address, ssl=self._context)
            made.append((await opened)[1])
        self._connections = itertools.cycle(made)

    def begin(self) -> bool:
        return next(self._connections).begin()

    def close(self) -> None:
        for connection in itertools.islice(self._connections, CONNECTIONS):
            connection.transport.abort()


class _Encryption:
    """The TLS state of one connection, without session resumption. It buffers a request until the handshake is done."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._engine = TlsEngine(context, "localhost")
        self.decrypt = self._engine.decrypt
        self._held = b""

    def encrypt(self, data: bytes = b"") -> bytes:
        """Takes more of a request, and returns the bytes that must be sent next."""
        self._held += data
        if self._held and self._engine.handshake(b""):
            self._engine.encrypt(self._held)
            self._held = b""
        return self._engine.take()


class _Exchange:
    """A request that has a socket to itself. `earlier` is the number of requests that the socket carried before."""

    __slots__ = ("earlier", "received", "socket", "tls", "unsent")

    def __init__(
        self, connection: socket.socket, tls: _Encryption | None, earlier: int, request: bytes
    ) -> None:
        self.socket, self.tls, self.earlier, self.received = connection, tls, earlier, b""
        self.unsent = tls.encrypt(request) if tls else request


class _SocketFlood(Flood):
    """A flood in which each request needs its own socket. It reuses an idle socket, or else opens a new one.

    It uses plain sockets, as asyncio's transports would take as much CPU time as the node needs to answer.
    """

    _KIND = socket.SOCK_STREAM

    async def open(self, address: str, ended: Ended, tls: Tls | None) -> None:
        await super().open(address, ended, tls)
        self._poll = select.epoll()
        self._waiting: OrderedDict[int, _Exchange] = OrderedDict()
        self._idle: list[tuple[socket.socket, _Encryption | None, int]] = []
        asyncio.get_running_loop().add_reader(self._poll.fileno(), self._serve)

    def _request(self, earlier: int) -> bytes:
        raise NotImplementedError

    def _outcome(self, received: bytes) -> Outcome:
        raise NotImplementedError

    def give_up(self, waiting_max: int) -> int:
        self._serve()  # Count the answers that have arrived, however late this process reads them.
        excess = max(len(self._waiting) - waiting_max, 0)
        for _ in range(excess):
            self._waiting.popitem(last=False)[1].socket.close()
        return excess

    def close(self) -> None:
        self.give_up(0)
        for connection, _, _ in self._idle:
            connection.close()
        asyncio.get_running_loop().remove_reader(self._poll.fileno())
        self._poll.close()

    def begin(self) -> bool:
        if self._idle:
            connection, tls, earlier = self._idle.pop()
        else:
            connection, earlier = socket.socket(type=self._KIND | socket.SOCK_NONBLOCK), 0
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
            connection.connect_ex(self._address)
            tls = _Encryption(self._context) if self._context else None
        exchange = _Exchange(connection, tls, earlier, self._request(earlier))
        self._waiting[connection.fileno()] = exchange
        try:
            self._send(exchange)
        except OSError:
            self._poll.register(connection, select.EPOLLOUT)
        else:
            self._poll.register(connection, select.EPOLLIN)
        return True

    def _send(self, exchange: _Exchange) -> None:
        exchange.socket.sendall(exchange.unsent)
        exchange.unsent = b""

    def _serve(self) -> None:
        ended = []
        for number, _ in self._poll.poll(0, len(self._waiting) + 1):
            exchange = self._waiting[number]
            if (outcome := self._continue(exchange)) is None:
                continue
            del self._waiting[number]
            served, reusable = outcome
            if reusable:
                self._poll.unregister(number)
                self._idle.append((exchange.socket, exchange.tls, exchange.earlier + 1))
            else:
                exchange.socket.close()
            ended.append(served)
        # Run the callbacks after the loop, because they start new requests, which may reuse a closed socket's
        # descriptor.
        for served in ended:
            self._ended(served)

    def _continue(self, exchange: _Exchange) -> Outcome:
        try:
            if exchange.unsent:
                self._send(exchange)
                self._poll.modify(exchange.socket, select.EPOLLIN)
                return None
            if not (data := exchange.socket.recv(1 << 16)):
                return False, False
            if exchange.tls:
                data = exchange.tls.decrypt(data)
                if answer := exchange.tls.encrypt():
                    exchange.socket.sendall(answer)
        except OSError:
            return False, False
        exchange.received += data
        return self._outcome(exchange.received) if data else None


class Gets(_SocketFlood):
    """Reads of one key over gRPC. Without `reuse`, each read opens a new connection."""

    _ALPN = ("h2",)

    def __init__(self, *, reuse: bool) -> None:
        self._reuse = reuse

    def _request(self, earlier: int) -> bytes:
        return (b"" if earlier else _GREETING + frames.SETTINGS_ACK) + GET.on(2 * earlier + 1)

    def _outcome(self, received: bytes) -> Outcome:
        position, served = 0, False
        while len(received) - position >= frames.FRAME_HEADER_SIZE_BYTES:
            word, flags, stream_id = frames.FRAME_HEADER.unpack_from(received, position)
            position += frames.FRAME_HEADER_SIZE_BYTES + (word >> 8)
            served |= word & 0xFF == frames.DATA
            if stream_id and (word & 0xFF == frames.RST_STREAM or flags & frames.END_STREAM):
                return served, self._reuse and position <= len(received)
        return None


class Hellos(_SocketFlood):
    """New connections that all send the same ClientHello, and end when the node has answered with a ServerHello."""

    _ALPN = ("h2",)
    _HANDSHAKE_RECORD = 22

    async def open(self, address: str, ended: Ended, tls: Tls | None) -> None:
        await super().open(address, ended, tls)
        assert self._context is not None
        self._hello = _Encryption(self._context).encrypt(_GREETING)
        self._context = None  # The sockets send these bytes as they are.

    def _request(self, earlier: int) -> bytes:
        return self._hello

    def _outcome(self, received: bytes) -> Outcome:
        return received[0] == self._HANDSHAKE_RECORD, False


class Http(_SocketFlood):
    """GET of a path, in which `{index}` stands for the latest index that Consul's API has returned."""

    _ALPN = ("http/1.1",)

    def __init__(self, path: str) -> None:
        self._path, self._index = path, 1

    def _request(self, earlier: int) -> bytes:
        path = self._path.format(index=self._index)
        return f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode()

    def _outcome(self, received: bytes) -> Outcome:
        if (end := received.find(b"\r\n\r\n")) < 0:
            return None
        head = received[:end].lower()
        length = _LENGTH.search(head)
        if length and len(received) < end + 4 + int(length[1]):
            return None
        if index := _INDEX.search(head):
            self._index = max(self._index, int(index[1]))
        return head.startswith(b"http/1.1 200"), bool(length) and b"connection: close" not in head


class Znodes(_SocketFlood):
    """Reads of ZooKeeper's root. Each connection opens a session."""

    _CONNECT = struct.pack("!iiqiqi16s?", 45, 0, 0, 30_000, 0, 16, bytes(16), False)
    _READ = struct.pack("!iiii1s?", 14, 1, GET_DATA, 1, b"/", False)

    def _request(self, earlier: int) -> bytes:
        return self._READ if earlier else self._CONNECT + self._READ

    def _outcome(self, received: bytes) -> Outcome:
        while len(received) >= (end := 4 + int.from_bytes(received[:4])):
            xid, _, error = struct.unpack_from("!iqi", received, 4)
            if xid == 1:
                return not error, True
            received = received[end:]
        return None


class Messages(_SocketFlood):
    """A flood of Redis PUBLISH commands."""

    def _request(self, earlier: int) -> bytes:
        return b"*3\r\n$7\r\nPUBLISH\r\n$5\r\nflood\r\n$1\r\nx\r\n"

    def _outcome(self, received: bytes) -> Outcome:
        served = received.startswith(b":")
        return (served, served) if received.endswith(b"\r\n") else None


class DnsDatagrams(_SocketFlood):
    """Queries for the addresses of a service, over UDP."""

    _KIND = socket.SOCK_DGRAM
    _QUERY = dns.message.make_query(f"{CHANGING}.service.coordinator.", "A").to_wire()

    def _request(self, earlier: int) -> bytes:
        return self._QUERY

    def _outcome(self, received: bytes) -> Outcome:
        return not received[3] & 0xF, True


class DnsStreams(DnsDatagrams):
    """Queries for the addresses of a service, over TCP."""

    _KIND = socket.SOCK_STREAM

    def _request(self, earlier: int) -> bytes:
        return len(self._QUERY).to_bytes(2) + self._QUERY

    def _outcome(self, received: bytes) -> Outcome:
        whole = len(received) >= 2 + int.from_bytes(received[:2])
        return super()._outcome(received[2:]) if whole else None
