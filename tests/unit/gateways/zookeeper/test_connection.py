"""Tests the order of requests, replies and events, and how misbehaving clients are treated."""

import asyncio
import random

import pytest

from coordinator.gateways.zookeeper import connection, reads
from coordinator.gateways.zookeeper.protocol import Error, Op
from coordinator.gateways.zookeeper.replies import STAT
from coordinator.settings.core import Timing
from coordinator.state.results import Stat
from coordinator.state.znodes.events import EventType
from tests.support.waiting import until
from tests.unit.gateways.zookeeper.conftest import Event, Reply, serving
from tests.zookeeper.messages import (
    OPEN_ACL,
    create,
    delete,
    fields,
    multi,
    read,
    request,
    set_data,
)

GET = read(Op.GET_DATA, b"/a")
LARGE = b"x" * 1_000_000


@pytest.mark.ci
async def test_alternating_reads_and_writes_keep_their_order_and_share_entries(members, work_clock):
    # With a real clock, the speed of the machine would decide how many writes are proposed together.
    talk = await members.connect(1)
    await talk.do(create(b"/a"))
    entries = len(members.bus.log)
    talk.send(*(body for n in range(200) for body in (set_data(b"/a", b"%d" % n), GET)))
    replies = [await talk.read() for _ in range(400)]
    assert [reply.xid for reply in replies] == list(range(2, 402))
    assert [reply.data for reply in replies[1::2]] == [b"%d" % n for n in range(200)]
    assert len(members.bus.log) - entries < 30


async def test_an_event_follows_the_read_that_set_its_watch(members):
    talk = await members.connect()
    watch = read(Op.GET_DATA, b"/a", watch=True)
    talk.send(create(b"/a", b"0"), watch, set_data(b"/a", b"1"), watch, set_data(b"/a", b"2"))
    items = [await talk.read() for _ in range(7)]
    assert [getattr(item, "xid", "event") for item in items] == [1, 2, "event", 3, 4, "event", 5]
    assert (items[1].data, items[4].data) == (b"0", b"1")
    assert items[0].zxid == items[1].zxid < items[4].zxid < items[6].zxid


async def test_a_read_is_not_overtaken_after_a_refused_write(members):
    talk = await members.connect()
    talk.send(create(b"/a", b"0"), GET, create(b"/" + b"x" * 9000), set_data(b"/a", b"1"))
    replies = [await talk.read() for _ in range(4)]
    assert [reply.error for reply in replies] == [0, 0, Error.BAD_ARGUMENTS, 0]
    assert replies[1].data == b"0"


async def test_the_order_holds_when_the_leader_loses_writes(members):
    bus, talk = members.bus, await members.connect(1)
    bus.held = True
    talk.send(create(b"/a", b"0"), GET)
    await until(lambda: len(bus.log) > bus.committed)
    bus.lose()
    bus.elect(2)
    talk.send(set_data(b"/a", b"1"), GET, set_data(b"/a", b"2"), GET)
    await until(lambda: bus.nodes[1].open_proposals >= 3)
    bus.held = False
    bus.commit()
    replies = [await talk.read() for _ in range(6)]
    assert not any(reply.error for reply in replies)
    assert [reply.data for reply in replies[1::2]] == [b"0", b"1", b"2"]


async def test_an_event_comes_before_the_reply_that_shows_its_change(members):
    talk = await members.connect()
    await talk.do(create(b"/a"), read(Op.GET_DATA, b"/a", watch=True))
    assert await talk.ask(set_data(b"/a", b"1")) == Event(EventType.DATA_CHANGED, b"/a")


async def test_a_write_with_an_unknown_outcome_ends_the_connection(members):
    talk = await members.connect()
    members.bus.held = True
    talk.send(create(b"/a"))
    await until(lambda: len(members.bus.log) > members.bus.committed)
    members.bus.nodes[0].give_up()
    assert await talk.read() is None


@pytest.mark.parametrize(
    "sent", [fields(1 << 20), fields(-1), fields(b"abc"), b"GET / HTTP/1.1\r\n\r\n"]
)
async def test_an_invalid_frame_ends_the_connection_at_once(members, sent):
    for talk in (await members.connect(), await members.open()):
        talk.writer.write(sent)
        assert await talk.read() is None
    assert members.metric("disconnects_total", reason="invalid_frame") == 2


