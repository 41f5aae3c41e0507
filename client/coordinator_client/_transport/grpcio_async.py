"""The asyncio client's transport through grpcio."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio

from coordinator_client._process import grpc_start, traces
from coordinator_client._transport.failures import CANCELED, CallFailed, Failure
from coordinator_client._transport.flow import UNKNOWN
from coordinator_client._transport.grpcio_failures import SEND_FAILED_PREFIX, failure_of
from coordinator_client._transport.interface import Metadata, Receiver
from coordinator_common.grpc_channel import open_channel
from coordinator_common.grpc_options import (
    CHANNEL_OPTIONS,
    LEFT_CHANNELS_MAX,
    for_reconnect,
)

if TYPE_CHECKING:
    from coordinator_common.certificates.tls import Secured

LAST_EVENTS_S = 0.005
"""How long `close` keeps the event loop running after a channel was closed. gRPC still delivers events then; if the
loop is closed before that, the program's next loop logs a traceback.
"""
STATUS_WAIT_S, STATUS_POLL_S = 0.5, 0.005
"""How long a stream waits for the node's status after a write has failed, and how often it checks."""


class GrpcioTransport:
    """A channel of grpc.aio.

    The channel is given messages that are already encoded, because grpc.aio would send an empty message if encoding
    failed.
    """

    def __init__(self, endpoint: str, secured: Secured | None) -> None:
        """`secured` is None for a connection without TLS."""
        grpc_start.prepare_aio()
        self._endpoint, self._secured = endpoint, secured
        self._options = CHANNEL_OPTIONS if secured is None else secured.options
        self._channel = self._open_channel(self._options)
        self._left: deque[grpc.aio.Channel] = deque()
        """The channels that `reconnect` has replaced. They stay open for the calls that still use them."""
        self._unary: dict[str, Any] = {}
        self._streams: dict[str, Any] = {}
        self._closing: set[asyncio.Future[None]] = set()
        self._closed = False

    def _open_channel(self, options: tuple[tuple[str, int | str], ...]) -> grpc.aio.Channel:
        credentials = self._secured.credentials if self._secured else None
        return open_channel(self._endpoint, credentials, options, aio=True)

    def allow(self, connect_s: float) -> None:
        """Does nothing, because the connect timeout of an existing grpcio channel can't be raised."""

    def reconnect(self, connect_s: float) -> None:
        """Makes new calls use a new connection, with a timeout of `connect_s` seconds for connecting."""
        if self._closed:
            return
        self._left.append(self._channel)
        self._channel = self._open_channel(for_reconnect(self._options, connect_s))
        self._unary, self._streams = {}, {}
        if len(self._left) > LEFT_CHANNELS_MAX:
            closing = asyncio.ensure_future(self._left.popleft().close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    def open(self, path: str, metadata: Metadata, receiver: Receiver) -> GrpcioStream:
        """Opens a stream of messages; raises CallFailed."""
        invoke = self._streams.get(path)
        if invoke is None:
            invoke = self._streams[path] = self._channel.stream_stream(path)
        try:
            connected = self._channel.get_state() is grpc.ChannelConnectivity.READY
            # A stream outlives the request during which it is opened, so it belongs to no trace.
            with traces.outside(), traces.unrecorded():
                return GrpcioStream(invoke(metadata=metadata), receiver, connected=connected)
        except grpc.aio.UsageError as error:
            raise CallFailed(CANCELED) from error

    async def call(
        self, path: str, request: bytes, timeout_s: float, metadata: Metadata, extra_s: float = 0.0
    ) -> bytes:
        """Makes a unary call; raises CallFailed. `extra_s` is not used, because grpcio shows no progress."""
        invoke = self._unary.get(path)
        if invoke is None:
            invoke = self._unary[path] = self._channel.unary_unary(path)
        try:
            reply: bytes = await invoke(request, timeout=timeout_s, metadata=metadata)
            return reply
        except grpc.aio.AioRpcError as error:
            raise CallFailed(failure_of(error)) from error
        except grpc.aio.UsageError as error:
            raise CallFailed(CANCELED) from error
        except asyncio.CancelledError as error:
            # Either this task was cancelled, or the channel was closed during the call.
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            raise CallFailed(CANCELED) from error

    async def close(self) -> None:
        """Ends all calls and streams."""
        self._closed = True
        await asyncio.gather(
            *(each.close() for each in (self._channel, *self._left)), *self._closing
        )
        await asyncio.sleep(LAST_EVENTS_S)


class GrpcioStream:
    """A stream of messages; see `ByteStream`."""

    flow = UNKNOWN
    going_away = False  # grpcio does not show a GOAWAY.

    def __init__(self, call: Any, receiver: Receiver, *, connected: bool) -> None:
        self._call = call
        self._receiver = receiver
        self.writable = connected
        self._outgoing: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._running = asyncio.Event()
        """This event is set unless the stream is paused."""
        self._running.set()
        self._loop = asyncio.get_running_loop()
        self._writer = self._loop.create_task(self._write())
        self._reader = self._loop.create_task(self._read())
        call.add_done_callback(self._note_status)

    def _note_status(self, _call: object) -> None:
        """Stops writing as soon as the call has ended.

        If a further write failed, grpc.aio would replace the node's status with the error of that write.
        """
        self.writable = False
        self._writer.cancel()

    async def _next_message(self) -> Any:
        """Returns a message or EOF.

        If a write fails before the node's status arrives, this method waits for that status.
        """
        waited_s = 0.0
        while True:
            try:
                return await self._call.read()
            except grpc.aio.AioRpcError as error:
                write_failed = (error.details() or "").startswith(SEND_FAILED_PREFIX)
                if not write_failed or waited_s >= STATUS_WAIT_S:
                    raise
            # Poll for the status: grpc.aio notifies only of a call's first status, which was the error of the write.
            await asyncio.sleep(STATUS_POLL_S)
            waited_s += STATUS_POLL_S

    async def _read(self) -> None:
        end: Failure | None = None
        try:
            while (message := await self._next_message()) is not grpc.aio.EOF:
                self._receiver.receive(message)
                await self._running.wait()
        except grpc.aio.AioRpcError as error:
            end = failure_of(error)
        except asyncio.CancelledError:
            if not self._call.cancelled():
                raise
            end = CANCELED
        self._receiver.end(end)

    async def _write(self) -> None:
        # Writing has a task of its own, because a write waits for the connection without limit, and is not woken when
        # the call is cancelled.
        try:
            await self._call.wait_for_connection()
            while True:
                if self._outgoing.empty():
                    self.writable = True
                    self._receiver.ready()
                if (message := await self._outgoing.get()) is None:
                    break
                await self._call.write(message)
            await self._call.done_writing()
        except grpc.aio.AioRpcError, grpc.aio.UsageError, asyncio.InvalidStateError:
            self.writable = False  # The stream has ended, and `_read` gets the reason.

    def send(self, message: bytes) -> None:
        """See `ByteStream`."""
        self.writable = False
        self._outgoing.put_nowait(message)

    def request_ready(self) -> None:
        """See `ByteStream`."""
        self._loop.call_soon(self._receiver.ready)

    def finish(self) -> None:
        """See `ByteStream`."""
        self._outgoing.put_nowait(None)

    def cancel(self) -> None:
        """See `ByteStream`."""
        self._call.cancel()
        current = asyncio.current_task()
        for task in (self._writer, self._reader):
            if task is not current:
                task.cancel()

    def pause(self) -> None:
        """See `ByteStream`."""
        self._running.clear()

    def resume(self) -> None:
        """See `ByteStream`."""
        self._running.set()
