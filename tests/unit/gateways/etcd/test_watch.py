"""The Watch service of etcd, through a real gRPC server."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from coordinator.gateways.etcd import render
from coordinator.gateways.etcd import watch as watch_module
from coordinator.gateways.etcd.pb import kv_pb2, mvcc_pb2
from coordinator.gateways.etcd.pb import watch_pb2 as pb
from coordinator.gateways.etcd.watch import encode, fragments
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch, WatchStream
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import Put, Write
from coordinator.state.model import Event, KeyValue
from coordinator.work.scheduler import Scheduler
from tests.support.waiting import until
from tests.unit.gateways.etcd.conftest import Etcd, Watch


async def test_created_then_events(etcd: Etcd) -> None:
    await etcd.put(b"a", b"1")
    watch = Watch(etcd)
    await watch.create(b"a", prev_kv=True)
    created = await watch.next()
    assert created.created and created.watch_id == 0 and created.header.revision == 2
    await etcd.put(b"a", b"2")
    reported = await watch.next()
    (event,) = reported.events
    assert (event.type, event.kv.value, event.prev_kv.value) == (0, b"2", b"1")
    assert reported.watch_id == 0 and reported.header.revision == 3 and not reported.created
    await etcd.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"a"))
    (event,) = (await watch.next()).events
    assert event.type == mvcc_pb2.Event.DELETE
    assert event.kv == mvcc_pb2.KeyValue(key=b"a", mod_revision=4)


async def test_ids_and_refusals(small_etcd: Etcd) -> None:
    watch = Watch(small_etcd)
    await watch.create(b"a", watch_id=7)
    assert (await watch.next()).watch_id == 7
    await watch.create(b"b", watch_id=7)
    refused = await watch.next()
    assert refused.created and refused.canceled and refused.watch_id == -1
    assert refused.cancel_reason == "mvcc: duplicate watch ID provided on the WatchStream"
    await watch.create(b"b", range_end=b"b")
    assert (await watch.next()).cancel_reason == "mvcc: watcher range is empty"
    await watch.create(b"b", range_end=b"\0")
    assert (await watch.next()).watch_id == 0
    await watch.create(b"b")
    assert (await watch.next()).cancel_reason == "etcdserver: too many requests"
    await watch.cancel(99)
    await watch.cancel(7)
    canceled = await watch.next()
    assert canceled.canceled and canceled.watch_id == 7 and not canceled.cancel_reason
    await watch.create(b"b")
    assert (await watch.next()).watch_id == 1


async def test_filters_and_the_past(etcd: Etcd) -> None:
    await etcd.put(b"a", b"1")
    await etcd.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"a"))
    await etcd.put(b"b", b"2")
    watch = Watch(etcd)
    await watch.create(b"", range_end=b"\0", start_revision=2, filters=[1])
    await watch.next()
    reported = await watch.next()
    assert [event.kv.key for event in reported.events] == [b"a", b"b"]
    await watch.create(b"a", start_revision=2, filters=[0])
    await watch.next()
    assert [event.kv.mod_revision for event in (await watch.next()).events] == [3]


async def test_compaction_is_reported_after_created(etcd: Etcd) -> None:
    for value in (b"1", b"2", b"3"):
        await etcd.put(b"a", value)
    await etcd.kv("Compact", kv_pb2.CompactionRequest(revision=3))
    watch = Watch(etcd)
    await watch.create(b"a", start_revision=2)
    created, ended = await watch.next(), await watch.next()
    assert created.created and not created.canceled
    assert ended.canceled and ended.compact_revision == 3 and not ended.created
    # A watch from this revision on is complete.
    await watch.create(b"a", start_revision=ended.compact_revision)
    await watch.next()
    assert [event.kv.value for event in (await watch.next()).events] == [b"2", b"3"]


@pytest.mark.parametrize("deletes", [False, True])
async def test_a_watch_can_start_at_the_compacted_revision(etcd: Etcd, deletes: bool) -> None:
    await etcd.put(b"k", b"1")
    if deletes:
        await etcd.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"k"))
    else:
        await etcd.put(b"k", b"2")
    await etcd.kv("Compact", kv_pb2.CompactionRequest(revision=3))
    watch = Watch(etcd)
    await watch.create(b"k", start_revision=3)
    assert (await watch.next()).created
    (event,) = (await watch.next()).events
    assert (event.type, event.kv.value) == ((1, b"") if deletes else (0, b"2"))


async def test_progress_follows_after_all_events(etcd: Etcd) -> None:
    watch = Watch(etcd)
    await watch.create(b"a")
    await watch.next()
    await etcd.put(b"a")
    await etcd.put(b"b")
    await watch.ask_progress()
    seen = [await watch.next()]
    while seen[-1].watch_id != -1:
        seen.append(await watch.next())
    assert seen[-1].header.revision == 3 and not seen[-1].events
    assert sum(len(message.events) for message in seen) == 1


async def test_progress_waits_for_watches_that_start_later(etcd: Etcd) -> None:
    watch = Watch(etcd)
    await watch.create(b"a", start_revision=4)
    await watch.next()
    await watch.ask_progress()
    for key in (b"b", b"b", b"a"):
        await etcd.put(key)
    (event,) = (await watch.next()).events
    assert event.kv.mod_revision == 4
    progress = await watch.next()
    assert progress.watch_id == -1 and progress.header.revision == 4


async def test_negative_revisions_are_compacted(etcd: Etcd) -> None:
    watch = Watch(etcd)
    await watch.create(b"a", start_revision=-1)
    refused = await watch.next()
    assert refused.created and refused.canceled and refused.watch_id == -1
    assert refused.cancel_reason == "etcdserver: mvcc: required revision has been compacted"


async def test_large_revisions_are_fragmented_if_the_client_accepts_it(
    etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch_module, "EVENTS_SIZE_BYTES_MAX", 1_000)
    monkeypatch.setattr("coordinator.gateways.etcd.watch.EVENTS_SIZE_BYTES_MAX", 1_000)
    whole, parts = Watch(etcd), Watch(etcd)
    await whole.create(b"k", range_end=b"l")
    await parts.create(b"k", range_end=b"l", fragment=True)
    await whole.next()
    await parts.next()
    puts = [kv_pb2.PutRequest(key=b"k%d" % n, value=b"v" * 400) for n in range(5)]
    ops = [kv_pb2.RequestOp(request_put=put) for put in puts]
    await etcd.kv("Txn", kv_pb2.TxnRequest(success=ops))
    together = await whole.next()
    assert len(together.events) == 5 and not together.fragment
    pieces = [await parts.next()]
    while pieces[-1].fragment:
        pieces.append(await parts.next())
    assert len(pieces) == 3
    assert [e for piece in pieces for e in piece.events] == list(together.events)


async def test_events_are_encoded_once(etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    made = 0
    plain = render.event

    def count(*arguments: Any) -> mvcc_pb2.Event:
        nonlocal made
        made += 1
        return plain(*arguments)

    watches = [Watch(etcd) for _ in range(3)]
    for watch in watches:
        await watch.create(b"a")
        await watch.next()
    monkeypatch.setattr(render, "event", count)
    await etcd.put(b"a")
    for watch in watches:
        assert (await watch.next()).events[0].kv.key == b"a"
    assert made == 1


async def test_all_streams_share_a_message(etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    watches = [Watch(etcd) for _ in range(3)]
    for watch in watches:
        await watch.create(b"a")
        await watch.next()
    late = Watch(etcd)
    await late.create(b"a", start_revision=etcd.node.state.revision + 2)
    await late.next()
    heads: list[int | None] = []
    plain = render.header

    def note(node: Node, revision: int | None = None) -> mvcc_pb2.ResponseHeader:
        heads.append(revision)
        return plain(node, revision)

    monkeypatch.setattr(render, "header", note)
    deadline = asyncio.get_running_loop().time() + 5
    await asyncio.gather(*(etcd.node.propose(Write(Put(b"a", b"v")), deadline) for _ in range(3)))
    replies = [await watch.next() for watch in watches]
    assert [event.kv.version for event in replies[0].events] == [1, 2, 3]
    assert replies[0] == replies[1] == replies[2]
    assert [event.kv.version for event in (await late.next()).events] == [2, 3]
    newest = etcd.node.state.revision
    assert [revision for revision in heads if revision == newest] == [newest] * 2


async def test_events_follow_after_the_client_has_ended_its_side(etcd: Etcd) -> None:
    watch = Watch(etcd)
    await watch.create(b"a")
    await watch.next()
    await watch.call.done_writing()
    await etcd.put(b"a")
    assert (await watch.next()).events[0].kv.key == b"a"
    watch.call.cancel()
    await until(lambda: not etcd.node.watch_count, 5)


async def test_idle_watches_get_progress_messages(etcd: Etcd) -> None:
    etcd.node.timing = Timing(etcd_progress_ms=30)
    watch = Watch(etcd)
    await watch.create(b"a", progress_notify=True, watch_id=5)
    await watch.create(b"a", watch_id=6)
    for _ in range(2):
        assert (await watch.next()).created
    await etcd.put(b"b")
    while (reported := await watch.next()).header.revision < 2:
        assert reported.watch_id == 5
    assert reported.watch_id == 5 and not reported.events
    watch.call.cancel()


async def test_the_first_progress_message_comes_after_one_interval(
    etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    intervals = asyncio.Semaphore(0)
    stepped = SimpleNamespace(**vars(asyncio) | {"sleep": lambda _: intervals.acquire()})
    monkeypatch.setattr(watch_module, "asyncio", stepped)
    watch = Watch(etcd)
    await watch.create(b"a", progress_notify=True, watch_id=5)
    assert (await watch.next()).created
    intervals.release()
    reported = await watch.next()
    assert reported.watch_id == 5 and not reported.events
    watch.call.cancel()


def test_a_request_fits_into_a_fragment() -> None:
    assert Limits().request_size_bytes_max <= watch_module.EVENTS_SIZE_BYTES_MAX


def batch(count: int) -> MatchedBatch:
    return MatchedBatch(
        7,
        tuple(
            Event(b"k%d" % n, KeyValue(b"k%d" % n, b"v" * 100, 7, 7, 1, 0), None)
            for n in range(count)
        ),
    )


def test_encodings_with_and_without_previous_keys_differ() -> None:
    prev = KeyValue(b"k", b"old", 2, 2, 1, 0)
    matched = MatchedBatch(3, (Event(b"k", None, prev),))
    with_prev = pb.WatchEvents.FromString(encode(matched, True)).events[0]
    without = pb.WatchEvents.FromString(encode(matched, False)).events[0]
    assert with_prev.prev_kv.value == b"old" and not without.HasField("prev_kv")
    assert encode(matched, True) is encode(matched, True)


@pytest.mark.parametrize(("count", "parts"), [(1, 1), (2, 2), (5, 5)])
def test_fragments(count: int, parts: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_module, "EVENTS_SIZE_BYTES_MAX", 150)
    found = list(fragments(batch(count), False))
    assert len(found) == parts
    assert b"".join(found) == encode(batch(count), False)


@pytest.mark.parametrize(("slice_s", "turns"), [(60, range(1, 4)), (0, range(20, 24))])
async def test_the_watches_of_a_stream_share_a_slice(etcd, monkeypatch, slice_s, turns):
    watch, waits, wait = Watch(etcd), [], WatchStream.wait
    for _ in range(20):
        await watch.create(b"a")
        await watch.next()
    monkeypatch.setattr("coordinator.work.steps.SLICE_S", slice_s)
    monkeypatch.setattr(Scheduler, "has_time", lambda _: True)
    monkeypatch.setattr(
        WatchStream, "wait", lambda self: waits.append(self.interface) or wait(self)
    )
    await etcd.put(b"a", b"1")
    assert {(await watch.next()).watch_id for _ in range(20)} == set(range(20))
    await until(lambda: waits.count("etcd") in turns)
