"""Faults between a client and its node: lost replies, and operations that overtake others."""

from collections.abc import Awaitable, Callable

from google.protobuf.message import Message

from coordinator_client import aio
from coordinator_client._model import calls
from coordinator_client._model.calls import Method
from coordinator_client._transport.failures import CallFailed, Code, Failure
from coordinator_client.pb import kv_pb2


class Loss:
    """Loses the replies of the next `left` transactions that write."""

    def __init__(self, client: aio.Client) -> None:
        self.left = 0
        self.lost = 0
        self._attempt = client._connection.attempt
        client._connection.attempt = self.attempt  # type: ignore[method-assign]  # intercepts calls

    async def attempt[Request: Message, Reply: Message](
        self,
        endpoint: str,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float,
        **options,
    ) -> Reply:
        reply = await self._attempt(endpoint, method, request, timeout_s, **options)
        writes = isinstance(request, kv_pb2.TxnRequest) and any(
            op.WhichOneof("request") != "range" for op in request.success
        )
        if method.path == calls.TXN.path and writes and self.left:
            self.left -= 1
            self.lost += 1
            raise CallFailed(Failure(Code.UNAVAILABLE, "the reply was lost"))
        return reply


class Overtaken:
    """Runs `first` once, just before a transaction that `chosen` selects is sent. Counts all transactions."""

    def __init__(
        self,
        client: aio.Client,
        chosen: Callable[[kv_pb2.TxnRequest], bool],
        first: Callable[[], Awaitable[object]],
    ) -> None:
        self.count = 0
        self.happened = False
        self._chosen = chosen
        self._first = first
        self._attempt = client._connection.attempt
        client._connection.attempt = self.attempt  # type: ignore[method-assign]  # intercepts calls

    async def attempt[Request: Message, Reply: Message](
        self,
        endpoint: str,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float,
        **options,
    ) -> Reply:
        if isinstance(request, kv_pb2.TxnRequest):
            self.count += 1
            if not self.happened and self._chosen(request):
                self.happened = True
                await self._first()
        return await self._attempt(endpoint, method, request, timeout_s, **options)
