"""The blocking client's calls and streams to one endpoint, whichever transport carries them."""

from __future__ import annotations

import contextlib
import threading
from collections import deque
from collections.abc import Callable
from typing import Generic, cast

import grpc

from coordinator_client._model import calls
from coordinator_client._model.calls import Method, Reply, Request
from coordinator_client._process.clock import now_s
from coordinator_client._shared.http2.messages import PREFIX_BYTES
from coordinator_client._shared.tls import Secured
from coordinator_client._transport import pipelining
from coordinator_client._transport.choice import HTTP2, choose
from coordinator_client._transport.failures import CANCELED, CallFailed, Failure
from coordinator_client._transport.grpcio_sync import GrpcioTransport
from coordinator_client._transport.http2_sync import Http2Transport
from coordinator_client._transport.interface import STREAM_SIZE_BYTES, ByteStream, Receiver
from coordinator_client._transport.pipeline_sync import Pipeline, Retired
from coordinator_client._transport.sockets import CONNECT_TIMEOUT_S

STREAM_MESSAGES_MAX = 4
"""How many messages of a stream wait for a slow reader; after that, the sender has to wait."""
STREAM_OUTGOING_MAX = 1024
"""How many messages may wait to be sent on a stream; with one more, it ends. The client sends few messages before it
waits for an answer, so a node that accepts none for so long has a problem, and another one is tried.
"""


class Link:
    """The connection to one endpoint."""

    def __init__(
        self,
        endpoint: str,
        note_leader: Callable[[str], None] = lambda _: None,
        note_silence: Callable[[str], None] = lambda _: None,
        secured: Secured | None = None,
        find_token: Callable[[], str] = lambda: "",
        transport: str | None = None,
    ) -> None:
        """`note_leader`: called with the leader's address when the node reports it.

        `note_silence`: called repeatedly with the endpoint while it does not answer. `secured`: None for no encryption.
        `find_token`: returns the token of the user; empty: none. `transport`: see `choose`.
        """
        self.endpoint = endpoint
        self._note_leader = note_leader
        self._note_silence = lambda: note_silence(endpoint)
        self._find_token = find_token
        self._transport: Http2Transport | GrpcioTransport
        if choose(transport) == HTTP2:
            self._transport = Http2Transport(endpoint, secured)
        else:
            self._transport = GrpcioTransport(endpoint, secured)
        self._lock = threading.Lock()
        self._under_way = 0
        self._pipeline: Pipeline | None = None
        self._pipeline_token = ""
        self._pipeline_room = 0
        """How many more bytes the pipeline may send."""
        self._unary_until_s = 0.0

    def call(
        self, method: Method[Request, Reply], request: Request, timeout_s: float, safe: bool = False
    ) -> Reply:
        """Makes one call, in one message with others that are made at the same time; raises CallFailed.

        `safe`: the call can be repeated on another node, so it fails when `give_up` is called.
        """
        if not method.kind or (size := request.ByteSize()) > pipelining.CALL_SIZE_BYTES_MAX:
            return self._call_unary(method, request, timeout_s)
        with self._lock:
            # Where streams need threads, a single call is faster without a pipeline.
            alone = not self._under_way and self._transport.streams_need_threads
            pipeline = None if alone else self._usable_pipeline()
            self._pipeline_room -= size + pipelining.CALL_OVERHEAD_BYTES
            self._under_way += 1
        try:
            if pipeline is not None:
                try:
                    return cast(Reply, pipeline.call(method.kind, request, timeout_s, safe=safe))
                except Retired:
                    pass  # Another thread has just replaced the pipeline.
                except CallFailed as failed:
                    if not pipelining.unsupported(pipeline.failure, failed.failure):
                        raise
            return self._call_unary(method, request, timeout_s)
        finally:
            with self._lock:
                self._under_way -= 1

    def _usable_pipeline(self) -> Pipeline | None:
        """Returns the pipeline, or a new one; None if the node does not support them. The caller holds the lock."""
        pipeline = self._pipeline
        if pipeline is not None and pipeline.failure is None:
            if self._pipeline_token == self._find_token() and self._pipeline_room > 0:
                return pipeline
            pipeline.retire()
        if pipeline is not None and pipelining.unsupported(pipeline.failure, pipeline.failure):
            self._pipeline = None
            self._unary_until_s = now_s() + pipelining.UNKNOWN_PAUSE_S
        if now_s() < self._unary_until_s:
            return None
        token = self._pipeline_token = self._find_token()
        self._pipeline_room = STREAM_SIZE_BYTES
        self._pipeline = Pipeline(
            lambda pipeline: self._transport.open(
                pipelining.PATH, calls.token_metadata(token), pipeline
            ),
            now_s,
            self._note_leader,
            self._note_silence,
        )
        return self._pipeline

    def find_leader(self, timeout_s: float) -> str:
        """Returns the leader's address; empty if the node does not know it. Raises CallFailed."""
        with self._lock:
            pipeline = self._usable_pipeline()
        if pipeline is None:
            return ""
        with contextlib.suppress(Retired):
            pipeline.call(calls.TXN.kind, calls.LOCAL_PROBE, timeout_s)
        return pipeline.leader

    def give_up(self) -> None:
        """Lets all waiting calls fail that can be repeated on another node."""
        with self._lock:
            pipeline = self._pipeline
        if pipeline is not None:
            pipeline.give_up()

    def allow(self, connect_s: float) -> None:
        """Lets the next connection take at least `connect_s` seconds. Has no effect with grpcio."""
        if isinstance(self._transport, Http2Transport):
            self._transport.allow(connect_s)

    def rest(self, *, disconnect: bool) -> None:
        """Ends the pipeline after its last call; with `disconnect`, also the connection after its last stream."""
        with self._lock:
            self._retire_pipeline()
            if disconnect and isinstance(self._transport, Http2Transport):
                self._transport.reconnect(CONNECT_TIMEOUT_S)

    def reconnect(self, connect_s: float) -> None:
        """Makes new calls and streams use a new connection, which may take `connect_s` seconds."""
        with self._lock:
            self._retire_pipeline()
            self._transport.reconnect(connect_s)

    def _retire_pipeline(self) -> None:
        """The caller holds the lock."""
        if self._pipeline is not None and self._pipeline.failure is None:
            self._pipeline.retire()
            self._pipeline = None

    def _call_unary(
        self, method: Method[Request, Reply], request: Request, timeout_s: float
    ) -> Reply:
        metadata = None if method.anonymous else calls.token_metadata(self._find_token())
        try:
            answer = self._transport.call(method.path, method.encode(request), timeout_s, metadata)
            return method.decode(answer)
        except CallFailed:
            raise
        except Exception as error:
            failure = Failure(
                grpc.StatusCode.INTERNAL, f"a message can't be encoded or decoded: {error!r}"
            )
            raise CallFailed(failure) from error

    def open_stream(self, method: Method[Request, Reply]) -> Stream[Request, Reply]:
        """Opens a bidirectional stream. If that fails, `Stream.next` raises the error."""
        metadata = calls.token_metadata(self._find_token())
        return Stream(
            self.endpoint,
            method,
            lambda stream: self._transport.open(method.path, metadata, stream),
        )

    def close(self) -> None:
        """Ends all calls and streams."""
        with self._lock:
            pipeline = self._pipeline
        if pipeline is not None:
            pipeline.end(CANCELED)
        self._transport.close()


