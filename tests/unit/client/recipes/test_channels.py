"""Publishing and subscribing."""

import asyncio
import threading
from typing import Any

import pytest

from coordinator.settings.core import Limits
from coordinator.state.commands import AddUser, ChangeAccounts, EnableAuth, GrantRole
from coordinator.state.model import SYSTEM
from coordinator_client import (
    ChannelMessage,
    Client,
    Closed,
    DeadlineExceeded,
    InvalidArgument,
    LoginFailed,
    Unavailable,
    aio,
)
from tests.support.ports import NOWHERE
from tests.support.waiting import idle
from tests.unit.client.stage import Stage

WAIT_S = 10


async def test_messages_of_all_nodes(stage: Stage) -> None:
    clients = [aio.connect(endpoint) for endpoint in stage.endpoints]
    async with clients[0].subscribe("news", patterns=["weather.*"]) as messages:
        assert await clients[1].publish("news", "one") == 1
        assert await clients[2].publish(b"weather.\xff", b"\xff") == 1
        assert await clients[0].publish("sport", "x") == 0
        assert await messages.next(WAIT_S) == ChannelMessage(b"news", b"one")
        assert await messages.next(WAIT_S) == ChannelMessage(b"weather.\xff", b"\xff", b"weather.*")
        with pytest.raises(DeadlineExceeded):
            await messages.next(0.01)
        assert [each.name for each in await clients[1].channels("[n]*")] == [b"news"]
        assert messages.endpoint == stage.endpoints[0] and not messages.interruptions
    with pytest.raises(Closed):
        await messages.next()
    for client in clients:
        await client.close()


async def test_no_leader_is_needed(stage: Stage, client: aio.Client) -> None:
    async with client.subscribe("news") as messages:
        await stage.elect(None)
        assert await client.publish("news", "one") == 1
        assert (await messages.next(WAIT_S)).text == "one"
        async with client.subscribe("more"):
            assert await client.publish("more", "") == 1


@pytest.mark.ci
async def test_the_order_of_concurrent_messages(client: aio.Client) -> None:
    async with client.subscribe("a") as messages:
        receivers = await asyncio.gather(*(client.publish("a", str(n)) for n in range(300)))
        assert set(receivers) == {1}
        assert [int((await messages.next(WAIT_S)).text) for _ in range(300)] == [*range(300)]


async def test_it_continues_on_another_node(stage: Stage, client: aio.Client) -> None:
    async with client.subscribe("news") as messages:
        assert messages.endpoint is not None
        await stage.stop_front(messages.endpoint)
        receiving = asyncio.create_task(messages.next(WAIT_S))
        async with asyncio.timeout(WAIT_S):
            while not await client.publish("news", "again"):
                await idle(0.01)
        assert (await receiving).text == "again"
        assert messages.interruptions == 1


async def test_a_slow_reader_loses_messages_and_continues() -> None:
    async with (
        Stage(Limits(subscriber_unread_bytes_max=1_000_000)) as stage,
        aio.connect(stage.endpoints[0]) as client,
        client.subscribe("news") as messages,
    ):
        async with asyncio.timeout(WAIT_S):
            while await client.publish("news", bytes(500_000)):
                pass

        async def read() -> None:
            while (await messages.next(WAIT_S)).text != "again":
                pass

        reading = asyncio.create_task(read())
        async with asyncio.timeout(WAIT_S):
            while not await client.publish("news", "again"):
                await idle(0.01)
        await reading
        assert messages.interruptions == 1


async def test_without_a_node() -> None:
    async with aio.connect(NOWHERE, timeout_s=1) as client:
        with pytest.raises(Unavailable, match="no node subscribed"):
            await client.subscribe("a").open()
        with pytest.raises(Unavailable):
            await client.publish("a", "")


@pytest.mark.parametrize(
    ("channels", "patterns"), [((), ()), ((5,), ()), (("a",), "a*"), (("a",), [None])]
)
async def test_invalid_arguments_are_refused(
    client: aio.Client, channels: Any, patterns: Any
) -> None:
    with pytest.raises(InvalidArgument):
        client.subscribe(*channels, patterns=patterns)


async def test_a_name_that_is_too_long(client: aio.Client) -> None:
    with pytest.raises(InvalidArgument, match="the limit is 1 KiB"):
        await client.subscribe("x" * 2_000).open()
    with pytest.raises(InvalidArgument, match="the limit is 1 KiB"):
        await client.publish("x" * 2_000, "")


async def test_without_a_user_calls_are_refused() -> None:
    async with Stage(users=True) as stage, aio.connect(stage.addresses) as client:
        loop = asyncio.get_running_loop()
        for change in (AddUser("root", "hash"), GrantRole("root", "root"), EnableAuth(b"s")):
            await stage.bus.nodes[0].propose(ChangeAccounts(change, SYSTEM), loop.time() + 5)
        with pytest.raises(LoginFailed):
            await client.subscribe("a").open()
        with pytest.raises(LoginFailed):
            await client.publish("a", "")


def test_the_blocking_client(blocking: Client) -> None:
    with blocking.subscribe("news") as messages:
        for number in range(3):
            assert blocking.publish("news", str(number)) == 1
        assert [next(messages).text for _ in range(3)] == ["0", "1", "2"]
        threading.Timer(0.05, messages.cancel).start()
        assert [*messages] == []
