"""Watches of all kinds, and how they are restored."""

import asyncio

import pytest

from coordinator.gateways.zookeeper import jute, replies, watches
from coordinator.gateways.zookeeper.protocol import Error, Op
from coordinator.settings.core import Limits
from coordinator.state.commands import Compact
from coordinator.state.znodes.events import EventType
from tests.support.waiting import until
from tests.unit.gateways.zookeeper.conftest import Event, serving
from tests.zookeeper.messages import create, delete, fields, multi, read, set_data, set_watches

CREATED, DELETED, CHANGED, CHILDREN = map(EventType, (1, 2, 3, 4))


def add_watch(path: bytes, *, recursive: bool):
    return Op.ADD_WATCH, fields(path, int(recursive))


async def restored(talk, body) -> list[Event]:
    talk.send(body)
    found = []
    while isinstance(item := await talk.read(), Event):
        found.append(item)
    assert item.error == 0
    return found


async def test_one_shot_watches_fire_once_for_any_interface(members):
    talk, other = await members.connect(1), await members.connect()
    assert (await talk.ask(read(Op.EXISTS, b"/a", watch=True))).error == Error.NO_NODE
    assert (await talk.ask(read(Op.GET_DATA, b"/b", watch=True))).error == Error.NO_NODE
    await talk.do(read(Op.GET_CHILDREN, b"/", watch=True))
    for key in (b"/zk/a", b"/zk/a", b"/zk/b"):
        await members.put(key)
    assert [await talk.read(), await talk.read()] == [(CREATED, b"/a"), (CHILDREN, b"/")]
    assert await talk.events() == []
    await talk.do(read(Op.GET_DATA, b"/a", watch=True), read(Op.GET_CHILDREN2, b"/a", watch=True))
    await other.do(delete(b"/a"))
    assert await talk.events() == [(DELETED, b"/a")]
    assert members.metric("watches", 1) == 0


async def test_persistent_and_recursive_watches(members):
    flat, deep, other = [await members.connect() for _ in range(3)]
    await flat.do(add_watch(b"/a", recursive=False))
    await deep.do(add_watch(b"/a", recursive=True), add_watch(b"/a/b", recursive=True))
    await other.do(create(b"/a"), create(b"/a/b"), set_data(b"/a/b", b""), create(b"/ab"))
    assert await flat.events() == [(CREATED, b"/a"), (CHILDREN, b"/a")]
    assert await deep.events() == [(CREATED, b"/a"), (CREATED, b"/a/b"), (CHANGED, b"/a/b")]
    assert (await deep.ask((Op.REMOVE_WATCHES, fields(b"/a", 4)))).error == Error.NO_WATCHER
    await deep.do((Op.CHECK_WATCHES, fields(b"/a", 5)), (Op.REMOVE_WATCHES, fields(b"/a", 3)))
    await other.do(set_data(b"/a", b""))
    assert (await flat.events(), await deep.events()) == ([(CHANGED, b"/a")], [])


async def test_clients_share_one_watch_and_one_encoding(members, monkeypatch):
    talks, encoded, encode = [await members.connect() for _ in range(5)], [], replies.event
    monkeypatch.setattr(replies, "event", lambda *all: encoded.append(all) or encode(*all))
    for talk in talks:
        await talk.do(add_watch(b"/", recursive=True))
    await members.put(b"/zk/a")
    assert [await talk.read() for talk in talks] == [(CREATED, b"/a")] * 5
    assert len(encoded) == 1
    for talk in talks:
        talk.writer.close()
    await until(lambda: members.metric("watches") == 0)


async def test_one_shot_watches_are_restored(members):
    old, other = await members.connect(), await members.connect()
    await old.do(*map(create, (b"/same", b"/changed", b"/gone", b"/parent")))
    await other.do(set_data(b"/changed", b""), delete(b"/gone"), create(b"/parent/new"))
    new = await members.connect(1, old)
    request = set_watches(
        old.zxid,
        data=[b"/same", b"/changed", b"/gone"],
        exists=[b"/parent/new", b"/later"],
        children=[b"/parent", b"/changed"],
    )
    assert await restored(new, request) == [
        (CHANGED, b"/changed"),
        (DELETED, b"/gone"),
        (CREATED, b"/parent/new"),
        (CHILDREN, b"/parent"),
    ]
    await other.do(delete(b"/same"), create(b"/later"), create(b"/changed/a"))
    assert await new.events() == [
        (DELETED, b"/same"),
        (CREATED, b"/later"),
        (CHILDREN, b"/changed"),
    ]


