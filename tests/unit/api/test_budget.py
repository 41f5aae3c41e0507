"""Simultaneous requests of many clients don't stall the event loop, and work that they share is done only once."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from coordinator.api import render, watch
from coordinator.api.channels import ChannelService
from coordinator.api.kv import KVService
from coordinator.api.pipeline import PipelineService
from coordinator.api.services import native_services
from coordinator.catalog.catalog import Catalog
from coordinator.errors import RequestError
from coordinator.node.channels.subscriber import Subscriber
from coordinator.node.reads import snapshot_pages
from coordinator.state.commands import DeleteRange, Put, Selector, Write
from coordinator.work.scheduler import READ_WAIT_S_MAX, TURN_S, Scheduler, overloaded
from coordinator_client.pb import channel_pb2, common_pb2, kv_pb2, pipeline_pb2, watch_pb2
from tests.support.bus import Bus
from tests.support.clocks import WorkClock
from tests.support.waiting import soon, until

pytestmark = pytest.mark.virtual_clock

PIECE_S = 2**-10
LONGEST_S = 2 * (TURN_S + PIECE_S)
KEYS = [b"/s/%d" % number for number in range(5)]


class Wire:
    """A stream without a server, on which each message takes a millisecond."""

    deadline = None
    peer = "127.0.0.1:1"

    def __init__(self, clock: WorkClock, serve, request) -> None:
        self._clock = clock
        self.requests = asyncio.Queue()
        self.requests.put_nowait(request)
        self.receive = self.requests.get
        self.sent = []
        self.task = asyncio.create_task(serve(self))

    async def send(self, message) -> None:
        self._clock.spend(PIECE_S)
        self.sent.append(message)

    async def stopping(self) -> None:
        await asyncio.Event().wait()

    def parsed(self, kind=watch_pb2.WatchResponse) -> list:
        return [kind.FromString(message.SerializeToString()) for message in self.sent]

    def snapshot(self) -> dict[bytes, bytes] | None:
        parts = [each.snapshot for each in self.parsed() if each.HasField("snapshot")]
        if not (parts and parts[-1].last):
            return None
        return {kv.key: kv.value for part in parts for kv in part.kvs}


@pytest.fixture
async def node(monkeypatch) -> AsyncIterator:
    monkeypatch.setattr(snapshot_pages, "PAGE_KEYS", 2)
    async with Bus("a") as bus:
        for key in KEYS:
            await bus.nodes[0].propose(Write(Put(key, b"old")), soon())
        yield bus.nodes[0]


async def views(node, clock: WorkClock, count: int = 1, **fields) -> list[Wire]:
    selector = common_pb2.Selector(key=b"/s/", prefix=True)
    create = watch_pb2.WatchCreate(watch_id=1, selector=selector, with_snapshot=True, **fields)
    service = watch.WatchService(node)
    wires = [
        Wire(clock, service.watch, watch_pb2.WatchRequest(create=create)) for _ in range(count)
    ]
    await until(lambda: all(wire.snapshot() is not None for wire in wires))
    return wires


@pytest.mark.ci
@pytest.mark.parametrize("grouped", [False, True])
async def test_snapshots_and_changes_are_encoded_once_and_sent_in_short_turns(
    node, work_clock: WorkClock, monkeypatch, grouped: bool
) -> None:
    encoded, encode = [], render.key_value
    monkeypatch.setattr(render, "key_value", lambda kv: encoded.append(kv.key) or encode(kv))
    with work_clock.turns() as turns_s:
        wires = await views(node, work_clock, 30, grouped=grouped)
        await node.propose(Write(Put(b"/other", b"")), soon())
        wires += await views(node, work_clock, 30, grouped=grouped)
        assert encoded == KEYS
        outcome = await node.propose(Write(Put(KEYS[0], b"new")), soon())
        await until(lambda: all(len(wire.sent) == 5 for wire in wires))
    assert max(turns_s) <= LONGEST_S
    assert all(wire.snapshot() == dict.fromkeys(KEYS, b"old") for wire in wires)
    assert wires[-1].parsed()[1].snapshot.revision == outcome.revision - 1
    assert len({id(wire.sent[-1]) for wire in wires}) == 1
    change = wires[0].parsed()[-1]
    assert change.header.revision == outcome.revision
    (response,) = change.grouped if grouped else [change]
    assert (response.watch_id, response.events.batches[0].events[0].kv.value) == (1, b"new")


@pytest.mark.parametrize("fields", [{}, {"no_put": True}, {"no_delete": True}])
@pytest.mark.parametrize("stays", [False, True])
async def test_a_shared_snapshot_is_never_out_of_date(
    node, work_clock: WorkClock, fields: dict, stays: bool
) -> None:
    expected = dict.fromkeys(KEYS, b"old")
    for op in (Put(KEYS[4], b"new"), DeleteRange(Selector(KEYS[0])), None):
        (wire,) = await views(node, work_clock, **fields)
        assert wire.snapshot() == expected
        if not stays:
            wire.task.cancel()
            await asyncio.wait([wire.task])
        if op is not None:
            await node.propose(Write(op), soon())
            expected = {kv.key: kv.value for kv in filter(None, map(node.state.get, KEYS))}


@pytest.mark.parametrize("local", [False, True])
async def test_reads_are_released_in_short_turns(node, work_clock: WorkClock, local: bool) -> None:
    async def read() -> None:
        await node.read(local=local, min_revision=0, deadline=soon())
        work_clock.spend(PIECE_S)

    with work_clock.turns() as turns_s:
        await asyncio.gather(*(read() for _ in range(100)))
    assert max(turns_s) <= LONGEST_S


async def test_a_probe_does_not_wait_behind_other_watches(node, work_clock: WorkClock) -> None:
    service, selector = watch.WatchService(node), common_pb2.Selector(key=b"/a")

    def wire(start_revision: int) -> Wire:
        create = watch_pb2.WatchCreate(selector=selector, start_revision=start_revision, local=True)
        return Wire(work_clock, service.watch, watch_pb2.WatchRequest(create=create))

    others, probe = [wire(start) for start in (0, 2) * 50], wire(-1)
    while not probe.sent:
        await asyncio.sleep(0)
    assert probe.parsed()[0].HasField("canceled")
    assert sum(bool(each.sent) for each in others) < len(others) / 2
    for each in (*others, probe):
        each.task.cancel()


async def test_an_overloaded_member_refuses_ranges_but_not_puts(node, monkeypatch) -> None:
    def admit(_, user: str, *, reads: bool = False) -> None:
        if reads:
            raise overloaded(1)

    monkeypatch.setattr(Scheduler, "admit", admit)
    methods = {method.name: method.call for method in KVService(node).service().methods}
    await methods["Put"](Wire, kv_pb2.PutRequest(key=b"/a"))
    with pytest.raises(RequestError, match="overloaded"):
        await methods["Range"](Wire, kv_pb2.RangeRequest(selector=common_pb2.Selector(key=b"/a")))


async def test_a_pipeline_refuses_the_ranges_that_have_waited_too_long(
    node, work_clock: WorkClock, monkeypatch
) -> None:
    monkeypatch.setattr(
        render, "range_response", lambda *_: work_clock.spend(8 * PIECE_S) or kv_pb2.RangeResponse()
    )
    request = kv_pb2.RangeRequest(selector=common_pb2.Selector(key=KEYS[0]))
    calls = [pipeline_pb2.PipelineCall(id=number, range=request) for number in range(400)]
    calls.append(pipeline_pb2.PipelineCall(id=400, put=kv_pb2.PutRequest(key=b"/a")))
    service = PipelineService(native_services(node, Catalog(node)), node)
    wire = Wire(work_clock, service.run, pipeline_pb2.PipelineRequest(calls=calls))

    def results() -> list:
        return [
            each for sent in wire.parsed(pipeline_pb2.PipelineResponse) for each in sent.results
        ]

    with work_clock.turns() as turns_s:
        await until(lambda: len(results()) == len(calls))
    wire.task.cancel()
    assert max(turns_s) <= LONGEST_S + 16 * PIECE_S and sum(turns_s) < 2 * READ_WAIT_S_MAX
    assert {each.error.reason for each in results() if each.id < 400} == {"", "OVERLOADED"}
    assert next(each for each in results() if each.id == 400).HasField("put")


async def test_many_subscriptions_are_made_in_short_turns_and_confirmed_before_messages(
    node, work_clock: WorkClock, monkeypatch
) -> None:
    work_clock.charge(monkeypatch, Subscriber, "check", PIECE_S)
    request = channel_pb2.SubscribeRequest(channels=[b"%d" % number for number in range(200)])
    with work_clock.turns() as turns_s:
        wire = Wire(work_clock, ChannelService(node).subscribe, request)
        while not await node.publish(b"0", b"early"):
            pass
        assert not wire.sent
        while len(wire.sent) < 2:
            await asyncio.sleep(0)
    assert max(turns_s) <= LONGEST_S
    confirmation, message = wire.parsed(channel_pb2.SubscribeResponse)
    assert confirmation.HasField("header")
    assert message.messages[0].messages == [b"early"]
    wire.task.cancel()


async def test_messages_go_on_between_requests_that_follow_without_a_pause(
    node, work_clock: WorkClock, monkeypatch
) -> None:
    work_clock.charge(monkeypatch, Subscriber, "check", PIECE_S)
    first = channel_pb2.SubscribeRequest(channels=[b"news"])
    wire = Wire(work_clock, ChannelService(node).subscribe, first)
    await until(lambda: wire.sent)
    for request in range(20):
        names = [b"%d.%d" % (request, number) for number in range(50)]
        wire.requests.put_nowait(channel_pb2.SubscribeRequest(channels=names))
    assert await node.publish(b"news", b"1") == 1
    while not any(each.messages for each in wire.parsed(channel_pb2.SubscribeResponse)):
        await asyncio.sleep(0)
    assert not wire.requests.empty()
    wire.task.cancel()


async def test_earlier_messages_precede_the_error_of_a_refused_request(
    node, work_clock: WorkClock
) -> None:
    first = channel_pb2.SubscribeRequest(channels=[b"news"])
    wire = Wire(work_clock, ChannelService(node).subscribe, first)
    reads_on, send = asyncio.Event(), wire.send

    async def send_slowly(message) -> None:
        await send(message)
        await reads_on.wait()

    wire.send = send_slowly
    await until(lambda: wire.sent)
    assert await node.publish(b"news", b"1") == 1
    too_long = bytes(node.limits.channel_size_bytes_max + 1)
    wire.requests.put_nowait(channel_pb2.SubscribeRequest(channels=[too_long]))
    await until(wire.requests.empty)
    reads_on.set()
    with pytest.raises(RequestError, match="name of the channel"):
        await wire.task
    assert wire.parsed(channel_pb2.SubscribeResponse)[-1].messages[0].messages == [b"1"]
