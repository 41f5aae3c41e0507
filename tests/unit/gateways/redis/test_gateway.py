"""Redis clients of a member."""

import asyncio
from pathlib import Path

import pytest

from coordinator.access.logins import hash_password
from coordinator.gateways.redis import connection
from coordinator.gateways.redis.connection import Connection
from coordinator.node.channels.subscriber import Subscriber
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import (
    AddRole,
    AddUser,
    ChangePassword,
    EnableAuth,
    GrantPermission,
    GrantRole,
    RevokeRole,
)
from coordinator.state.model import Access, Permission
from tests.support.waiting import idle, until
from tests.unit.gateways.redis.conftest import WAIT_S, Members, Push, serving

NOT_ALLOWED = (
    b"-NOPERM this user has no permissions to access one of the channels used as arguments"
)


async def test_messages_between_members(members: Members) -> None:
    async with members.talk(0) as old, members.talk(1) as new, members.talk(1) as publisher:
        assert await old.ask("SUBSCRIBE", "news") == [b"subscribe", b"news", b":1"]
        assert (await new.ask("HELLO", "3"))[:4] == [b"server", b"redis", b"version", b"7.0.15"]
        assert await new.ask("PSUBSCRIBE", "n*") == [b"psubscribe", b"n*", b":1"]
        assert await publisher.ask("PUBLISH", "news", "one") == b":2"
        assert await old.read() == [b"message", b"news", b"one"]
        assert await new.read() == [b"pmessage", b"n*", b"news", b"one"]
        assert await publisher.ask("PUBSUB", "CHANNELS") == [b"news"]
        assert await publisher.ask("PUBSUB", "NUMSUB", "news", "x") == [b"news", b":1", b"x", b":0"]
        assert await publisher.ask("PUBSUB", "NUMPAT") == b":1"


@pytest.mark.ci
async def test_replies_keep_the_order_of_requests(members: Members) -> None:
    async with members.talk(0) as subscriber, members.talk(1) as client:
        await subscriber.ask("SUBSCRIBE", "a")
        for number in range(3_000):
            client.send("PUBLISH", "a", str(number))
            client.send("ECHO", str(number))
        client.send("QUIT")
        for number in range(3_000):
            assert await client.read() == b":1"
            assert await client.read() == str(number).encode()
        assert await client.read() == b"+OK"
        assert await client.read() == b""
        for number in range(3_000):
            assert await subscriber.read() == [b"message", b"a", str(number).encode()]


async def test_subscriptions_change_between_messages(members: Members) -> None:
    async with members.talk() as client:
        await client.ask("HELLO", "3")
        for _ in range(50):
            for words in (("PUBLISH", "a", "0"), ("SUBSCRIBE", "a"), ("PUBLISH", "a", "1")):
                client.send(*words)
            client.send("UNSUBSCRIBE", "a")
        for _ in range(50):
            assert await client.read() == b":0"
            assert await client.read() == [b"subscribe", b"a", b":1"]
            assert {str(await client.read()) for _ in range(2)} == {
                str(b":1"),
                str([b"message", b"a", b"1"]),
            }
            assert await client.read() == [b"unsubscribe", b"a", b":0"]


@pytest.mark.ci
async def test_messages_arrive_while_requests_are_always_in_progress(members: Members) -> None:
    async with members.talk() as client:
        await client.ask("HELLO", "3")
        await client.ask("SUBSCRIBE", "a")
        for _ in range(20):
            client.send("PUBLISH", "a", "x")
        seen = 0
        for _ in range(1_000):
            client.send("PUBLISH", "a", "x")
            seen += isinstance(await client.read(), Push)
        assert seen > 300


async def test_no_message_interrupts_the_replies_of_a_transaction(members: Members) -> None:
    async with members.talk(0) as client, members.talk(1) as publisher:
        await client.ask("HELLO", "3")
        await client.ask("SUBSCRIBE", "a")
        for _ in range(50):
            publisher.send("PUBLISH", "a", "x")
            for words in (("MULTI",), ("PUBLISH", "b", ""), ("PUBLISH", "a", ""), ("EXEC",)):
                client.send(*words)
        found = [await client.read() for _ in range(50 * (2 + 4))]
        assert found.count([b":0", b":1"]) == 50
        assert sum(isinstance(each, Push) for each in found) == 100


