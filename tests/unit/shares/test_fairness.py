"""One user can't exhaust the resources that other users need, but a sole user may use all of them."""

import asyncio
from unittest.mock import Mock

import pytest

from coordinator.access.user_node import UserNode
from coordinator.node.reads.watches import Filter
from coordinator.node.writes import allowance
from coordinator.shares.connections import Connections
from coordinator.state import sessions
from coordinator.state.commands import (
    AddUser,
    Compact,
    DeleteRange,
    DeleteUser,
    GrantPermission,
    Put,
    Range,
    RequestId,
    Selector,
    SessionClose,
    Txn,
    Write,
)
from coordinator.state.model import SYSTEM, Access, Permission
from coordinator.state.results import Code
from coordinator.state.view import with_prefix
from tests.support.waiting import soon, until
from tests.unit.access.conftest import ACCOUNTS
from tests.unit.shares.conftest import opening, put, refused, run, teams, until_refused

pytestmark = pytest.mark.virtual_clock

ALONE = (*ACCOUNTS, DeleteUser("bob"), DeleteUser("eve"))
READ_A = GrantPermission("eve", Permission(b"/a/", b"/a0", Access.READ))


async def test_each_user_leaves_a_fifth_of_what_is_free():
    async with teams(sessions_max=100) as t:
        users = t.ann, t.bob, t.eve
        taken = [await until_refused(lambda _, u=user: run(u, opening())) for user in users[:2]]
        assert taken == [80, 16]
        await run(t.eve, opening())
        assert await until_refused(lambda _: run(t.root, opening()), "LIMIT_EXCEEDED") == 3
        for session in list(t.ann.state.sessions()):
            await run(t.ann, SessionClose(session.id))
        assert await until_refused(lambda _: run(t.bob, opening())) == 61
        assert t.node.shares.refusals == {"sessions": 3}


@pytest.mark.parametrize("accounts", [(), ALONE], ids=["no users", "one user"])
async def test_a_user_who_is_alone_gets_all(accounts):
    async with teams(accounts, sessions_max=20, watches_max=20) as t:
        assert await until_refused(lambda _: run(t.ann, opening()), "LIMIT_EXCEEDED") == 20
        stream = t.ann.open_watch_stream()
        for number in range(20):
            stream.create(number, Filter(Selector(b"/a/")), 2)
        assert t.ann.watches_full


async def test_equal_users_can_use_nearly_all():
    names = [f"u{number}" for number in range(25)]
    async with teams((*ACCOUNTS, *map(AddUser, names))) as t:
        pool = t.node.shares.pool("things", 1000)
        assert await until_refused(lambda number: pool.take(names[number % 25])) >= 990


async def test_sessions_in_progress_count():
    async with teams(sessions_max=50) as t:
        opened = [t.ann.propose(opening(), soon()) for _ in range(60)]
        await asyncio.gather(*opened, return_exceptions=True)
        assert t.state.session_count == 40


async def test_watches_and_subscriptions():
    async with teams(watches_max=50, subscriptions_max=50) as t:
        await t.change(
            GrantPermission("ann", Permission(b"/channels/", b"/channels0", Access.READ))
        )
        stream, subscriber = t.ann.open_watch_stream(), t.ann.open_subscriber(lambda: None)
        watched = Filter(Selector(b"/a/"))
        assert await until_refused(lambda n: stream.create(n, watched, 2)) == 40
        assert await until_refused(lambda n: subscriber.subscribe(b"%d" % n)) == 40
        assert (len(stream.watchers), subscriber.count) == (40, 40)
        t.bob.open_watch_stream().create(1, Filter(Selector(b"/b/")), 2)
        stream.close()
        subscriber.close()
        assert [pool.held for pool in t.node.shares.pools] == [{"bob": 1}, {}]


async def test_strangers_get_a_small_share_even_beside_one_user():
    async with teams(ALONE) as t:
        pool = t.node.shares.pool("things", 100)
        assert await until_refused(lambda _: pool.take("")) == 5


async def test_writes_in_progress():
    async with teams(proposals_max=100) as t:
        t.bus.held = True
        writes = []
        flood = Write(Put(b"/a/1", b""))
        taken = await until_refused(
            lambda _: writes.append(t.ann.offer(flood, soon())), "TOO_MANY_PROPOSALS"
        )
        assert taken == 90
        writes.append(t.bob.offer(Write(Put(b"/b/1", b"")), soon()))
        await t.bus.settle()
        t.bus.held = False
        t.bus.commit()
        await asyncio.gather(*writes)
        await run(t.ann, flood)


