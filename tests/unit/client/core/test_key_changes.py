import asyncio

import pytest

from coordinator_client import Closed, EventBatch, InvalidArgument, aio
from coordinator_client._async.core.deadline import Deadline
from coordinator_client._async.core.key_changes import await_change
from tests.support.ports import NOWHERE
from tests.support.waiting import idle
from tests.unit.client.stage import Stage

WAIT_S = 10


def any_event(batch: EventBatch) -> bool:
    return bool(batch.events)


async def test_it_returns_at_a_matching_change_after_the_revision(client: aio.Client) -> None:
    before = (await client.put("/a/0")).revision
    await client.put("/a/1")
    for key, prefix, found in [("/a/", True, True), ("/a/1", False, True), ("/a/0", False, False)]:
        deadline = Deadline(0.05 if not found else WAIT_S)
        assert await await_change(client, key, before, deadline, any_event, prefix=prefix) == found
    later = (await client.put("/a/2")).revision
    waiting = asyncio.create_task(
        await_change(
            client,
            "/a/",
            later,
            Deadline(WAIT_S),
            lambda batch: any(event.kv.name == "/a/4" for event in batch.events),
        )
    )
    await client.put("/a/3")
    await idle(0.05)
    assert not waiting.done()
    await client.put("/a/4")
    assert await waiting


async def test_nothing_is_sent_after_the_deadline() -> None:
    async with aio.connect(NOWHERE) as client:
        assert not await await_change(client, "/a", 1, Deadline(0), any_event)
    with pytest.raises(InvalidArgument, match="timeout_s"):
        Deadline(-1)
    assert Deadline(None).left_s() is None


async def test_compacted_history_counts_as_a_change(client: aio.Client) -> None:
    first = (await client.put("/x")).revision
    await client.put("/x")
    await client.compact((await client.put("/x")).revision)
    assert await await_change(client, "/a", first, Deadline(WAIT_S), any_event)


@pytest.mark.ci
async def test_it_waits_while_no_node_is_reachable(stage: Stage, client: aio.Client) -> None:
    revision = (await client.put("/x")).revision
    for node in range(3):
        await stage.stop_front(node)
    assert not await await_change(client, "/a", revision, Deadline(0.2), any_event)
    waiting = asyncio.create_task(await_change(client, "/a", revision, Deadline(WAIT_S), any_event))
    await idle(0.1)
    for node in range(3):
        await stage.start_front(node)
    await client.put("/a")
    assert await waiting


async def test_closing_the_client_ends_the_wait(stage: Stage) -> None:
    client = await aio.connect(stage.addresses)
    waiting = asyncio.create_task(await_change(client, "/a", 1, Deadline(None), any_event))
    await idle(0.05)
    await client.close()
    with pytest.raises(Closed):
        await asyncio.wait_for(waiting, WAIT_S)