async def test_a_message_that_is_too_large(tmp_path: Path) -> None:
    async with (
        serving(tmp_path, Limits(request_size_bytes_max=100_000)) as members,
        members.talk() as client,
    ):
        refused = await client.ask("PUBLISH", "a", bytes(100_001))
        assert refused == b"-ERR a string has 1 byte too much, the limit is 97.7 KiB"
        refused = await client.ask("PUBLISH", "a" * 10, bytes(99_999))
        assert refused == b"-ERR the message has 9 bytes too much, the limit is 97.7 KiB"
        assert (await client.ask("PUBLISH", "a" * 2_000, "")).startswith(b"-ERR the name")
        assert await client.ask("PING") == b"+PONG"


async def test_a_client_that_reads_nothing_is_disconnected(tmp_path: Path) -> None:
    async with (
        serving(tmp_path, Limits(subscriber_unread_bytes_max=1_000_000)) as members,
        members.talk(0) as slow,
        members.talk(0) as prompt,
        members.talk(1) as publisher,
    ):
        for client in (slow, prompt):
            await client.ask("SUBSCRIBE", "a")
        sent = 0
        async with asyncio.timeout(WAIT_S):
            while await publisher.ask("PUBLISH", "a", bytes(200_000)) == b":2":
                sent += 1
                assert len((await prompt.read())[2]) == 200_000
        assert sent > 5
        assert members.bus.nodes[0].measures.subscribers_cut_off == 1
        got = 0
        async with asyncio.timeout(WAIT_S):
            while data := await slow.reader.read(1 << 20):
                got += len(data)
        assert got < 200_000 * sent


async def test_a_client_that_reads_no_replies_has_to_wait(members: Members) -> None:
    async with members.talk() as client:
        request = b"*2\r\n$4\r\nECHO\r\n$100000\r\n" + bytes(100_000) + b"\r\n"
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                for _ in range(1_000):
                    client.writer.write(request)
                    await client.writer.drain()
        async with members.talk() as other:
            assert await other.ask("PING") == b"+PONG"
        assert await client.read() == bytes(100_000)


async def test_clients_that_send_http_are_disconnected(members: Members) -> None:
    for sent in (b"POST / HTTP/1.1\r\n", b"GET / HTTP/1.1\r\nHost: x\r\nPUBLISH a b\r\n"):
        async with members.talk(1) as subscriber, members.talk(0) as client:
            await subscriber.ask("SUBSCRIBE", "a")
            client.writer.write(sent + b"PUBLISH a b\r\n")
            while await client.read():
                pass
            async with members.talk(0) as other:
                assert await other.ask("PUBLISH", "a", "c") == b":1"
            assert await subscriber.read() == [b"message", b"a", b"c"]


async def test_the_number_of_connections_is_limited(tmp_path: Path) -> None:
    async with (
        serving(tmp_path, Limits(), redis_connections_max=1) as members,
        members.talk() as first,
    ):
        assert await first.ask("PING") == b"+PONG"
        async with members.talk() as second:
            assert await second.read() == b"-ERR max number of clients reached"
            assert await second.read() == b""


async def test_a_client_that_does_not_log_in_is_disconnected(tmp_path: Path) -> None:
    async with (
        serving(tmp_path, Limits(), Timing(client_greeting_ms=300)) as members,
        members.talk() as early,
    ):
        assert await early.ask("PING") == b"+PONG"
        await members.change(
            AddUser("root", hash_password("secret")),
            GrantRole("root", "root"),
            EnableAuth(b"secret"),
        )
        async with members.talk() as silent, members.talk() as root:
            root.send("AUTH", "root", "secret")
            root.send("PUBLISH", "a", bytes(100_000))
            assert await root.read() == b"+OK"
            assert await root.read() == b":0"
            assert await silent.read() == b""
            await idle(0.3)
            assert await root.ask("PING") == b"+PONG"


