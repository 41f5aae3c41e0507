"""Tests topics, which store their messages for later readers."""

import asyncio

import pytest

from coordinator.state.commands import Compact
from coordinator_client import Client, DeadlineExceeded, InvalidArgument, Put, aio
from coordinator_client._recipes.topic_messages import first_kept
from tests.support.waiting import idle
from tests.unit.client.stage import Stage

WAIT_S = 10


async def texts(reader: aio.TopicReader, count: int) -> list[str]:
    return [(await reader.next(WAIT_S)).text for _ in range(count)]


async def test_readers_can_start_anywhere(client: aio.Client) -> None:
    topic = client.topic("orders")
    sent = [await topic.publish(f"{number}") for number in range(5)]
    assert [message.id for message in sent[:2]] == ["0000000000", "0000000001"]
    async with (
        topic.read() as new,
        topic.read(after=0) as everything,
        topic.read(after=sent[2].revision) as rest,
    ):
        assert await texts(everything, 5) == ["0", "1", "2", "3", "4"]
        assert await texts(rest, 2) == ["3", "4"]
        await topic.publish("5")
        for reader in (new, everything, rest):
            assert await texts(reader, 1) == ["5"]
            assert reader.revision > sent[-1].revision
        with pytest.raises(DeadlineExceeded):
            await new.next(0.01)


async def test_history_that_is_compacted_is_not_needed(stage: Stage, client: aio.Client) -> None:
    topic = client.topic("orders")
    sent = [await topic.publish(f"{number}") for number in range(5)]
    deadline = asyncio.get_running_loop().time() + 5
    await stage.bus.nodes[0].propose(Compact(sent[3].revision), deadline)
    async with topic.read(after=sent[1].revision) as reader:
        assert await texts(reader, 3) == ["2", "3", "4"]
        await topic.publish("5")
        assert await texts(reader, 1) == ["5"]


async def test_a_reader_of_new_messages_never_returns_to_older_ones(client: aio.Client) -> None:
    topic = client.topic("orders")
    await topic.publish("old")
    async with topic.read() as reader:
        await topic.publish("new")
        async with topic.read(after=reader.revision) as continued:
            assert await texts(continued, 1) == ["new"]
        await reader._read_all()  # This happens if history is compacted while the reader lags.
        assert await texts(reader, 1) == ["new"]


async def test_a_reader_of_new_messages_needs_no_block(client: aio.Client) -> None:
    topic = client.topic("orders")
    old = await topic.publish("old")
    reader = topic.read()
    async with asyncio.timeout(WAIT_S):
        while not reader._watch.next_revision:
            with pytest.raises(DeadlineExceeded):
                await reader.next(0.01)
    assert reader.revision == old.revision
    await topic.publish("new")
    await reader._read_all()
    assert await texts(reader, 1) == ["new"]
    await reader.close()


@pytest.mark.ci
async def test_old_messages_are_deleted_by_their_number(client: aio.Client) -> None:
    topic = client.topic("orders", keep=20)
    for number in range(50):
        await topic.publish(f"{number}")
    kept = [kv.text for kv in (await client.range(topic.prefix, prefix=True)).kvs]
    assert 20 <= len(kept) <= 22 and kept == [f"{number}" for number in range(50)][-len(kept) :]


@pytest.mark.parametrize(
    ("id", "keep", "oldest"), [("10", 10, None), ("11", 10, 2), ("1", 1, 1), ("105", 100, None)]
)
def test_which_messages_are_deleted(id: str, keep: int, oldest: int | None) -> None:
    assert first_kept(id, keep) == oldest


@pytest.mark.ci
async def test_old_messages_are_deleted_by_their_age(client: aio.Client) -> None:
    await client.put("/ready")  # Connecting must not use up the period of the first session.
    topic = client.topic("orders", keep_s=1)
    for _ in range(2):
        await topic.publish("a")
    (session,) = [each for each in await client.sessions() if "topic" in each.metadata]
    assert session.ttl_s == 1.1 and session.key_count == 2
    await client.close_session(session.id)
    await topic.publish("b")
    async with topic.read(after=0) as reader:
        assert await texts(reader, 1) == ["b"]
    async with asyncio.timeout(WAIT_S):
        while (await client.range(topic.prefix, prefix=True)).kvs:
            await idle(0.05)