class Stream(Generic[Request, Reply]):
    """A bidirectional stream. When the reader is slow, the sender has to wait, so that memory does not grow."""

    def __init__(
        self,
        endpoint: str,
        method: Method[Request, Reply],
        open_stream: Callable[[Receiver], ByteStream],
    ) -> None:
        self.endpoint = endpoint
        self.opened_s = now_s()
        self._sent_bytes = 0
        self._method = method
        self._changed = threading.Condition()
        """Held while the following attributes are used; notified when there is something for `next`."""
        self._messages: deque[Reply] = deque()
        self._outgoing: deque[Request] = deque()
        """Messages that wait until the stream is writable."""
        self._paused = False
        self._ended: Failure | None = None
        """Why nothing more is sent or received."""
        with self._changed:  # The stream may be ready at once.
            try:
                self._stream = open_stream(self)
            except CallFailed as failed:
                self._ended = failed.failure

    # --- for the transport ----------------------------------------------------------------------

    def ready(self) -> None:
        """Called when messages can be sent again."""
        with self._changed:
            while self._outgoing and self._ended is None and self._stream.writable:
                self._send(self._outgoing.popleft())

    def receive(self, message: bytes) -> None:
        """Called with each message."""
        try:
            reply = self._method.decode(message)
        except Exception as error:
            self._break(Failure(grpc.StatusCode.INTERNAL, f"a message can't be decoded: {error!r}"))
            return
        with self._changed:
            if self._ended is None:
                self._messages.append(reply)
                self._changed.notify_all()
                if len(self._messages) >= STREAM_MESSAGES_MAX and not self._paused:
                    self._paused = True
                    self._stream.pause()

    def end(self, failure: Failure | None) -> None:
        """Called when the stream has ended; messages that have arrived can still be taken."""
        with self._changed:
            self._ended = self._ended or failure or pipelining.ENDED
            self._changed.notify_all()

    # --- for its user ---------------------------------------------------------------------------

    @property
    def long(self) -> bool:
        """Whether so much was sent that its user should continue on another stream."""
        return self._sent_bytes >= STREAM_SIZE_BYTES

    def _break(self, failure: Failure) -> None:
        """Ends the stream; `next` raises `failure` after the messages that have arrived."""
        self.end(failure)
        self._stream.cancel()

    def _send(self, message: Request) -> None:
        try:
            encoded = self._method.encode(message)
            self._sent_bytes += PREFIX_BYTES + len(encoded)
            self._stream.send(encoded)
        except Exception as error:
            self._break(Failure(grpc.StatusCode.INTERNAL, f"a message can't be sent: {error!r}"))

    def send(self, message: Request) -> None:
        """Sends a message as soon as there is a connection. If the stream has ended, `next` raises the reason."""
        with self._changed:
            if self._ended is not None:
                return
            if self._stream.writable and not self._outgoing:
                self._send(message)
            elif len(self._outgoing) < STREAM_OUTGOING_MAX:
                self._outgoing.append(message)
            else:
                self._break(Failure(grpc.StatusCode.UNAVAILABLE, "the node takes no messages"))

    def next(self, timeout_s: float | None = None) -> Reply:
        """Returns the next message; raises TimeoutError, or CallFailed when the stream has ended."""
        with self._changed:
            if not self._changed.wait_for(
                lambda: self._messages or self._ended is not None, timeout_s
            ):
                raise TimeoutError
            if not self._messages:
                assert self._ended is not None
                raise CallFailed(self._ended)
            if self._paused and len(self._messages) <= STREAM_MESSAGES_MAX:
                self._paused = False
                self._stream.resume()
            return self._messages.popleft()

    def finish(self) -> None:
        """Lets the node know that no more messages come, and drops unsent ones. It then answers and ends the stream."""
        with self._changed:
            self._outgoing.clear()
            if self._ended is None:
                self._stream.finish()

    def cancel(self) -> None:
        """Ends the stream; a waiting `next` raises CallFailed."""
        with self._changed:
            self._messages.clear()
            opened, self._ended = self._ended is None, self._ended or CANCELED
            self._changed.notify_all()
        if opened:
            self._stream.cancel()