async def test_users(members: Members) -> None:
    async with members.talk(0) as early, members.talk(0) as prepared, members.talk(0) as ann:
        await early.ask("SUBSCRIBE", "a.1")
        assert await prepared.ask("AUTH", "ann", "secret") == b"+OK"
        await members.change(
            AddUser("root", "hash"),
            GrantRole("root", "root"),
            *(AddUser(name, hash_password("secret")) for name in ("ann", "default")),
            AddRole("a"),
            GrantRole("ann", "a"),
            GrantPermission("a", Permission(b"/channels/a.", b"/channels/a/", Access.READ_WRITE)),
            EnableAuth(b"secret"),
        )
        assert await early.read() == b"" and await prepared.read() == b""
        assert await ann.ask("PUBLISH", "a.1", "") == b"-NOAUTH Authentication required."
        assert (await ann.ask("HELLO", "3")).startswith(b"-NOAUTH HELLO must be called")
        assert (await ann.ask("AUTH", "ann", "wrong")).startswith(b"-WRONGPASS")
        assert (await ann.ask("HELLO", "3", "AUTH", "ann", "secret"))[5] == b":3"
        assert await ann.ask("PUBLISH", "a.1", "") == b":0"
        assert await ann.ask("SUBSCRIBE", "a.1", "b") == NOT_ALLOWED
        assert await ann.ask("PSUBSCRIBE", "*") == NOT_ALLOWED
        assert await ann.ask("PSUBSCRIBE", "a.*") == [b"psubscribe", b"a.*", b":1"]
        assert await ann.ask("PUBLISH", "b", "") == NOT_ALLOWED
        async with members.talk(1) as other:
            assert await other.ask("AUTH", "secret") == b"+OK"
            assert await other.ask("PUBSUB", "NUMPAT") == b":0"
            assert await other.ask("RESET") == b"+RESET"
            assert await other.ask("PING") == b"-NOAUTH Authentication required."
            other.writer.write(b"*11\r\n")
            assert b"unauthenticated multibulk length" in await other.read()
        await members.change(ChangePassword("ann", hash_password("new")))
        assert await ann.read() == b""


async def test_rights_to_shard_channels_and_to_other_clients(
    members: Members, tmp_path: Path
) -> None:
    await members.change(
        *(AddUser(name, hash_password("secret")) for name in ("root", "ann")),
        GrantRole("root", "root"),
        AddRole("a"),
        GrantRole("ann", "a"),
        GrantPermission("a", Permission(b"/channels/a.", b"/channels/a/", Access.READ_WRITE)),
        EnableAuth(b"secret"),
    )
    async with members.talk() as root, members.talk() as ann, members.talk() as losing:
        for talk, name in ((root, "root"), (ann, "ann"), (losing, "ann")):
            assert await talk.ask("AUTH", name, "secret") == b"+OK"
        assert await ann.ask("SSUBSCRIBE", "b") == await ann.ask("SPUBLISH", "b", "") == NOT_ALLOWED
        assert await losing.ask("SSUBSCRIBE", "a.1") == [b"ssubscribe", b"a.1", b":1"]
        await root.ask("HELLO", "3")
        await root.ask("SSUBSCRIBE", "b")
        assert await root.ask("PUBSUB", "SHARDCHANNELS") == [b"a.1", b"b"]
        assert await ann.ask("PUBSUB", "SHARDCHANNELS") == [b"a.1"]
        assert await ann.ask("PUBSUB", "SHARDNUMSUB", "b") == [b"b", b":0"]
        for request in ("CLIENT LIST", "CLIENT KILL USER root"):
            assert (await ann.ask(*request.split())).startswith(b"-NOPERM")
        assert b" user=ann " in await ann.ask("CLIENT", "INFO")
        assert (await root.ask("CLIENT", "LIST")).count(b" user=ann ") == 2
        await members.change(RevokeRole("ann", "a"))
        assert await losing.read() == b""
        assert await root.ask("CLIENT", "KILL", "USER", "ann") == b":1"
        assert await ann.read() == b""
    await members.hosted[0].access.audit.close()
    entries = (tmp_path / f"audit{members.ports[0]}.log").read_text().splitlines()
    (killed,) = [entry for entry in entries if "kill Redis clients" in entry]
    assert '"root"' in killed and '"127.0.0.1"' in killed


