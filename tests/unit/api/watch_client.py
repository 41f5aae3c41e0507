"""A client of one watch stream."""

import asyncio
import contextlib
from typing import Any

import grpc
import pytest

from coordinator_client.pb import watch_pb2
from tests.unit.api.conftest import Api


class Client:
    """A watch stream, controlled by a test."""

    def __init__(self, api: Api) -> None:
        self.call: Any = api.stream("Watch/Watch", watch_pb2.WatchResponse)

    async def create(self, **fields: Any) -> None:
        create = watch_pb2.WatchCreate(**fields)
        await self.call.write(watch_pb2.WatchRequest(create=create))

    async def send(self, **fields: Any) -> None:
        await self.call.write(watch_pb2.WatchRequest(**fields))

    async def next(self) -> watch_pb2.WatchResponse:
        async with asyncio.timeout(5):
            message = await self.call.read()
        assert isinstance(message, watch_pb2.WatchResponse), await self.call.code()
        return message

    async def events(self, count: int) -> list[tuple[int, bytes]]:
        """Returns revision and key of the next `count` events."""
        found: list[tuple[int, bytes]] = []
        while len(found) < count:
            message = await self.next()
            assert message.WhichOneof("response") == "events", message
            for batch in message.events.batches:
                found += [(batch.revision, e.kv.key) for e in batch.events]
        return found

    async def closed(self) -> grpc.aio.AioRpcError:
        async with asyncio.timeout(5):
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                while await self.call.read() is not grpc.aio.EOF:
                    pass
                raise AssertionError("the stream ended without an error")
        return caught.value

    async def done(self) -> None:
        """Ends all watches and then the stream."""
        self.call.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.call.wait_for_connection()
