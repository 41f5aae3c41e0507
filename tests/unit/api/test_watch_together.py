"""Grouped watches of one stream, through a real gRPC server."""

import asyncio

from coordinator.state.commands import Put, Write
from coordinator_client.pb import kv_pb2, watch_pb2
from tests.unit.api.calls import key, prefix, put
from tests.unit.api.conftest import Api
from tests.unit.api.watch_client import Client


async def test_grouped_watches_share_messages(api: Api) -> None:
    client = Client(api)
    for watch_id, selector in ((1, prefix("/")), (2, prefix("/")), (3, key("/a"))):
        await client.create(watch_id=watch_id, selector=selector, grouped=True)
        assert (await client.next()).created.start_revision == 2
    await put(api, "/a", "1")
    reported: dict[int, list[bytes]] = {1: [], 2: [], 3: []}
    while sum(map(len, reported.values())) < 3:
        message = await client.next()
        assert message.WhichOneof("response") is None and message.header.cluster_id
        for response in message.grouped:
            for watch_id in (response.watch_id, *response.watch_ids):
                reported[watch_id] += [e.kv.key for b in response.events.batches for e in b.events]
    assert reported == {1: [b"/a"], 2: [b"/a"], 3: [b"/a"]}
    await client.send(progress=watch_pb2.WatchProgress())
    (response,) = (await client.next()).grouped
    assert {response.watch_id, *response.watch_ids} == {1, 2, 3}
    assert response.progressed.revision == 2
    await client.send(progress=watch_pb2.WatchProgress(watch_id=3))
    (response,) = (await client.next()).grouped
    assert (response.watch_id, list(response.watch_ids)) == (3, [])
    await client.done()


async def test_grouped_watches_get_snapshots_and_history_in_order(api: Api) -> None:
    client = Client(api)
    for i in range(5):
        await put(api, f"/{i}", "x" * 100)
    await client.create(watch_id=1, selector=prefix("/"), with_snapshot=True, grouped=True)
    await client.create(watch_id=2, selector=prefix("/"), start_revision=2)
    await client.create(watch_id=3, selector=prefix("/"))
    kinds: dict[int, list[str]] = {1: [], 2: [], 3: []}
    revisions: dict[int, list[int]] = {1: [], 2: [], 3: []}
    written = False
    while [seen[-1:] for seen in revisions.values()] != [[7], [7], [7]]:
        message = await client.next()
        for response in (message, *message.grouped):
            for watch_id in (response.watch_id, *response.watch_ids):
                kind = response.WhichOneof("response")
                if kind is not None:
                    kinds[watch_id].append(kind)
                    revisions[watch_id] += [b.revision for b in response.events.batches]
        if not written and all("created" in seen for seen in kinds.values()):
            written = True
            await put(api, "/new", "y")
    assert kinds[1][:2] == ["created", "snapshot"]
    assert revisions == {1: [7], 2: [2, 3, 4, 5, 6, 7], 3: [7]}
    await client.done()


async def test_a_grouped_watch_of_another_cluster_ends_alone(api: Api) -> None:
    client = Client(api)
    await client.create(watch_id=1, selector=key("/a"), grouped=True)
    assert (await client.next()).watch_id == 1
    await client.create(watch_id=2, selector=key("/a"), cluster_id=12345, grouped=True)
    message = await client.next()
    assert message.watch_id == 2
    assert message.canceled.reason == watch_pb2.WatchCanceled.REASON_CLUSTER
    await put(api, "/a", "1")
    assert (await client.next()).grouped[0].watch_id == 1
    await client.done()


async def test_the_seen_revision_is_checked_before_waiting(api: Api) -> None:
    own = api.node.state.cluster_id
    cluster = watch_pb2.WatchCanceled.REASON_CLUSTER
    for _ in range(3):
        await put(api, "/a")
    revision = api.node.state.revision
    client = Client(api)

    async def reason(**seen: int) -> watch_pb2.WatchCanceled.Reason:
        at = seen.get("seen_revision", 999)
        await client.create(
            selector=key("/a"), start_revision=at + 1, min_revision=at, grouped=True, **seen
        )
        message = await client.next()
        assert message.WhichOneof("response") == "canceled"
        return message.canceled.reason

    # The client has seen another cluster, or this cluster before it was reset to an earlier state.
    assert await reason(cluster_id=12345) == cluster
    assert await reason(cluster_id=own, seen_revision=revision + 1) == cluster
    # A member that lags behind does not count as another cluster.
    api.bus.behind.add(api.node.member.id)
    loop = asyncio.get_running_loop()
    await api.bus.nodes[0].propose(Write(Put(b"/a", b"late")), loop.time() + 5)

    async def catch_up() -> None:
        api.bus.behind.clear()
        api.bus.commit()

    api.bus.before_barrier = catch_up
    await client.create(
        watch_id=9,
        selector=key("/a"),
        start_revision=revision + 2,
        min_revision=revision + 1,
        cluster_id=own,
        seen_revision=revision + 1,
        grouped=True,
    )
    assert (await client.next()).created.start_revision == revision + 2
    # A revision of another cluster is refused as such, even if this cluster has compacted one of the same number.
    compact = kv_pb2.CompactRequest(revision=revision)
    await api.call("KV/Compact", compact, kv_pb2.CompactResponse)
    await client.create(selector=key("/a"), start_revision=2, cluster_id=12345, grouped=True)
    assert (await client.next()).canceled.reason == watch_pb2.WatchCanceled.REASON_CLUSTER
    await client.done()
