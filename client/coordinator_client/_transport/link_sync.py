"""The blocking client's calls and streams to one endpoint, whichever transport carries them."""

from __future__ import annotations

import contextlib
import functools
import math
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from coordinator_client._model import calls
from coordinator_client._model.calls import Method, Reply, Request
from coordinator_client._process import signals
from coordinator_client._process.clock import now_s
from coordinator_client._shared import lazy
from coordinator_client._shared.tls import Secured
from coordinator_client._transport import pipelining
from coordinator_client._transport.failures import CallFailed, Code
from coordinator_client._transport.http2_sync import Http2Transport
from coordinator_client._transport.interface import ByteStream, Receiver
from coordinator_client._transport.link import STREAM_MESSAGES_MAX, BaseLink, BaseStream, not_coded
from coordinator_client._transport.mailbox_sync import Flag
from coordinator_client._transport.pipeline_sync import Pipeline, Retired

if TYPE_CHECKING:
    from coordinator_client._transport.grpcio_sync import GrpcioTransport


OWN_CALLS, OWN_S = 64, 4.0
"""While the main thread makes so many calls within this time, it has a connection of its own."""
REFUSED_S = 60.0
"""How long it does without, if that connection could not be opened."""


class _PlainLink(BaseLink["Http2Transport | GrpcioTransport", Pipeline]):
    """A connection to one endpoint, on which the calling threads work themselves."""

    _make_lock = threading.Lock
    _make_pipeline = Pipeline
    _under_way = 0

    def _make_transport(self, secured: Secured | None) -> Http2Transport | GrpcioTransport:
        if self._http2:
            return Http2Transport(self.endpoint, secured)
        with lazy.importing():
            from coordinator_client._transport.grpcio_sync import GrpcioTransport
        return GrpcioTransport(self.endpoint, secured)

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

    def find_leader(self, timeout_s: float) -> str:
        """Returns the leader's address; empty if the node does not know it. Raises CallFailed."""
        with self._lock:
            pipeline = self._usable_pipeline()
        if pipeline is None:
            return ""
        with contextlib.suppress(Retired):
            pipeline.call(calls.TXN.kind, calls.LOCAL_PROBE, timeout_s)
        return pipeline.leader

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
            signals.pass_on()
            raise not_coded(error) from error

    @signals.shielded
    def open_stream(self, method: Method[Request, Reply]) -> Stream[Request, Reply]:
        """Opens a bidirectional stream. If that fails, `Stream.next` raises the error."""
        return Stream(self.endpoint, method, self._opener(method))

    def close(self) -> None:
        """Ends all calls and streams."""
        self._end_pipeline()
        self._transport.close()


class Link(_PlainLink):
    """The connection to one endpoint.

    A signal handler could stop or abort the main thread in the middle of a message, so its calls are `shielded`. That
    takes time. While it makes many calls, it makes them itself, on a second connection that nothing else depends on.
    It never does so with grpcio, whose connections share a lock that a handler's exception can leave locked.
    """

    def __init__(self, *arguments: Any, **named: Any) -> None:
        """See `BaseLink`."""
        super().__init__(*arguments, **named)
        self._make_own = functools.partial(_PlainLink, *arguments, **named)
        self._own: _PlainLink | None = None
        """The main thread's connection."""
        self._in_call: _PlainLink | None = None
        """The same while the main thread makes a call on it, even if it was dropped meanwhile."""
        self._call_count, self._counted_since_s = 0, now_s()
        self._opening = threading.Lock()
        self._refused_until_s = 0.0 if self._http2 else math.inf
        self._closed = False

    def call(
        self, method: Method[Request, Reply], request: Request, timeout_s: float, safe: bool = False
    ) -> Reply:
        """See `_PlainLink.call`."""
        if not signals.interruptible():
            return _PlainLink.call(self, method, request, timeout_s, safe)
        self._call_count += 1
        began_s = now_s()
        if self._call_count >= OWN_CALLS or began_s - self._counted_since_s > OWN_S:
            self._choose_connection(began_s)
        own = self._own
        if own is not None and self._in_call is None:
            try:
                self._in_call = own
                if self._own is own:  # Otherwise another thread closes it.
                    return own.call(method, request, timeout_s, safe)
            except CallFailed as failed:
                if failed.failure.code is Code.UNAVAILABLE:
                    self._own = None
                raise
            except BaseException:  # It is not known what was sent and received.
                self._own = None
                raise
            finally:
                self._in_call = None
                if self._own is not own:
                    signals.detach(own.close)
        return signals.shielded(_PlainLink.call)(self, method, request, timeout_s, safe)

    def _choose_connection(self, at_s: float) -> None:
        many = self._call_count >= OWN_CALLS
        self._call_count, self._counted_since_s = 0, at_s
        if many and self._own is None and at_s >= self._refused_until_s:
            signals.detach(self._open_own)
        elif not many and self._own is not None:
            self._drop_own()

    def _open_own(self) -> None:
        """Opens the main thread's connection. It is only used once it works: a node may accept no further one."""
        if not self._opening.acquire(blocking=False):
            return
        own = self._make_own()
        try:
            own.call(calls.TXN, calls.LOCAL_PROBE, OWN_S)
            with self._lock:
                if not self._closed and self._own is None:
                    self._own = own
                    return
        except CallFailed:
            self._refused_until_s = now_s() + REFUSED_S
        finally:
            self._opening.release()
        own.close()

    @signals.shielded
    def _drop_own(self) -> None:
        """Closes the main thread's connection, or lets that do it after its call."""
        with self._lock:
            own, self._own = self._own, None
        if own is not None and own is not self._in_call:
            own.close()

    def give_up(self) -> None:
        """See `BaseLink`."""
        super().give_up()
        if (own := self._in_call) is not None:
            signals.detach(own.give_up)

    def rest(self, *, disconnect: bool) -> None:
        """See `BaseLink`."""
        self._drop_own()
        super().rest(disconnect=disconnect)

    @signals.shielded
    def reconnect(self, connect_s: float) -> None:
        """See `BaseLink`."""
        self._drop_own()
        super().reconnect(connect_s)

    @signals.shielded
    def close(self) -> None:
        """Ends all calls and streams."""
        self._closed = True
        self._drop_own()
        if (own := self._in_call) is not None:
            # A handler may keep the main thread from releasing its locks.
            signals.detach(own.close)
        super().close()


class Stream(BaseStream[Request, Reply]):
    """A bidirectional stream."""

    def __init__(
        self,
        endpoint: str,
        method: Method[Request, Reply],
        open_stream: Callable[[Receiver], ByteStream],
    ) -> None:
        self._changed = Flag()
        super().__init__(endpoint, method, open_stream, threading.RLock(), self._changed.set)

    send = signals.shielded(BaseStream.send)
    finish = signals.shielded(BaseStream.finish)
    cancel = signals.shielded(BaseStream.cancel)

    def next(self, timeout_s: float | None = None) -> Reply:
        """Returns the next message; raises TimeoutError, or CallFailed when the stream has ended.

        It takes no lock, for which the whole connection would wait during a signal handler.
        """
        while True:
            self._changed.clear()
            if self._paused and len(self._messages) <= STREAM_MESSAGES_MAX:
                self._resume()
            ended = self._ended
            if self._messages:
                with signals.suppress(IndexError):  # It was cancelled meanwhile.
                    return self._messages.popleft()
            if ended is not None:
                raise CallFailed(ended)
            if not self._changed.wait(None if timeout_s is None else max(0.0, timeout_s)):
                raise TimeoutError

    @signals.shielded
    def _resume(self) -> None:
        with self._lock:
            self._paused = False
            self._stream.resume()
