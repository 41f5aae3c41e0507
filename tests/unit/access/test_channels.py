"""The rights to a channel are determined by the rights to the keys below /channels/."""

import asyncio

import grpc
import pytest

from coordinator.state.commands import GrantPermission, RevokePermission
from coordinator.state.model import Access, Permission
from coordinator_client.pb import channel_pb2 as pb
from tests.unit.access.conftest import Gated, code_of

SUBSCRIBE = "coordinator.v1.Channel/Subscribe"


async def grant(gated: Gated, access: Access) -> None:
    await gated.change(GrantPermission("ann", Permission(b"/channels/a.", b"/channels/a/", access)))


async def publish(gated: Gated, user: str, channel: bytes) -> int:
    request = pb.PublishRequest(channel=channel, message=b"x")
    reply = await gated.call(user, "coordinator.v1.Channel/Publish", request)
    return int(reply.receivers)


async def allowed(gated: Gated, user: str, **names: list[bytes]) -> bool:
    stream = gated.stream(user, SUBSCRIBE, pb.SubscribeResponse)
    await stream.write(pb.SubscribeRequest(**names))
    try:
        await stream.read()
    except grpc.aio.AioRpcError as error:
        assert error.code() in (
            grpc.StatusCode.PERMISSION_DENIED,
            grpc.StatusCode.UNAUTHENTICATED,
        )
        return False
    stream.cancel()
    return True


async def test_publishing_needs_the_right_to_write(gated: Gated) -> None:
    await grant(gated, Access.WRITE)
    assert await publish(gated, "ann", b"a.1") == 0
    assert await publish(gated, "root", b"b") == 0
    for user, channel, code in (
        ("ann", b"a", grpc.StatusCode.PERMISSION_DENIED),
        ("bob", b"a.1", grpc.StatusCode.PERMISSION_DENIED),
        ("", b"a.1", grpc.StatusCode.UNAUTHENTICATED),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await publish(gated, user, channel)
        assert code_of(refused) is code
    assert not await allowed(gated, "ann", channels=[b"a.1"])
    denied = await gated.audited(user="bob")
    assert [(event.action, event.key) for event in denied] == [("write", b"/channels/a.1")]


async def test_subscribing_needs_the_right_to_read(gated: Gated) -> None:
    await grant(gated, Access.READ)
    assert await allowed(gated, "ann", channels=[b"a.1"], patterns=[b"a.*", b"a.[xy]"])
    assert await allowed(gated, "root", patterns=[b"*"])
    for names in ({"channels": [b"a"]}, {"patterns": [b"a*"]}, {"patterns": [b"*.1"]}):
        assert not await allowed(gated, "ann", **names)
    assert not await allowed(gated, "", channels=[b"a.1"])
    with pytest.raises(grpc.aio.AioRpcError):
        await publish(gated, "ann", b"a.1")


@pytest.mark.ci
async def test_a_user_sees_only_channels_that_it_may_read(gated: Gated) -> None:
    await grant(gated, Access.READ)
    stream = gated.stream("root", SUBSCRIBE, pb.SubscribeResponse)
    await stream.write(pb.SubscribeRequest(channels=[b"a.1", b"b"], patterns=[b"a.*", b"*"]))
    await stream.read()
    request = pb.ChannelListRequest()
    for user, channels, patterns in (
        ("root", [b"a.1", b"b"], [b"*", b"a.*"]),
        ("ann", [b"a.1"], [b"a.*"]),
        ("bob", [], []),
    ):
        found = await gated.raw(
            gated.metadata(user), "coordinator.v1.Channel/List", request, pb.ChannelListResponse
        )
        assert [each.name for each in found.channels] == channels
        assert [each.pattern for each in found.patterns] == patterns
    stream.cancel()


@pytest.mark.ci
async def test_a_subscription_ends_with_the_right_to_read(gated: Gated) -> None:
    await grant(gated, Access.READ)
    stream = gated.stream("ann", SUBSCRIBE, pb.SubscribeResponse)
    await stream.write(pb.SubscribeRequest(channels=[b"a.1"]))
    await stream.read()
    await gated.change(RevokePermission("ann", b"/channels/a.", b"/channels/a/"))
    async with asyncio.timeout(5):
        with pytest.raises(grpc.aio.AioRpcError) as ended:
            await stream.read()
    assert code_of(ended) is grpc.StatusCode.PERMISSION_DENIED
    assert await publish(gated, "root", b"a.1") == 0