async def test_space():
    async with teams(state_size_bytes_max=1_000_000) as t:
        value = b"x" * 20_000
        await until_refused(lambda number: put(t.ann, b"/a/%d" % number, value))
        assert 750_000 < t.state.size_bytes < 850_000
        await put(t.bob, b"/b/1", value)
        await put(t.ann, b"/a/0", value[1:])
        session = opening()
        await run(t.ann, session)
        assert await until_refused(lambda _: run(t.ann, opening())) == allowance.SESSIONS_MAX - 1
        with refused("SHARE_EXCEEDED", "'ann' holds its fair share of the bytes of the state"):
            await run(t.ann, opening())
        await run(t.ann, Write(DeleteRange(with_prefix(b"/a/1")), RequestId(session.id, 1)))
        await run(t.root, Compact(t.state.revision))
        await put(t.ann, b"/a/1", value)


async def read_and_store(node, session, times=10):
    reads = Txn((), (Range(Selector(b"/a/1")),) * times)
    return (await node.propose(Write(reads, RequestId(session.id, 1)), soon())).result


async def test_stored_results_count_as_space():
    async with teams((*ACCOUNTS, READ_A), state_size_bytes_max=20 << 20) as t:
        await put(t.ann, b"/a/1", b"x" * 100_000)
        opened = [opening() for _ in range(30)]
        for session in opened:
            await run(t.eve, session)
        assert await until_refused(lambda number: read_and_store(t.eve, opened[number])) == 17
        await put(t.bob, b"/b/1")
        assert (await read_and_store(t.eve, opened[0])).succeeded, "a repetition gets its result"


async def test_stored_results_are_refused_beyond_the_quota_without_users():
    async with teams((), state_size_bytes_max=2 << 20) as t:
        await put(t.node, b"/a/1", b"x" * 100_000)
        opened = [opening() for _ in range(5)]
        for session in opened:
            await run(t.node, session)
        stored = await until_refused(lambda n: read_and_store(t.node, opened[n]), "SPACE_QUOTA")
        assert stored == 2


async def test_results_of_one_entry_are_limited_when_they_are_applied(monkeypatch):
    monkeypatch.setattr(sessions, "USER_RESULTS_SIZE_BYTES_MAX", 25_000)
    async with teams((*ACCOUNTS, READ_A)) as t:
        await put(t.ann, b"/a/1", b"x" * 1000)
        opened = [opening() for _ in range(6)]
        for session in opened:
            await run(t.ann, session)
        results = await asyncio.gather(*(read_and_store(t.ann, each) for each in opened))
        assert [getattr(each, "code", None) for each in results] == [None] * 3 + [
            Code.REQUEST_WINDOW
        ] * 3
        await run(t.ann, Write(Put(b"/a/2", b""), RequestId(opened[-1].id, 1)))
        await run(t.eve, session := opening())
        assert (await read_and_store(t.eve, session)).succeeded


async def test_sequence_counters_are_shared_and_freed(reported):
    async with teams(sequence_parents_max=20) as t:
        for _ in range(7):
            await put(t.ann, b"/a/0/", sequence=True)
        assert await until_refused(lambda n: put(t.ann, b"/a/%d/" % n, sequence=True)) == 16
        assert (await put(t.bob, b"/b/q/", sequence=True)).key == b"/b/q/0000000000"
        await run(t.ann, Write(DeleteRange(with_prefix(b"/a/"))))
        await until(lambda: t.state.sequence_parent_count == 1, 60)
        assert (await put(t.ann, b"/a/0/", sequence=True)).key == b"/a/0/0000000008"
        assert (await put(t.bob, b"/b/q/", sequence=True)).key == b"/b/q/0000000001"
    assert reported() == ["sequence counters"]


async def test_few_counters_are_never_freed():
    async with teams(sequence_parents_max=20) as t:
        await put(t.ann, b"/a/0/", sequence=True)
        await run(t.ann, Write(DeleteRange(with_prefix(b"/a/"))))
        await asyncio.sleep(12)
        assert (await put(t.ann, b"/a/1/", sequence=True)).key == b"/a/1/0000000000"


async def test_the_members_own_work_is_never_refused():
    async with teams(sessions_max=1) as t:
        await t.limit(b"/a/", keys=0)
        system = UserNode(t.node, SYSTEM)
        await put(system, b"/a/1")
        for _ in range(2):
            await run(system, opening())


async def test_a_full_port_evicts_only_strangers_beyond_their_share(reported):
    async with teams() as t:
        port, clients = (
            Connections(t.node.shares, 40, "connections_max"),
            [Mock() for _ in range(40)],
        )
        for client in clients:
            port.opened(client, "10.0.0.1")
        for number, client in enumerate(clients[:36]):
            port.claim(client, ("ann", "bob", "eve")[number % 3])
        # The two newest clients are within the share, and keep their time to log in.
        assert [port.make_room() for _ in range(3)] == [True, True, False]
        assert [each for each in clients if each.abort.called] == clients[36:38]
        assert reported("setting") == ["connections_max"]
