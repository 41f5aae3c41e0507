"""The blocking client's calls and streams to one endpoint, whichever transport carries them."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from google.protobuf.message import Message

from coordinator_client._model import calls
from coordinator_client._model.calls import Method
from coordinator_client._process import handover
from coordinator_client._process.handover import shielded
from coordinator_client._transport import pipelining
from coordinator_client._transport.failures import CallFailed, Failure
from coordinator_client._transport.http2_sync import Http2Transport
from coordinator_client._transport.interface import ByteStream, Receiver
from coordinator_client._transport.link import STREAM_MESSAGES_MAX, BaseLink, BaseStream, not_coded
from coordinator_client._transport.mailbox_sync import Expired, Flag
from coordinator_client._transport.pipeline_sync import Pipeline, Retired
from coordinator_common import lazy

if TYPE_CHECKING:
    from coordinator_client._transport.grpcio_sync import GrpcioTransport
    from coordinator_common.certificates.tls import Secured


class Link(BaseLink["Http2Transport | GrpcioTransport", Pipeline]):
    """The connection to one endpoint.

    The main thread hands its work on the connection to another thread (`shielded`). Otherwise a signal handler could
    suspend the main thread while it holds a lock of the connection.
    """

    # The lambda looks `threading.Lock` up at each use, because gevent and eventlet may replace it after this import.
    _make_lock = staticmethod(lambda: threading.Lock())
    _make_pipeline = Pipeline
    _under_way = 0

    def _make_transport(self, secured: Secured | None) -> Http2Transport | GrpcioTransport:
        if self._http2:
            return Http2Transport(self.endpoint, secured)
        with lazy.importing():
            from coordinator_client._transport.grpcio_sync import GrpcioTransport
        return GrpcioTransport(self.endpoint, secured)

    @shielded
    def call[Request: Message, Reply: Message](
        self,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float,
        safe: bool = False,
        extra_s: float = 0.0,
    ) -> Reply:
        """Makes one unary call; raises CallFailed. Calls that are made at the same time may share a message.

        `safe` means that the call can be repeated on another node. `give_up` fails such a call, so that the caller need
        not wait for a node that hangs. The call may take up to `extra_s` longer than `timeout_s`, for the time in which
        large messages are under way; see `flow`.
        """
        if not method.kind or (size := request.ByteSize()) > pipelining.CALL_SIZE_BYTES_MAX:
            return self._call_unary(method, request, timeout_s, extra_s)
        with self._lock:
            # A pipeline is a stream that carries many calls. If the transport needs threads for each stream, a lone
            # call is faster without the pipeline.
            alone = not self._under_way and self._transport.streams_need_threads
            pipeline = None if alone else self._usable_pipeline()
            self._pipeline_room -= size + pipelining.CALL_OVERHEAD_BYTES
            self._under_way += 1
        try:
            if pipeline is not None:
                try:
                    return cast(
                        Reply,
                        pipeline.call(method.kind, request, timeout_s, safe=safe, extra_s=extra_s),
                    )
                except Retired:
                    pass  # Another thread has just replaced the pipeline.
                except CallFailed as failed:
                    raise self._judged(failed) from failed.__cause__
            return self._call_unary(method, request, timeout_s, extra_s)
        finally:
            with self._lock:
                self._under_way -= 1

    def find_leader(self, timeout_s: float) -> str:
        """Returns the leader's address; empty if the node does not know it. Raises CallFailed."""
        with self._lock:
            pipeline = self._usable_pipeline()
        with contextlib.suppress(Retired):
            pipeline.call(calls.TXN.kind, calls.LOCAL_PROBE, timeout_s)
        return pipeline.leader

    def _call_unary[Request: Message, Reply: Message](
        self, method: Method[Request, Reply], request: Request, timeout_s: float, extra_s: float
    ) -> Reply:
        metadata = None if method.anonymous else calls.token_metadata(self._find_token())
        try:
            answer = self._transport.call(
                method.path, method.encode(request), timeout_s, metadata, extra_s
            )
            return method.decode(answer)
        except CallFailed as failed:
            raise self._judged(failed) from failed.__cause__
        except Exception as error:
            raise not_coded(error) from error

    @shielded
    def open_stream[Request: Message, Reply: Message](
        self, method: Method[Request, Reply]
    ) -> Stream[Request, Reply]:
        """Opens a bidirectional stream. If that fails, `Stream.next` raises the error."""
        return Stream(self.endpoint, method, self._opener(method), self._judge)

    reconnect = shielded(BaseLink.reconnect)

    @shielded
    def close(self) -> None:
        """Ends all calls and streams."""
        handover.dismiss_helpers()
        self._end_pipeline()
        self._transport.close()


class Stream[Request: Message, Reply: Message](BaseStream[Request, Reply]):
    """A bidirectional stream."""

    def __init__(
        self,
        endpoint: str,
        method: Method[Request, Reply],
        open_stream: Callable[[Receiver], ByteStream],
        judge: Callable[[Failure], Failure],
    ) -> None:
        self._changed = Flag()
        super().__init__(endpoint, method, open_stream, threading.RLock(), self._changed.set, judge)

    send = shielded(BaseStream.send)
    finish = shielded(BaseStream.finish)
    cancel = shielded(BaseStream.cancel)

    def next(self, timeout_s: float | None = None) -> Reply:
        """Returns the next message; raises Expired, or CallFailed when the stream has ended.

        This method takes no lock. If a signal handler interrupted the method while the stream's lock was held, the
        whole connection would have to wait.
        """
        while True:
            self._changed.clear()
            if self._paused and len(self._messages) <= STREAM_MESSAGES_MAX:
                self._resume()
            ended = self._ended
            if self._messages:
                with contextlib.suppress(IndexError):  # The stream was cancelled meanwhile.
                    return self._messages.popleft()
            if ended is not None:
                raise CallFailed(ended)
            if not self._changed.wait(None if timeout_s is None else max(0.0, timeout_s)):
                raise Expired

    @shielded
    def _resume(self) -> None:
        with self._lock:
            self._paused = False
            self._stream.resume()
