"""The Watch service, through a real gRPC server."""

import asyncio
import itertools
from typing import Any

import grpc
import pytest

from coordinator_client.pb import common_pb2, kv_pb2, watch_pb2
from tests.support.waiting import idle, until
from tests.unit.api.calls import key, prefix, put, put_op, txn
from tests.unit.api.conftest import Api, error_of
from tests.unit.api.watch_client import Client


async def gone(api: Api) -> None:
    """Waits until the member holds no watch."""
    await until(lambda: not api.node.watch_count, 5)


async def test_one_stream_carries_many_watches(api: Api) -> None:
    client = Client(api)
    await client.create(watch_id=5, selector=key("/a"))
    created = await client.next()
    assert created.watch_id == 5 and created.created.start_revision == 2
    await client.create(selector=prefix("/"), prev_kv=True)
    other = (await client.next()).watch_id
    assert other not in (0, 5)
    await put(api, "/a", "1")
    await put(api, "/b", "2")
    seen: dict[int, list[bytes]] = {5: [], other: []}
    while sum(map(len, seen.values())) < 3:
        message = await client.next()
        for batch in message.events.batches:
            seen[message.watch_id] += [e.kv.key for e in batch.events]
    assert seen == {5: [b"/a"], other: [b"/a", b"/b"]}
    await client.send(cancel=watch_pb2.WatchCancel(watch_id=5))
    canceled = await client.next()
    assert canceled.watch_id == 5
    assert canceled.canceled.reason == watch_pb2.WatchCanceled.REASON_CLIENT
    await put(api, "/a", "3")
    message = await client.next()
    assert message.watch_id == other
    event = message.events.batches[0].events[0]
    assert event.prev_kv.value == b"1" and event.kv.value == b"3"
    await client.done()
    await gone(api)


async def test_events_follow_after_the_client_has_ended_its_side(api: Api) -> None:
    client = Client(api)
    await put(api, "/a")
    await client.create(selector=prefix("/"), start_revision=2)
    await client.call.done_writing()
    await client.next()
    assert await client.events(1) == [(2, b"/a")]
    await put(api, "/b")
    assert await client.events(1) == [(3, b"/b")]
    await client.done()


async def test_a_half_closed_stream_ends_with_its_last_watch(api: Api) -> None:
    for i in range(5):
        await put(api, f"/{i}")
    compact = kv_pb2.CompactRequest(revision=4)
    await api.call("KV/Compact", compact, kv_pb2.CompactResponse)
    client = Client(api)
    await client.create(selector=prefix("/"), start_revision=3)
    await client.call.done_writing()
    await client.next()
    assert (await client.next()).canceled.compacted_revision == 4
    async with asyncio.timeout(5):
        assert await client.call.read() is grpc.aio.EOF
    empty = Client(api)
    await empty.call.done_writing()
    async with asyncio.timeout(5):
        assert await empty.call.read() is grpc.aio.EOF


async def test_a_delete_has_its_cause(api: Api) -> None:
    client = Client(api)
    await put(api, "/a")
    await client.create(selector=key("/a"), prev_kv=True, no_put=True)
    await client.next()
    await put(api, "/a")
    request = kv_pb2.DeleteRangeRequest(selector=key("/a"))
    await api.call("KV/DeleteRange", request, kv_pb2.DeleteRangeResponse)
    (batch,) = (await client.next()).events.batches
    (event,) = batch.events
    assert event.type == common_pb2.Event.DELETE and event.cause == common_pb2.CAUSE_DELETED
    assert event.kv.key == b"/a" and event.kv.mod_revision == batch.revision == 4
    assert event.prev_kv.version == 2
    await client.done()