@pytest.mark.parametrize("last", ["fits", "x" * 10_000], ids=["all", "the last is refused"])
async def test_many_subscriptions_are_made_in_short_turns(
    members: Members, work_clock, monkeypatch, last: str
) -> None:
    work_clock.charge(monkeypatch, Subscriber, "check", 0.001)
    node, names = members.bus.nodes[0], [str(number) for number in range(300)]
    async with members.talk() as client:
        with work_clock.turns() as turns_s:
            client.send("SUBSCRIBE", *names, last)
            client.send("PING")
            while not await node.publish(b"0", b"early"):
                pass
            assert node.measures.subscriptions < len(names)
            assert [(await client.read())[1].decode() for _ in names] == names
        assert max(turns_s) < 0.02
        found = await client.read()
        assert found[1] == b"fits" if last == "fits" else found.startswith(b"-ERR")
        assert await client.read() == [b"message", b"0", b"early"]
        assert await client.read() == [b"pong", b""]


async def test_any_password_is_accepted_while_authentication_is_off(members: Members) -> None:
    async with members.talk() as client:
        assert await client.ask("AUTH", "secret") == b"+OK"
        assert await client.ask("PUBLISH", "a", "") == b":0"


async def execute(client, texts) -> None:
    """Publishes messages in a transaction, without reading the reply to `EXEC`."""
    await client.ask("MULTI")
    for text in texts:
        client.send("PUBLISH", "a", text)
    assert {await client.read() for _ in texts} == {b"+QUEUED"}
    client.send("EXEC")


async def test_a_long_transaction_runs_in_short_turns(members, work_clock, monkeypatch) -> None:
    work_clock.charge(monkeypatch, Connection, "reply_with", 0.0001)
    async with members.talk() as client:
        with work_clock.turns() as turns_s:
            await execute(client, [b""] * 900)
            assert await client.read() == [b":0"] * 900
    assert max(turns_s) < 0.03 and sum(turns_s) > 0.08


async def test_transactions_of_closed_connections_are_limited(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(connection, "UNANSWERED_MAX", 10)
    published, waiting = asyncio.Future(), set()
    reply_with, texts = Connection.reply_with, [bytes(6000)] * 200

    def reply_late(self, *_):
        waiting.add(self)
        reply_with(self, published)

    monkeypatch.setattr(Connection, "reply_with", reply_late)
    async with serving(tmp_path, Limits(published_size_bytes_max=2_000_000)) as members:
        for _ in range(2):
            async with members.talk() as client:
                await execute(client, texts)
                assert await client.reader.readline() == b"*200\r\n"
        abandoned = waiting.pop()._owner.abandoned
        await until(lambda: len(abandoned) == 2)
        async with members.talk() as client:
            await execute(client, texts)
            assert (await client.read()).startswith(b"-EXECABORT")
            published.set_result(0)
            await until(lambda: not abandoned)
            await execute(client, texts)
            assert await client.read() == [b":0"] * 200


@pytest.mark.parametrize("stays", [True, False])
async def test_a_long_transaction_is_published_whole(members: Members, stays: bool) -> None:
    texts = [b"%d" % number for number in range(2500)]
    async with members.talk(1) as subscriber:
        await subscriber.ask("SUBSCRIBE", "a")
        async with members.talk() as client:
            await execute(client, texts)
            client.send("PING")
            if stays:
                assert await client.read() == [b":1"] * len(texts)
                assert await client.read() == b"+PONG"
            else:
                await client.reader.readline()
        assert [(await subscriber.read())[2] for _ in texts] == texts


async def test_a_transaction_is_limited_by_its_size(tmp_path: Path) -> None:
    limits = Limits(published_size_bytes_max=2_000_000)
    message = bytes(1_000_000 - 3 * 64 - len("PUBLISHa"))
    async with serving(tmp_path, limits) as members, members.talk() as client:
        for too_large in (True, False):
            await client.ask("MULTI")
            for _ in range(2):
                assert await client.ask("PUBLISH", "a", message) == b"+QUEUED"
            if too_large:
                assert b"published_size_bytes_max" in await client.ask("PING")
                assert (await client.ask("EXEC")).startswith(b"-EXECABORT")
        assert await client.ask("EXEC") == [b":0", b":0"]
