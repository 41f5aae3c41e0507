"""The quotas of prefixes and users."""

import asyncio
import random

import pytest

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.node.reads.watches import Filter
from coordinator.shares import quota_table, quotas
from coordinator.state.commands import (
    ConsulSessionOpen,
    CreateZnode,
    DeleteRange,
    DeleteZnode,
    EntryDelete,
    EntryPut,
    EntryTxn,
    MountZnodes,
    Put,
    Range,
    RequestId,
    ResumeZnodes,
    Selector,
    SessionClose,
    Txn,
    Write,
    WriteZnodes,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Acl
from coordinator.state.view import with_prefix
from coordinator_common import quota_keys
from tests.support.bus import Bus
from tests.support.waiting import soon
from tests.unit.shares.conftest import opening, put, refused, run, teams, until_refused

pytestmark = pytest.mark.virtual_clock

OVER = "QUOTA_EXCEEDED"


async def test_keys_below_a_prefix():
    async with teams() as t:
        await put(t.ann, b"/a/q/old")
        await t.limit(b"/a/q/", keys=3)
        assert await until_refused(lambda n: put(t.ann, b"/a/q/%d" % n), OVER) == 2
        for user in (t.ann, t.root):
            with refused(OVER, "the quota of the prefix '/a/q/' allows 3 keys"):
                await put(user, b"/a/q/", sequence=True)
        await put(t.ann, b"/a/q/0", b"an overwrite")
        await put(t.ann, b"/a/q")
        old = DeleteRange(Selector(b"/a/q/old"))
        new, newer = Put(b"/a/q/new", b""), Put(b"/a/q/newer", b"")
        for txn in (
            Txn((), (old, old, new, newer)),
            Txn((), (old,), (new,)),
            Txn((), (Txn((), (new,), (old,)),)),
        ):
            with refused(OVER):
                await run(t.ann, Write(txn))
        await run(t.ann, Write(Txn((), (old, new))))
        await t.root.quotas.delete(b"/a/q/", "", soon())
        await run(t.ann, Write(newer))


async def test_bytes_below_nested_prefixes_without_users():
    async with teams(()) as t:
        await t.limit(b"/a/", size_bytes=100)
        await t.limit(b"/a/b/", size_bytes=20)
        await put(t.node, b"/a/b/1", b"x" * 14)
        with refused(OVER, "'/a/b/' allows 20 bytes"):
            await put(t.node, b"/a/b/1", b"x" * 15)
        with refused(OVER, "'/a/' allows 100 bytes"):
            await put(t.node, b"/a/1", b"x" * 77)
        await put(t.node, b"/a/1", b"x" * 76)
        await t.limit(b"/a/", size_bytes=1)
        await put(t.node, b"/a/1", b"less")


async def test_writes_in_progress_count_until_they_end():
    async with teams() as t:
        await t.limit(b"/a/", keys=5)
        await t.limit(user="ann", sessions=2)
        work = [put(t.ann, b"/a/%d" % n) for n in range(20)] + [
            run(t.ann, opening()) for _ in range(9)
        ]
        await asyncio.gather(*work, return_exceptions=True)
        assert [each.used for each in t.ann.quotas.visible()] == [
            {"keys": 5, "size_bytes": 20},
            {"sessions": 2, "watches": 0},
        ]
        await run(t.ann, Write(DeleteRange(with_prefix(b"/a/"))))
        assert await until_refused(lambda n: put(t.ann, b"/a/%d" % n), OVER) == 5


async def test_a_repeated_write_learns_that_it_was_applied():
    async with teams() as t:
        await t.limit(b"/a/", keys=1)
        await run(t.ann, session := opening())
        write = Write(Put(b"/a/", b"", sequence=True), RequestId(session.id, 1))
        assert await run(t.ann, write) == await run(t.ann, write)


async def test_sessions_and_watches_of_a_user():
    async with teams() as t:
        await t.limit(user="ann", sessions=1, watches=2)
        await run(t.ann, session := opening())
        with refused(OVER, "the quota of the user 'ann' allows 1 sessions"):
            await run(t.ann, opening())
        await run(t.bob, opening())
        await run(t.ann, SessionClose(session.id))
        await run(t.ann, opening())
        stream, watched = t.ann.open_watch_stream(), Filter(Selector(b"/a/"))
        assert await until_refused(lambda n: stream.create(n, watched, 2), OVER) == 2
        stream.cancel(0)
        stream.create(0, watched, 2)


@pytest.mark.ci
async def test_writes_per_second():
    async with teams() as t:
        await run(t.ann, session := opening())
        await t.limit(user="ann", writes_per_s=10)
        for pause_s, writes in ((0, 10), (0.55, 5), (60, 10)):
            await asyncio.sleep(pause_s)
            assert await until_refused(lambda _: put(t.ann, b"/a/1"), OVER) == writes
        await put(t.bob, b"/b/1")
        await run(t.ann, SessionClose(session.id))


async def test_a_rate_of_0_freezes_the_users_keys():
    async with teams() as t:
        await put(t.ann, b"/a/1", b"value")
        await t.limit(user="ann", writes_per_s=0)
        with refused(OVER):
            await put(t.ann, b"/a/1", b"")
        with refused(OVER):
            await run(t.ann, Write(DeleteRange(Selector(b"/a/1"))))


async def test_znodes_and_the_sessions_of_consul():
    async with teams() as t:
        await run(t.root, MountZnodes(b"/a/zk"))
        await t.limit(b"/a/", keys=2)
        await t.limit(user="ann", sessions=1)
        create = CreateZnode(b"/n", b"", (Acl(31, "world", "anyone"),), mode=2)
        assert await until_refused(lambda _: run(t.ann, WriteZnodes((create,))), OVER) == 2
        assert await until_refused(lambda n: run(t.ann, ConsulSessionOpen(n + 1, 9000)), OVER) == 1
        await t.limit(user="ann", writes_per_s=0)
        await run(t.ann, ResumeZnodes(1))


@pytest.mark.parametrize("protocol", ["consul", "zookeeper"])
async def test_a_key_that_is_deleted_and_written_again_makes_no_room(protocol):
    async with teams() as t:
        await run(t.root, MountZnodes(b"/a/zk"))
        await put(t.ann, b"/a/zk/old", bytes(1000))
        await t.limit(b"/a/", keys=1)
        old, new, acl = b"/a/zk/old", b"/a/zk/new", (Acl(31, "world", "anyone"),)
        steps = EntryDelete(Selector(old)), EntryPut(old, bytes(1000)), EntryPut(new, b"")
        ops = DeleteZnode(b"/old"), CreateZnode(b"/old", b"", acl), CreateZnode(b"/new", b"", acl)
        command = Write(EntryTxn((), steps)) if protocol == "consul" else WriteZnodes(ops)
        assert await until_refused(lambda _: run(t.ann, command), OVER) == 0


async def test_no_quota_keeps_quotas_from_being_changed():
    async with teams() as t:
        await t.limit(b"/", keys=0)
        await t.limit(user="root", writes_per_s=0)
        await t.limit(user="ann", watches=1)
        await t.root.quotas.delete(b"", "root", soon())


async def test_users_see_only_what_concerns_them():
    async with teams() as t:
        for prefix in (b"/", b"/a/x", b"/b/"):
            await t.limit(prefix, keys=9)
        for name in ("ann", "bob"):
            await t.limit(user=name, watches=1)
        await put(t.bob, b"/b/1", b"x" * 1000)
        assert [each[:2] for each in t.ann.quotas.visible()] == [(b"/a/x", ""), (b"", "ann")]
        assert [each.user async for each in t.ann.quotas.usage()] == ["ann"]
        assert [(each.user, each.keys) async for each in t.root.quotas.usage()] == [
            ("root", 5),
            ("bob", 1),
        ]
        with refused("PERMISSION_DENIED"):
            await t.ann.quotas.delete(b"", "ann", soon())
        with refused("LOGIN_REQUIRED"):
            await anext(UserNode(t.node, "").quotas.usage())
        with refused("LOGIN_REQUIRED"):
            UserNode(t.node, "").quotas.visible()


@pytest.mark.parametrize(
    ("prefix", "user", "limits", "reason"),
    [
        (b"", "", {"keys": 1}, "INVALID_ARGUMENT"),
        (b"/a/", "ann", {"keys": 1}, "INVALID_ARGUMENT"),
        (b"/a/", "", {}, "INVALID_ARGUMENT"),
        (b"/a/", "", {"sessions": 1}, "INVALID_ARGUMENT"),
        (b"/a/", "", {"keys": -1}, "INVALID_ARGUMENT"),
        (b"a" * 9000, "", {"keys": 1}, "LIMIT_EXCEEDED"),
        (b"", "anne", {"sessions": 1}, "USER_NOT_FOUND"),
    ],
    ids=range(7),
)
async def test_invalid_quotas(prefix, user, limits, reason):
    async with teams() as t:
        with pytest.raises(RequestError) as raised:
            await t.limit(prefix, user, **limits)
        assert raised.value.reason == reason


async def test_quotas_need_all_members():
    async with Bus("ab", version=2) as bus:
        with refused("OLD_VERSION"):
            await UserNode(bus.nodes[0], "").quotas.put(b"/a/", "", {"keys": 1}, soon())


@pytest.mark.parametrize(
    "value", [b"", b"\xff", b'{"keys":-1}', b'{"keys":"1"}', b"[" * 250, b"[" * 9999], ids=range(6)
)
async def test_a_faulty_value_is_no_quota(value):
    async with teams() as t:
        await t.limit(b"/a/", keys=0)
        await t.limit(b"/b/", keys=0)
        await put(t.root, quota_keys.PREFIXES + b"/a/", value)
        await put(t.root, quota_keys.USERS + b"\xff", value)
        assert [each.prefix for each in t.root.quotas.visible() if each.limits] == [b"/b/"]
        await put(t.ann, b"/a/1")


@pytest.mark.parametrize("seed", range(3))
async def test_sizes_are_right_although_keys_change_while_they_are_measured(seed, monkeypatch):
    monkeypatch.setattr(quota_table, "PAGE_KEYS", 3)
    chance, prefixes = random.Random(seed), (b"/", b"/1", b"/2", b"/22")

    async def change(t):
        key = b"/%d" % chance.randrange(300)
        if chance.random() < 0.2:
            await run(t.node, Write(DeleteRange(with_prefix(key))))
        else:
            await put(t.node, key, b"x" * chance.randrange(9))

    async with teams(()) as t:
        for step in range(200):
            await change(t)
            if step == 80:
                for prefix in prefixes:
                    await t.limit(prefix, keys=1000)
            if step == 150:
                t.node.restore(0, 0, StateMachine.prepare(list(t.state.capture().encode())))
            if step > 80:
                t.node.shares.quotas.measure()
        await asyncio.sleep(5)
        found = t.root.quotas.visible()
        assert len(found) == len(prefixes)
        for quota in found:
            kvs = t.state.range(Range(with_prefix(quota.prefix))).kvs
            size = sum(len(kv.key) + len(kv.value) for kv in kvs)
            assert quota.used == {"keys": len(kvs), "size_bytes": size}


async def test_an_examination_has_the_fullest_quotas_that_its_user_may_see():
    async with teams() as t:
        await put(t.ann, b"/a/1")
        await t.limit(b"/a/", keys=4)
        await t.limit(b"/a/closed/", keys=0)
        await t.limit(b"/b/", keys=1)
        await t.limit(user="ann", sessions=2)
        await run(t.ann, opening())
        found = (await t.ann.examine(1)).quotas
        assert [(q.prefix, q.user, q.resource, q.used, q.limit) for q in found] == [
            ("", "ann", "sessions", 1, 2),
            ("/a/", "", "keys", 1, 4),
        ]


async def test_the_number_of_quotas_of_each_kind_is_limited(monkeypatch):
    monkeypatch.setattr(quotas, "QUOTAS_MAX", 1)
    async with teams() as t:
        for first, second in ((b"/a/", ""), (b"/b/", "")), ((b"", "ann"), (b"", "bob")):
            limit = "keys" if first[0] else "sessions"
            await t.limit(*first, **{limit: 1})
            with pytest.raises(RequestError, match="the number of such quotas"):
                await t.limit(*second, **{limit: 1})
            await t.limit(*first, **{limit: 2})