@pytest.mark.ci
async def test_a_watch_from_a_revision_replays(api: Api) -> None:
    for i in range(300):
        await put(api, f"/{i}")
    client = Client(api)
    cluster_id = api.node.state.cluster_id
    await client.create(selector=prefix("/"), start_revision=2, cluster_id=cluster_id)
    await client.next()
    assert [r for r, _ in await client.events(300)] == list(range(2, 302))
    await put(api, "/more")
    assert await client.events(1) == [(302, b"/more")]
    await client.done()


async def test_a_snapshot_then_every_later_event(api: Api) -> None:
    await put(api, "/a/1")
    await put(api, "/a/2")
    client = Client(api)
    await client.create(selector=prefix("/a/"), with_snapshot=True)
    assert (await client.next()).created.start_revision == 4
    snapshot = (await client.next()).snapshot
    assert [kv.key for kv in snapshot.kvs] == [b"/a/1", b"/a/2"]
    assert snapshot.last and snapshot.revision == 3
    await put(api, "/a/3")
    assert await client.events(1) == [(4, b"/a/3")]
    await client.done()


async def test_an_empty_snapshot_is_sent(api: Api) -> None:
    client = Client(api)
    await client.create(selector=prefix("/none/"), with_snapshot=True)
    await client.next()
    snapshot = (await client.next()).snapshot
    assert snapshot.last and not snapshot.kvs
    await client.done()


async def test_a_large_revision_is_sent_in_parts(small_api: Api) -> None:
    client = Client(small_api)
    await client.create(selector=prefix("/"))
    await client.next()
    await txn(small_api, kv_pb2.TxnRequest(success=[put_op(f"/{i}", "x" * 1_500) for i in "abcd"]))
    parts: list[common_pb2.EventBatch] = []
    while not parts or parts[-1].partial:
        parts += (await client.next()).events.batches
    assert {p.revision for p in parts} == {2} and len(parts) >= 2
    keys = [e.kv.key for p in parts for e in p.events]
    assert keys == [b"/a", b"/b", b"/c", b"/d"]
    await client.done()


async def test_a_compacted_start_names_the_revision(api: Api) -> None:
    for i in range(5):
        await put(api, f"/{i}")
    compact = kv_pb2.CompactRequest(revision=4)
    await api.call("KV/Compact", compact, kv_pb2.CompactResponse)
    client = Client(api)
    await client.create(watch_id=1, selector=prefix("/"), start_revision=3)
    await client.next()
    canceled = (await client.next()).canceled
    assert canceled.reason == watch_pb2.WatchCanceled.REASON_COMPACTED
    assert canceled.compacted_revision == 4
    await client.create(watch_id=1, selector=prefix("/"), start_revision=5)
    await client.next()
    assert [r for r, _ in await client.events(2)] == [5, 6]
    await client.done()


async def test_another_cluster_ends_the_stream(api: Api) -> None:
    client = Client(api)
    await client.create(selector=prefix("/"), start_revision=3, cluster_id=1)
    error = await client.closed()
    assert error_of(error)[:2] == (grpc.StatusCode.FAILED_PRECONDITION, "CLUSTER_MISMATCH")


async def test_requested_progress_is_never_ahead_of_events(api: Api) -> None:
    client = Client(api)
    await client.create(watch_id=1, selector=key("/a"))
    await client.next()
    await put(api, "/b")
    await client.send(progress=watch_pb2.WatchProgress())
    assert (await client.next()).progressed.revision == 2
    await put(api, "/a")
    await client.send(progress=watch_pb2.WatchProgress())
    assert (await client.next()).WhichOneof("response") == "events"
    await client.done()


async def large_backlog(api: Api) -> None:
    """Creates more events than fit into one message, while the client does not read yet."""
    for i in range(60):
        await put(api, f"/{i:02}", "x" * 100_000)