async def key_counts(client: aio.Client) -> list[int]:
    return sorted(each.key_count for each in await client.sessions() if "topic" in each.metadata)


async def test_topic_objects_share_a_session_that_outlasts_its_messages(
    client: aio.Client,
) -> None:
    for _ in range(2):
        await asyncio.gather(*(client.topic("a", keep_s=3600).publish("") for _ in range(10)))
        await client.topic("a", keep_s=600).publish("")
        assert await key_counts(client) == [1, 10]
        await client.delete("/topics/a/", prefix=True)
        await client.put("/later")
        assert await key_counts(client) == [0, 0]


async def test_publishers_outlast_the_deletion_of_each_message(client: aio.Client) -> None:
    async def work() -> None:
        for _ in range(10):
            message = await client.topic("a", keep_s=3600).publish("")
            assert (await client.delete(f"/topics/a/{message.id}")).deleted == 1

    await asyncio.gather(*(work() for _ in range(3)))


@pytest.mark.ci
async def test_an_interrupted_publisher_does_not_block_the_topic(client: aio.Client) -> None:
    topic = client.topic("a", keep_s=3600)
    assert topic._sessions._opening.begin()
    await topic.publish("", timeout_s=6)
    assert await key_counts(client) == [1]


async def test_a_client_remembers_a_limited_number_of_topics(client: aio.Client) -> None:
    held = client.topic("a", keep_s=3600)
    await held.publish("")
    for number in range(1000):
        client.topic(f"other-{number}", keep_s=3600)
    await held.publish("")
    await client.topic("a", keep_s=3600).publish("")
    assert await key_counts(client) == [1, 2]


def test_the_blocking_client(blocking: Client) -> None:
    topic = blocking.topic("orders")
    with topic.read(after=0) as messages:
        topic.publish(b"\xff")
        assert next(messages).value == b"\xff"


@pytest.mark.parametrize("options", [{"keep": 0}, {"keep_s": 0}, {"keep": "x"}])
async def test_invalid_arguments_are_refused(
    client: aio.Client, options: dict[str, object]
) -> None:
    with pytest.raises(InvalidArgument):
        client.topic("orders", **options)  # type: ignore[arg-type]  # wrong on purpose
    with pytest.raises(InvalidArgument):
        client.topic("a/b")


async def test_a_reader_continues_within_a_revision(client: aio.Client) -> None:
    topic = client.topic("orders")
    puts = [Put(f"{topic.prefix}{number:010}", str(number)) for number in range(5)]
    await client.txn().then(*reversed(puts)).commit()
    after = 0
    for number in range(5):
        async with topic.read(after=after) as reader:
            message = await reader.next(WAIT_S)
        assert message.text == str(number)
        after = message.revision
        if number % 2:
            await client.delete(topic.prefix + message.id)
        if number < 4:
            async with topic.read(after=message.id) as reader:
                assert await texts(reader, 1) == [str(number + 1)]


async def test_an_old_message_that_is_written_anew_hides_no_others(client: aio.Client) -> None:
    topic = client.topic("orders")
    sent = [await topic.publish(text) for text in "abc"]
    await client.put(topic.prefix + sent[0].id, "a")
    async with topic.read(after=0) as reader:
        assert await texts(reader, 1) == ["b"]
    async with topic.read(after=reader.revision) as rest, topic.read(after=sent[0].id) as by_id:
        assert await texts(rest, 2) == ["c", "a"]
        assert await texts(by_id, 2) == ["b", "c"]


async def test_more_old_messages_than_one_delete_takes(client: aio.Client, monkeypatch) -> None:
    for _ in range(12):
        await client.topic("orders").publish("old")
    monkeypatch.setattr("coordinator.state.transaction.VISITED_KEYS_MAX", 10)
    monkeypatch.setattr("coordinator_client._async.core.keys.PART_KEYS_MAX", 8)
    await client.topic("orders", keep=1).publish("new")
    assert [kv.text for kv in (await client.range("/topics/", prefix=True)).kvs] == ["new"]
