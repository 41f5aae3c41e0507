"""The asyncio client's calls and streams to one endpoint, whichever transport carries them."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from google.protobuf.message import Message

from coordinator_client._model import calls
from coordinator_client._model.calls import Method
from coordinator_client._transport import pipelining
from coordinator_client._transport.failures import CallFailed, Failure
from coordinator_client._transport.http2_async import Http2Transport
from coordinator_client._transport.interface import ByteStream, Receiver
from coordinator_client._transport.link import BaseLink, BaseStream, not_coded
from coordinator_client._transport.mailbox_async import Mutex, Waiters
from coordinator_client._transport.pipeline_async import Pipeline
from coordinator_common import lazy

if TYPE_CHECKING:
    from coordinator_client._transport.grpcio_async import GrpcioTransport
    from coordinator_common.certificates.tls import Secured


class Link(BaseLink["Http2Transport | GrpcioTransport", Pipeline]):
    """The connection to one endpoint."""

    _make_lock = Mutex
    _make_pipeline = Pipeline

    def _make_transport(self, secured: Secured | None) -> Http2Transport | GrpcioTransport:
        if self._http2:
            return Http2Transport(self.endpoint, secured)
        with lazy.importing():
            from coordinator_client._transport.grpcio_async import GrpcioTransport
        return GrpcioTransport(self.endpoint, secured)

    async def call[Request: Message, Reply: Message](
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
        if method.kind and (size := request.ByteSize()) <= pipelining.CALL_SIZE_BYTES_MAX:
            pipeline = self._usable_pipeline()
            self._pipeline_room -= size + pipelining.CALL_OVERHEAD_BYTES
            try:
                reply = await pipeline.call(
                    method.kind, request, timeout_s, safe=safe, extra_s=extra_s
                )
            except CallFailed as failed:
                raise self._judged(failed) from failed.__cause__
            return cast(Reply, reply)
        return await self._call_unary(method, request, timeout_s, extra_s)

    async def find_leader(self, timeout_s: float) -> str:
        """Returns the leader's address; empty if the node does not know it. Raises CallFailed."""
        pipeline = self._usable_pipeline()
        await pipeline.call(calls.TXN.kind, calls.LOCAL_PROBE, timeout_s)
        return pipeline.leader

    async def _call_unary[Request: Message, Reply: Message](
        self, method: Method[Request, Reply], request: Request, timeout_s: float, extra_s: float
    ) -> Reply:
        metadata = None if method.anonymous else calls.token_metadata(self._find_token())
        try:
            answer = await self._transport.call(
                method.path, method.encode(request), timeout_s, metadata, extra_s
            )
            return method.decode(answer)
        except CallFailed as failed:
            raise self._judged(failed) from failed.__cause__
        except Exception as error:
            raise not_coded(error) from error

    def open_stream[Request: Message, Reply: Message](
        self, method: Method[Request, Reply]
    ) -> Stream[Request, Reply]:
        """Opens a bidirectional stream. If that fails, `Stream.next` raises the error."""
        return Stream(self.endpoint, method, self._opener(method), self._judge)

    async def close(self) -> None:
        """Ends all calls and streams."""
        self._end_pipeline()
        await self._transport.close()


class Stream[Request: Message, Reply: Message](BaseStream[Request, Reply]):
    """A bidirectional stream."""

    def __init__(
        self,
        endpoint: str,
        method: Method[Request, Reply],
        open_stream: Callable[[Receiver], ByteStream],
        judge: Callable[[Failure], Failure],
    ) -> None:
        self._news = Waiters()
        super().__init__(endpoint, method, open_stream, Mutex(), self._news.wake, judge)

    async def next(self, timeout_s: float | None = None) -> Reply:
        """Returns the next message; raises TimeoutError, or CallFailed when the stream has ended."""
        while not self._has_result():
            if not await self._news.wait(timeout_s) and not self._has_result():
                raise TimeoutError
        return self._take()