async def test_restored_watches_tell_nothing_of_znodes_that_the_client_may_not_read(members):
    old, other = await members.connect(), await members.connect()
    await other.do(create(b"/secret", acl=[(31, b"digest", b"ann:hash")]), create(b"/open"))
    new = await members.connect(1, old)
    request = set_watches(0, exists=[b"/secret", b"/open"])
    assert await restored(new, request) == [(CREATED, b"/open")]


async def test_a_multi_of_reads_sets_no_watch(members):
    talk = await members.connect()
    await talk.do(create(b"/a"), multi(read(Op.GET_DATA, b"/a", True), op=Op.MULTI_READ))
    assert members.metric("watches") == 0


@pytest.mark.ci
async def test_persistent_watches_get_what_they_missed_exactly_once(members):
    old, other = await members.connect(), await members.connect()
    await old.do(create(b"/a"), create(b"/b"))
    paths = [b"/a/%d" % number for number in range(600)]
    await other.do(create(b"/b/c"), *map(create, paths[:500]))
    new = await members.connect(1, old)
    other.send(*map(create, paths[500:]))
    found = await restored(new, set_watches(old.zxid, persistent=[b"/b"], recursive=[b"/a"]))
    for _ in paths[500:]:
        await other.read()
    assert found + await new.events() == [(CHILDREN, b"/b"), *((CREATED, path) for path in paths)]


async def test_a_replay_begins_where_history_does(members):
    talk = await members.connect()
    await talk.do(create(b"/a"), create(b"/b"))
    await members.propose(Compact(talk.zxid))
    await talk.do(create(b"/c"))
    assert await restored(talk, set_watches(1, recursive=[b"/"])) == [(CREATED, b"/c")]


async def test_watches_are_limited():
    async with serving(Limits(watches_max=4)) as members:
        talk = await members.connect()
        errors = [(await talk.ask(add_watch(b"/%d" % n, recursive=False))).error for n in range(5)]
        assert errors[0] == 0 and errors[-1] == Error.QUOTA_EXCEEDED
        await talk.do((Op.REMOVE_WATCHES, fields(b"/0", 3)), add_watch(b"/5", recursive=False))


async def test_a_replay_of_large_multis_lets_others_work(members, monkeypatch):
    monkeypatch.setattr(watches, "STEPS_PER_SLICE", 10)
    talk = await members.connect()
    await talk.do(create(b"/a"), *[multi(*[set_data(b"/a", b"")] * 10)] * 3)
    in_turn, counts, encode = [], [], replies.event

    def counting(*fields):
        if not in_turn:
            asyncio.get_running_loop().call_soon(in_turn.clear)
        in_turn.append(fields)
        counts.append(len(in_turn))
        return encode(*fields)

    monkeypatch.setattr(replies, "event", counting)
    found = await restored(talk, set_watches(talk.zxid - 3, persistent=[b"/a"]))
    assert (found, max(counts)) == ([(CHANGED, b"/a")] * 30, 10)


async def test_one_request_restores_more_watches_than_other_lists_have_items(members, monkeypatch):
    monkeypatch.setattr(jute, "ITEMS_MAX", 10)
    talk, paths = await members.connect(), [b"/%d" % number for number in range(500)]
    assert await restored(talk, set_watches(0, exists=paths)) == []
    await (await members.connect()).do(create(paths[-1]))
    assert await talk.events() == [(CREATED, paths[-1])]


async def test_watches_that_cannot_be_read_end_the_connection(members):
    op, body = set_watches(0, exists=[b"/a"])
    for size in 3, len(body) - 3:
        assert await (await members.connect()).ask((op, body[:size])) is None
