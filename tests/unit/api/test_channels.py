"""The Channel service, through a real gRPC server."""

import asyncio
from typing import Any

import grpc
import pytest

from coordinator_client.pb import channel_pb2 as pb
from tests.support.waiting import idle
from tests.unit.api.conftest import Api, error_of


async def publish(api: Api, channel: bytes, message: bytes) -> int:
    request = pb.PublishRequest(channel=channel, message=message)
    reply = await api.call("Channel/Publish", request, pb.PublishResponse)
    assert reply.header.cluster_id == api.node.state.cluster_id
    return reply.receivers


class Client:
    """A stream of subscriptions."""

    def __init__(self, api: Api) -> None:
        self.call: Any = api.stream("Channel/Subscribe", pb.SubscribeResponse)

    async def change(self, **fields: list[bytes]) -> None:
        """Changes the subscriptions, and waits for the confirmation."""
        await self.call.write(pb.SubscribeRequest(**fields))
        confirmed = await self.next()
        assert confirmed.HasField("header") and not confirmed.messages

    async def next(self) -> pb.SubscribeResponse:
        async with asyncio.timeout(5):
            message = await self.call.read()
        assert isinstance(message, pb.SubscribeResponse), await self.call.code()
        return message

    async def messages(self, count: int) -> list[tuple[bytes, bytes | None, bytes]]:
        found: list[tuple[bytes, bytes | None, bytes]] = []
        while len(found) < count:
            for each in (await self.next()).messages:
                pattern = each.pattern if each.HasField("pattern") else None
                found += [(each.channel, pattern, message) for message in each.messages]
        return found


async def test_one_stream_with_several_subscriptions(api: Api) -> None:
    client = Client(api)
    await client.change(channels=[b"a", b"b"], patterns=[b"b*", b""])
    assert await publish(api, b"a", b"1") == 1
    assert await publish(api, b"b", b"2") == 2
    assert await publish(api, b"", b"3") == 1
    assert await client.messages(4) == [
        (b"a", None, b"1"),
        (b"b", None, b"2"),
        (b"b", b"b*", b"2"),
        (b"", b"", b"3"),
    ]
    await client.change(end_channels=[b"a", b"x"], end_patterns=[b"b*"])
    assert await publish(api, b"a", b"4") == 0
    assert await publish(api, b"b", b"5") == 1
    assert await client.messages(1) == [(b"b", None, b"5")]
    client.call.cancel()


async def test_the_end_of_a_stream(api: Api) -> None:
    client = Client(api)
    await client.change(channels=[b"a"])
    await client.call.done_writing()
    assert await publish(api, b"a", b"1") == 1
    await client.messages(1)
    client.call.cancel()
    async with asyncio.timeout(5):
        while await publish(api, b"a", b"1"):
            await idle(0.01)
    empty = Client(api)
    await empty.call.done_writing()
    async with asyncio.timeout(5):
        assert await empty.call.read() is grpc.aio.EOF


async def test_invalid_requests_are_refused(small_api: Api) -> None:
    client = Client(small_api)
    await client.call.write(pb.SubscribeRequest(channels=[b"x" * 2_000]))
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await client.call.read()
    assert error_of(refused.value)[:2] == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_ARGUMENT")
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await publish(small_api, b"a", bytes(10_001))
    assert error_of(refused.value)[:2] == (grpc.StatusCode.RESOURCE_EXHAUSTED, "LIMIT_EXCEEDED")


async def test_the_list(api: Api) -> None:
    client = Client(api)
    await client.change(channels=[b"b", b"a"], patterns=[b"x*"])
    await publish(api, b"a", b"")
    found = await api.call("Channel/List", pb.ChannelListRequest(), pb.ChannelListResponse)
    assert [(each.name, each.subscribers) for each in found.channels] == [(b"a", 1), (b"b", 1)]
    assert found.channels[0].rate > 0 and not found.channels[1].rate
    assert [(each.pattern, each.subscribers) for each in found.patterns] == [(b"x*", 1)]
    own, other = sorted(found.members, key=lambda member: -member.subscribers)
    assert (own.subscribers, own.published, own.delivered, own.cut_off) == (1, 1, 1, 0)
    assert not other.subscribers and not found.more
    request = pb.ChannelListRequest(pattern=b"[b]")
    found = await api.call("Channel/List", request, pb.ChannelListResponse)
    assert [each.name for each in found.channels] == [b"b"]
    client.call.cancel()