async def test_invalid_requests_get_zookeepers_errors(members):
    talk = await members.connect()
    for body, error in [
        ((Op.GET_DATA, fields(-2)), Error.MARSHALLING_ERROR),
        ((Op.CREATE, fields(b"/a", b"", (1 << 31) - 1)), Error.MARSHALLING_ERROR),
        (multi(multi()), Error.MARSHALLING_ERROR),
        (create(b"/a/"), Error.NO_NODE),
        (create(b"a"), Error.BAD_ARGUMENTS),
        (create(b"/\xff"), Error.BAD_ARGUMENTS),
        (read(Op.GET_DATA, b""), Error.NO_NODE),
        (read(Op.EXISTS, b"/" * 10_000, watch=True), Error.BAD_ARGUMENTS),
        ((Op.SYNC, fields(b"a")), Error.BAD_ARGUMENTS),
        ((Op.ADD_WATCH, fields(b"/", 7)), Error.BAD_ARGUMENTS),
        ((77, b""), Error.UNIMPLEMENTED),
    ]:
        assert (await talk.ask(body)).error == error, body
    assert await talk.read() is None


async def test_a_request_may_arrive_in_pieces(members):
    talk = await members.connect()
    for byte in request(1, *create(b"/a", None)) + request(2, *GET):
        talk.writer.write(bytes([byte]))
        await asyncio.sleep(0)
    assert [(await talk.read()).data for _ in range(2)] == [b"/a", None]


@pytest.mark.ci
async def test_a_client_that_does_not_read_gets_no_more_replies_made(members):
    talk, other = await members.connect(), await members.connect()
    await talk.do(create(b"/a", LARGE))
    talk.writer.transport.pause_reading()
    talk.send(*[GET] * 40)
    for _ in range(50):
        await other.do((Op.PING, b""))
    assert members.metric("requests_total") < 53 + 30
    talk.writer.transport.resume_reading()
    for _ in range(40):
        assert (await talk.read()).data == LARGE


async def test_a_multi_of_reads_has_a_bounded_reply(members):
    talk = await members.connect()
    await talk.do(create(b"/a", LARGE))
    reply = await talk.ask(multi(*[GET] * 1000, op=Op.MULTI_READ))
    assert reply == Reply(2, talk.zxid, Error.BAD_ARGUMENTS, b"")


