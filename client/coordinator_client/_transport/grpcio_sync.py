"""The blocking client's transport through grpcio."""

from __future__ import annotations

import contextlib
import queue
import threading
from collections.abc import Iterator
from typing import Any

import grpc

from coordinator_client._process import grpc_start
from coordinator_client._shared.grpc_options import CHANNEL_OPTIONS
from coordinator_client._shared.tls import Secured
from coordinator_client._transport.failures import CANCELED, CallFailed, Failure, failure_from
from coordinator_client._transport.interface import Metadata, Receiver


def _failure(error: Any) -> Failure:
    # What grpcio raises is both an RpcError and a Call, which its declared types do not show.
    trailing = [(str(key), value) for key, value in error.trailing_metadata() or ()]
    return failure_from(error.code() or grpc.StatusCode.UNKNOWN, error.details(), trailing)


class GrpcioTransport:
    """A blocking channel of grpcio."""

    streams_need_threads = True
    """Whether each stream has threads of its own, which take time."""

    def __init__(self, endpoint: str, secured: Secured | None) -> None:
        """`secured`: None for no encryption."""
        grpc_start.prepare()
        if secured is None:
            self._channel = grpc.insecure_channel(endpoint, options=CHANNEL_OPTIONS)
        else:
            self._channel = grpc.secure_channel(endpoint, secured.credentials, secured.options)
        self._unary: dict[str, Any] = {}

    def open(self, path: str, metadata: Metadata, receiver: Receiver) -> GrpcioStream:
        """Opens a stream of messages; raises CallFailed."""
        return GrpcioStream(self._channel.stream_stream(path), metadata, receiver)

    def call(self, path: str, request: bytes, timeout_s: float, metadata: Metadata) -> bytes:
        """Makes a unary call; raises CallFailed."""
        invoke = self._unary.get(path)
        if invoke is None:
            invoke = self._unary[path] = self._channel.unary_unary(path)
        try:
            reply: bytes = invoke(request, timeout=timeout_s, metadata=metadata)
        except grpc.RpcError as error:
            raise CallFailed(_failure(error)) from error
        except ValueError as error:
            # grpcio raises this when the channel was closed.
            raise CallFailed(CANCELED) from error
        return reply

    def close(self) -> None:
        """Ends all calls and streams."""
        self._channel.close()


class GrpcioStream:
    """A stream of messages; see `ByteStream`."""

    def __init__(self, invoke: Any, metadata: Metadata, receiver: Receiver) -> None:
        self._receiver = receiver
        self.writable = True
        self._outgoing: queue.SimpleQueue[bytes | str | None] = queue.SimpleQueue()
        """Messages, and requests to call `Receiver.ready`; None at the end."""
        self._running = threading.Event()
        """Not set during a pause."""
        self._running.set()
        try:
            self._call = invoke(self._messages(), metadata=metadata)
        except ValueError as error:
            # grpcio raises this when the channel was closed.
            raise CallFailed(CANCELED) from error
        threading.Thread(target=self._read, name="coordinator-stream", daemon=True).start()

    def _messages(self) -> Iterator[bytes]:
        """Yields the messages to send; runs on a thread of gRPC, which asks for the next one when it has sent one."""
        while (message := self._outgoing.get()) is not None:
            if isinstance(message, bytes):
                yield message
            if self._outgoing.empty():
                self.writable = True
                self._receiver.ready()

    def _read(self) -> None:
        end: Failure | None = None
        try:
            for message in self._call:
                self._receiver.receive(message)
                self._running.wait()
        except grpc.RpcError as error:
            end = _failure(error)
        self._outgoing.put(None)
        self._receiver.end(end)

    def send(self, message: bytes) -> None:
        """See `ByteStream`."""
        self.writable = False
        self._outgoing.put(message)

    def request_ready(self) -> None:
        """See `ByteStream`."""
        if self.writable:
            self._outgoing.put("ready")

    def take_over(self) -> bool:
        """See `BlockingByteStream`. Only threads of grpcio receive."""
        return False

    def receive(self, timeout_s: float) -> None:
        """See `BlockingByteStream`."""

    def give_back(self) -> None:
        """See `BlockingByteStream`."""

    def finish(self) -> None:
        """See `ByteStream`."""
        self._outgoing.put(None)

    def cancel(self) -> None:
        """See `ByteStream`."""
        with contextlib.suppress(ValueError):
            self._call.cancel()
        self._running.set()
        self._outgoing.put(None)

    def pause(self) -> None:
        """See `ByteStream`."""
        self._running.clear()

    def resume(self) -> None:
        """See `ByteStream`."""
        self._running.set()