@pytest.mark.ci
async def test_no_progress_between_the_messages_of_one_delivery(api: Api) -> None:
    client = Client(api)
    await client.create(watch_id=1, selector=prefix("/"))
    await client.next()
    await large_backlog(api)
    for _ in range(3):
        await client.send(progress=watch_pb2.WatchProgress())
    reported = 1
    while reported < 61:
        message = await client.next()
        if message.WhichOneof("response") == "progressed":
            assert message.progressed.revision <= reported
        else:
            for batch in message.events.batches:
                assert batch.revision == reported + 1
                reported = batch.revision
    await client.done()


@pytest.mark.ci
async def test_nothing_is_sent_after_a_cancelled_watch(api: Api) -> None:
    client = Client(api)
    await client.create(watch_id=1, selector=prefix("/"))
    await client.next()
    await large_backlog(api)
    await client.send(cancel=watch_pb2.WatchCancel(watch_id=1))
    await client.create(watch_id=1, selector=key("/new"))
    kinds: list[str | None] = []
    while "created" not in kinds:
        kinds.append((await client.next()).WhichOneof("response"))
    assert "canceled" in kinds and "events" not in kinds[kinds.index("canceled") :]
    await put(api, "/new")
    assert await client.events(1) == [(62, b"/new")]
    await client.done()


async def test_watches_that_are_still_starting_count_against_the_limit(small_api: Api) -> None:
    client = Client(small_api)
    for i in range(1, 10):
        await client.create(watch_id=i, selector=key("/a"), min_revision=99)
    refused = [(await client.next()) for _ in range(6)]
    assert all(m.canceled.reason == watch_pb2.WatchCanceled.REASON_LIMIT for m in refused)
    assert [m.watch_id for m in refused] == [4, 5, 6, 7, 8, 9]
    await client.done()


async def test_a_member_without_a_cluster_id_reads_it_before_resuming(api: Api) -> None:
    await put(api, "/a")
    known = api.node.state._cluster_id
    api.node.state._cluster_id = 0

    async def learn() -> None:
        api.node.state._cluster_id = known

    api.bus.before_barrier = learn
    client = Client(api)
    await client.create(selector=prefix("/"), start_revision=2, cluster_id=known + 1)
    error = await client.closed()
    assert error_of(error)[:2] == (grpc.StatusCode.FAILED_PRECONDITION, "CLUSTER_MISMATCH")


async def test_a_watch_waits_for_its_revision(api: Api) -> None:
    client = Client(api)
    await client.create(selector=prefix("/"), with_snapshot=True, local=True, min_revision=2)
    waiting = asyncio.create_task(client.next())
    await idle(0.05)
    assert not waiting.done()
    await put(api, "/a")
    assert (await waiting).created.start_revision == 3
    assert (await client.next()).snapshot.kvs[0].key == b"/a"
    await client.done()


@pytest.mark.parametrize(
    "create",
    [
        {"selector": common_pb2.Selector()},
        {"selector": common_pb2.Selector(key=b"a"), "start_revision": -1},
        {"selector": common_pb2.Selector(key=b"a"), "start_revision": 5, "with_snapshot": True},
        {"selector": common_pb2.Selector(key=b"a"), "min_revision": -1},
        {"selector": common_pb2.Selector(key=b"a"), "start_revision": (1 << 63) - 1},
    ],
)
async def test_an_invalid_watch_is_canceled_alone(api: Api, create: dict[str, Any]) -> None:
    client = Client(api)
    await client.create(watch_id=1, selector=key("/a"))
    await client.next()
    await client.create(watch_id=2, **create)
    canceled = await client.next()
    assert canceled.watch_id == 2
    assert canceled.canceled.reason == watch_pb2.WatchCanceled.REASON_INVALID
    assert canceled.canceled.message
    await put(api, "/a")
    assert await client.events(1) == [(2, b"/a")]
    await client.done()


