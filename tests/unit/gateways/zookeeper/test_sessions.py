"""Sessions: their timeouts, moves to other nodes, ends, and read-only mode."""

import asyncio

import pytest

from coordinator.gateways.zookeeper.protocol import Error, Op
from coordinator.state.commands import SessionClose, SessionOpen
from tests.support.waiting import idle, until
from tests.unit.gateways.zookeeper.conftest import serving
from tests.zookeeper.messages import create, read

PING = (Op.PING, b"")
EXISTS = read(Op.EXISTS, b"/a")


@pytest.fixture
async def quick():
    async with serving(zookeeper_session_timeout_ms_min=500) as members:
        yield members


async def test_timeouts_are_negotiated(members):
    for asked, given in [(-1, 4_000), (9_000, 9_000), (1 << 30, 40_000)]:
        talk = await members.connect(timeout_ms=asked)
        assert talk.timeout_ms == members.bus.nodes[0].state.session(talk.session).ttl_ms == given
    assert len(talk.greeting) == 37
    assert len((await members.connect(read_only=None)).greeting) == 36


async def test_a_session_moves_and_its_old_connection_can_not_write(members):
    old = await members.connect()
    await old.do(create(b"/a", flags=1))
    new = await members.connect(1, old, zxid=old.zxid)
    assert (new.session, new.password) == (old.session, old.password)
    assert (await old.ask(create(b"/b"))).error == Error.SESSION_MOVED
    assert await old.read() is None
    await new.do(EXISTS, create(b"/b"))
    await members.connect(1, old)
    assert await new.read() is None


async def test_only_the_password_resumes_a_session(members):
    talk = await members.connect()
    await members.propose(SessionOpen(7, 60_000))
    for fields in ({"password": bytes(16)}, {"session": 5}, {"session": -5}, {"session": 7}):
        refused = await members.connect(1, talk, **fields)
        assert refused.greeting and (refused.timeout_ms, refused.session) == (0, 0)
        assert await refused.read() is None
    await talk.do(create(b"/a"))
    metadata = repr(members.bus.nodes[0].state.session(talk.session))
    assert talk.password.hex() not in metadata


@pytest.mark.parametrize("restores", [1, 2])
async def test_after_a_restore_a_client_hears_of_its_expiry_once_its_znodes_are_gone(
    members, restores
):
    bus, talk, absent = members.bus, await members.connect(), await members.connect()
    await talk.do(create(b"/a", flags=1))
    await absent.do(create(b"/b", flags=1))
    for _ in range(restores):
        await bus.restore()
    assert (await members.connect(1, talk, password=absent.password)).timeout_ms == 0
    assert bus.nodes[0].state.get(b"/zk/a") is not None
    bus.held, entries = True, len(bus.log)
    attempts = [asyncio.create_task(members.connect(member, talk)) for member in (0, 1)]
    await until(lambda: len(bus.log) == entries + 2)
    assert not any(each.done() for each in attempts)
    bus.held = False
    bus.commit()
    for refused in [*await asyncio.gather(*attempts), await members.connect(1, talk)]:
        assert refused.greeting and refused.timeout_ms == 0
    assert [bool(bus.nodes[1].state.get(key)) for key in (b"/zk/a", b"/zk/b")] == [False, True]


async def test_a_node_that_is_behind_catches_up_before_it_serves(members):
    bus, talk = members.bus, await members.connect()
    await members.connect(1)
    bus.behind.add(2)
    await talk.do(create(b"/a"))
    moving = asyncio.create_task(members.connect(1, talk))
    await idle(0.05)
    assert not moving.done()
    bus.behind.clear()
    bus.commit()
    await (await moving).do(EXISTS)


async def test_a_client_from_the_future_is_refused(members):
    assert (await members.connect(zxid=1 << 40)).greeting is None
    assert members.bus.nodes[0].state.session_count == 0


async def test_closing_deletes_ephemeral_znodes(members):
    talk, other = await members.connect(), await members.connect()
    await talk.do(create(b"/a", flags=1), (Op.CLOSE_SESSION, b""))
    assert await talk.read() is None
    assert (await other.ask(EXISTS)).error == Error.NO_NODE


async def test_a_session_that_was_ended_elsewhere_reads_nothing(members):
    talk = await members.connect()
    await members.propose(SessionClose(talk.session))
    assert await talk.ask(EXISTS) is None


@pytest.mark.ci
async def test_requests_keep_a_session_and_silence_ends_it(quick):
    talk, state = await quick.connect(1, timeout_ms=500), quick.bus.nodes[0].state
    await talk.do(create(b"/a", flags=1))
    for body in [PING] * 4 + [EXISTS] * 4:
        await idle(0.16)
        await talk.do(body)
    assert await talk.read() is None
    await until(lambda: state.session(talk.session) is None)
    assert state.get(b"/zk/a") is None


async def test_a_client_is_not_reassured_by_a_node_that_is_cut_off(quick):
    idler, reader = [await quick.connect(1, timeout_ms=900) for _ in range(2)]
    await idler.do(create(b"/a"))
    quick.bus.cut.add((2, 1))
    await idle(0.2)
    idler.send(PING)
    while await reader.ask(EXISTS) is not None:
        assert quick.bus.nodes[0].state.session(reader.session) is not None
        await idle(0.02)
    assert await idler.read() is None
    assert quick.metric("disconnects_total", 1, reason="no_leader") == 2


async def test_read_only_mode(quick):
    talk = await quick.connect()
    await talk.do(create(b"/a"))
    quick.bus.elect(None)
    for reader in [await quick.connect(1, each, read_only=True) for each in (None, talk)]:
        assert reader.greeting[-1] == 1
        await reader.do(EXISTS, PING)
        assert (await reader.ask(create(b"/b"))).error == Error.NOT_READ_ONLY
    assert await quick.word("isro") == "ro"
    quick.bus.elect(1)
    assert await reader.read() is None
    assert (await quick.connect(1, talk, read_only=True)).session == talk.session


async def test_requests_wait_while_a_node_lacks_news(members):
    bus, reader, writer = members.bus, await members.connect(1), await members.connect(1)
    bus.elect(None)
    bus.make_stale(2)
    reader.send(EXISTS)
    writer.send(create(b"/b"), (Op.SYNC, b"\0\0\0\1/"))
    await until(lambda: bus.nodes[1]._proposals.open_count)
    assert (await members.connect(1)).greeting is None
    bus.elect(1)
    await (await members.connect()).do(create(b"/a"))
    bus.make_current(2)
    assert [(await talk.read()).error for talk in (reader, writer, writer)] == [Error.OK] * 3
    bus.make_stale(2, behind=True)
    assert await reader.read() is None