@pytest.mark.ci
async def test_a_client_that_lets_events_pile_up_is_disconnected(members, monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_EVENTS_BYTES_MAX", 1 << 20)
    talk, path = await members.connect(), b"/" + b"x" * 8000
    await talk.do(create(path), (Op.ADD_WATCH, fields(b"/", 1)))
    talk.writer.transport.pause_reading()
    other = await members.connect()
    while not members.metric("disconnects_total", reason="too_slow"):
        await other.do(multi(*[set_data(path, b"")] * 100))


async def test_unfinished_requests_of_all_clients_are_bounded():
    settings = {
        "zookeeper_buffers_size_bytes_max": 1 << 20,
        "zookeeper_session_timeout_ms_min": 500,
    }
    async with serving(**settings) as members:
        small, large = await members.connect(), await members.connect()
        frame = request(1, *create(b"/a", LARGE))
        small.writer.write(frame[:300_000])
        large.writer.write(frame[:900_000])
        assert await large.read() is None
        small.writer.write(frame[300_000:])
        assert (await small.read()).data == b"/a"


async def test_a_connection_without_a_greeting_is_closed():
    timing = Timing(client_greeting_ms=50)
    async with serving(timing=timing, zookeeper_session_timeout_ms_min=500) as members:
        assert await (await members.open()).read() is None


@pytest.fixture
async def many_children(members, monkeypatch):
    """Gives /a many children of each kind. Returns two events: a listing sets the first, and waits for the second."""
    monkeypatch.setattr(reads, "CHILDREN_AT_ONCE", 2)
    talk, paused, going = await members.connect(), asyncio.Event(), asyncio.Event()
    await talk.do(*map(create, (b"/a", b"/a/b", b"/a/b/c", b"/a/b-")))
    for key in (b"/zk/a/implied/x", b"/zk/a/invalid/\1", b"/zk/a/\1", b"/zk/a0"):
        await members.put(key)

    class TimeSlicer:
        due = True

        def __init__(self, user): ...

        async def pause(self):
            paused.set()
            await going.wait()

    monkeypatch.setattr(reads, "TimeSlicer", TimeSlicer)
    monkeypatch.setattr(reads, "NAMES_PER_STEP", 1)
    return paused, going


@pytest.mark.parametrize("before", [[], [set_data(b"/a", b"")]], ids=["alone", "after a write"])
@pytest.mark.parametrize("after", [[], [create(b"/own")]], ids=["last", "before a write"])
async def test_many_children_are_listed_in_steps_and_of_one_revision(
    members, many_children, before, after
):
    (paused, going), talk, other = many_children, await members.connect(), await members.connect()
    talk.send(*before, read(Op.GET_CHILDREN2, b"/a", watch=True), *after, GET)
    await until(paused.is_set)
    await other.do(create(b"/a/new"), delete(b"/a/b-"))
    going.set()
    for _ in before:
        assert (await talk.read()).error == 0
    listing = await talk.read()
    assert listing.body[: -STAT.size] == fields([b"b", b"b-", b"implied"])
    assert Stat(*STAT.unpack(listing.body[-STAT.size :])).num_children == 3
    assert listing.zxid < other.zxid - 1, "it promises no event that follows it"
    assert await talk.read() == Event(EventType.CHILDREN_CHANGED, b"/a")
    assert [(await talk.read()).error for _ in (*after, GET)] == [0] * (len(after) + 1)


async def test_the_root_lists_its_built_in_child_among_many(members, many_children):
    many_children[1].set()
    reply = await (await members.connect()).ask(read(Op.GET_CHILDREN, b"/"))
    assert reply.body == fields([b"zookeeper", b"a", b"a0"])


async def test_cached_children_equal_fresh_ones_amid_random_changes(members, monkeypatch):
    chance, talk = random.Random(1), await members.connect()
    paths = [b"/a", b"/a/b", b"/a/b-", b"/a/b/c", b"/a/d"]
    for _ in range(80):
        path, dice = chance.choice(paths), chance.random()
        if dice < 0.15:
            await members.put(b"/zk" + path + chance.choice((b"", b"/\1")))
        else:
            unreadable = [(30, b"world", b"anyone")]
            change = delete(path) if dice < 0.6 else create(path)
            await talk.ask(
                (Op.SET_ACL, fields(path, unreadable if dice < 0.2 else OPEN_ACL, -1))
                if dice < 0.3
                else change
            )
        for path in paths[:2]:
            found = []
            for children_min in (0, 99):
                monkeypatch.setattr(reads, "CACHED_CHILDREN_MIN", children_min)
                reply = await talk.ask(read(Op.GET_CHILDREN2, path))
                found.append(
                    (reply.error, sorted(reply.body[: -STAT.size]), reply.body[-STAT.size :])
                )
            assert found[0] == found[1]


async def test_a_multi_of_reads_lists_a_bounded_number_of_children(members, monkeypatch):
    monkeypatch.setattr(reads, "MULTI_CHILDREN_MAX", 4)
    talk, listing = await members.connect(), read(Op.GET_CHILDREN, b"/")
    await talk.do(create(b"/a"), multi(listing, listing, op=Op.MULTI_READ))
    assert (await talk.ask(multi(*[listing] * 3, op=Op.MULTI_READ))).error == Error.BAD_ARGUMENTS


async def test_events_that_a_client_has_read_count_towards_no_limit(members, monkeypatch):
    monkeypatch.setattr(connection, "UNSENT_EVENTS_BYTES_MAX", 10_000)
    talk, path = await members.connect(), b"/" + b"x" * 1000
    await talk.do(create(path), (Op.ADD_WATCH, fields(b"/", 1)))
    for _ in range(5):
        talk.send(multi(*[set_data(path, b"")] * 8))
        assert [type(await talk.read()) for _ in range(9)] == [Event] * 8 + [Reply]
    assert not members.metric("disconnects_total", reason="too_slow")