async def test_a_used_id_and_an_empty_message_end_the_stream(api: Api) -> None:
    for bad in (
        watch_pb2.WatchRequest(),
        watch_pb2.WatchRequest(create=watch_pb2.WatchCreate(watch_id=1, selector=key("/a"))),
        watch_pb2.WatchRequest(create=watch_pb2.WatchCreate(watch_id=-1, selector=key("/a"))),
    ):
        client = Client(api)
        await client.create(watch_id=1, selector=key("/a"))
        await client.next()
        await client.call.write(bad)
        assert (await client.closed()).code() == grpc.StatusCode.INVALID_ARGUMENT
    await gone(api)


async def test_too_many_watches_are_refused(small_api: Api) -> None:
    client = Client(small_api)
    for i in range(1, 4):
        await client.create(watch_id=i, selector=key("/a"))
        await client.next()
    await client.create(watch_id=4, selector=key("/a"))
    canceled = (await client.next()).canceled
    assert canceled.reason == watch_pb2.WatchCanceled.REASON_LIMIT
    await client.done()


async def test_too_many_watches_and_streams_on_a_member_are_refused(small_api: Api) -> None:
    clients = [Client(small_api) for _ in range(4)]
    for client in clients[:2]:
        for i in (1, 2):
            await client.create(watch_id=i, selector=key("/a"))
            await client.next()
    await clients[2].create(selector=key("/a"))
    await clients[2].next()
    await clients[3].create(selector=key("/a"))
    canceled = (await clients[3].next()).canceled
    assert canceled.reason == watch_pb2.WatchCanceled.REASON_LIMIT
    fifth = Client(small_api)
    assert (await fifth.closed()).code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    await clients[0].done()
    await until(lambda: small_api.node.watch_count != 5, 5)
    await clients[3].create(selector=key("/a"))
    assert (await clients[3].next()).WhichOneof("response") == "created"
    for client in clients[1:]:
        await client.done()


@pytest.mark.ci
async def test_a_client_that_does_not_read_delays_no_other(api: Api) -> None:
    slow, quick = Client(api), Client(api)
    for client in (slow, quick):
        await client.create(selector=prefix("/"))
    await quick.next()
    for i in range(2_000):
        await put(api, f"/{i % 10}", "x" * 10_000)
    assert len(await quick.events(2_000)) == 2_000
    await slow.next()
    assert [r for r, _ in await slow.events(2_000)] == list(range(2, 2_002))
    slow.call.cancel()
    await quick.done()


async def test_a_disconnected_client_leaves_no_watches(api: Api) -> None:
    client = Client(api)
    await client.create(selector=prefix("/"))
    await client.next()
    assert api.node.watch_count == 1
    client.call.cancel()
    await gone(api)


async def test_requests_without_ids_are_answered_in_their_order(api: Api) -> None:
    await put(api, "/a")
    kinds = {
        "linearizable": {},
        "resumed": {"start_revision": 2},
        "local": {"local": True},
        "refused": {"start_revision": -1},
    }
    for order in itertools.permutations(kinds):
        client = Client(api)
        await client.create(selector=key("/b"), min_revision=api.node.state.revision + 1)
        for kind in order:
            await client.create(selector=key("/b"), **kinds[kind])
        # A request with an id waits for none of them.
        await client.create(watch_id=99, selector=key("/b"))
        assert (await client.next()).watch_id == 99
        await put(api, "/a")
        answers = [await client.next() for _ in range(5)]
        assert [each.watch_id for each in answers] == [1, 2, 3, 4, 5]
        assert answers[1 + order.index("refused")].HasField("canceled")
        await client.done()


async def test_a_cancelled_request_neither_holds_up_nor_reorders_the_others(api: Api) -> None:
    client = Client(api)
    await client.create(selector=key("/b"), min_revision=api.node.state.revision + 1)
    for _ in range(2):
        await client.create(selector=key("/b"), local=True)
    await client.send(cancel=watch_pb2.WatchCancel(watch_id=2))
    assert (await client.next()).watch_id == 2
    await put(api, "/a")
    assert [(await client.next()).watch_id for _ in range(2)] == [1, 3]
    await client.done()
