"""The same conversations with a member and with a real Redis server, reply by reply."""

import random
from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.thoroughness import share
from tests.unit.gateways.redis.conftest import Members, Push, Talk

SCRIPTS: tuple[tuple[str, ...], ...] = (
    (
        "PING",
        "PING a b",
        "ping x",
        "foo a 'b c'",
        'echo "a\\x41\\n"',
        "ECHO",
        "SELECT 1",
        "SELECT 99",
    ),
    ("SELECT x", "SELECT -1", "CLIENT GETNAME", "CLIENT SETNAME me", "CLIENT GETNAME", "CLIENT"),
    ("CLIENT FOO", "CLIENT SETNAME", "CLIENT SETNAME 'a b'", "CLIENT NO-EVICT on", "COMMAND FOO"),
    ("SUBSCRIBE a b a", "PUBLISH a x", "PING", "PING x", "FOO", "PUBSUB CHANNELS", "HELLO 3"),
    ("UNSUBSCRIBE", "UNSUBSCRIBE x y", "PUNSUBSCRIBE", "PING", "QUIT"),
    ("HELLO 4", "HELLO x", "HELLO 3 FOO", "HELLO 3 AUTH a", "HELLO 2 SETNAME 'a b'"),
    ("AUTH", "AUTH a b c", "AUTH default x", "PUBLISH a", "subscribe", "PUBSUB"),
    ("PUBSUB FOO", "PUBSUB NUMPAT x", "PUBSUB CHANNELS a b", "PUBSUB NUMSUB", "RESET", "RESET x"),
    ("MULTI", "PUBLISH a b", "PING", "EXEC", "EXEC", "DISCARD", "MULTI", "MULTI", "DISCARD"),
    ("MULTI", "FOO", "EXEC", "MULTI x", "MULTI", "PUBLISH a", "EXEC", "MULTI", "DISCARD"),
    (
        "SSUBSCRIBE",
        "SPUBLISH a",
        "SPUBLISH a x",
        "SUNSUBSCRIBE",
        "SUNSUBSCRIBE x",
        "PUBSUB SHARDNUMSUB",
        "PUBSUB SHARDCHANNELS a b",
    ),
    (
        "SSUBSCRIBE a",
        "SPUBLISH a x",
        "SUBSCRIBE a",
        "UNSUBSCRIBE a",
        "PING",
        "RESET",
        "PUBSUB SHARDNUMSUB a",
    ),
    (
        "HELLO 3 FOO",
        "MULTI",
        "SSUBSCRIBE a",
        "SPUBLISH a b",
        "SUNSUBSCRIBE a",
        "EXEC",
        "PUBSUB SHARDCHANNELS",
    ),
    (
        "CLIENT LIST x",
        "CLIENT LIST TYPE",
        "CLIENT LIST TYPE x",
        "CLIENT LIST TYPE master",
        "CLIENT LIST ID",
        "CLIENT LIST ID x",
        "CLIENT LIST ID 999999",
        "CLIENT INFO x",
    ),
    (
        "CLIENT KILL",
        "CLIENT KILL x",
        "CLIENT KILL x y",
        "CLIENT KILL ID 0",
        "CLIENT KILL ID x",
        "CLIENT KILL ID 999999",
        "CLIENT KILL ID 999999 TYPE",
        "CLIENT KILL TYPE x",
        "CLIENT KILL USER x",
        "CLIENT KILL SKIPME x",
        "CLIENT KILL LADDR x",
        "CLIENT KILL TYPE normal",
    ),
)

NAMES = ("a", "b", "ab", "", "a*", "[")
PATTERNS = ("*", "a*", "?", "[ab]", "[^a]*", "\\a", "a[", "")


def flat(reply: Any) -> Any:
    """Returns a reply unchanged, and a push message as a tuple.

    Either server may send a push message before or after a reply.
    """
    return tuple(reply) if isinstance(reply, Push) else reply


async def both(ours: Talk, theirs: Talk, request: str, count: int = 1) -> None:
    """Sends a line to both servers, and compares the replies, in any order if there are several."""
    found = []
    for talk in (ours, theirs):
        talk.writer.write(request.encode() + b"\r\n")
        found.append([flat(await talk.read()) for _ in range(count)])
    if request.endswith("UNSUBSCRIBE"):
        # Redis ends subscriptions in any order, so the remaining counts may be paired with different channel names.
        found = [[sorted(map(repr, part)) for part in zip(*each, strict=True)] for each in found]
    mine, real = (sorted(each, key=repr) for each in found)
    assert mine == real, request


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script[0])
async def test_scripts(members: Members, redis_port: int, script: Sequence[str]) -> None:
    async with members.talk() as ours, Talk(redis_port) as theirs:
        for request in script:
            await both(ours, theirs, request, 3 if request == "SUBSCRIBE a b a" else 1)


class Conversation:
    """Random requests of two clients; knows how many replies and messages each one gets."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self.protocol = chance.choice((2, 3))
        self.channels: set[str] = set()
        self.patterns: set[str] = set()
        self.shards: set[str] = set()

    def change(self) -> tuple[str, int]:
        """Returns a request of the subscriber, and how many replies it gets."""
        of = self._chance.choice
        kind = of(
            (
                "SUBSCRIBE",
                "PSUBSCRIBE",
                "UNSUBSCRIBE",
                "PUNSUBSCRIBE",
                "SSUBSCRIBE",
                "SUNSUBSCRIBE",
                "PING",
            )
        )
        if kind == "PING":
            return "PING x", 1
        known = self.patterns if kind.startswith("P") else self.channels
        if kind in ("SSUBSCRIBE", "SUNSUBSCRIBE"):
            known = self.shards
        names = [of(PATTERNS if kind.startswith("P") else NAMES) for _ in range(of((1, 1, 2)))]
        if "UN" not in kind:
            known.update(names)
        elif of((True, False)):
            names, count = [], max(len(known), 1)
            known.clear()
            return kind, count
        else:
            known.difference_update(names)
        return " ".join([kind, *(f'"{name}"'.replace("\\", "\\\\") for name in names)]), len(names)


@pytest.mark.parametrize("seed", range(share(20)))
async def test_random_conversations(members: Members, redis_port: int, seed: int) -> None:
    chance = random.Random(seed)
    talk = Conversation(chance)
    async with (
        members.talk(0) as ours,
        members.talk(1) as our_publisher,
        Talk(redis_port) as theirs,
        Talk(redis_port) as their_publisher,
    ):
        if talk.protocol == 3:
            for client in (ours, theirs):
                await client.ask("HELLO", "3")
        for _ in range(40):
            if chance.random() < 0.5:
                await both(ours, theirs, *talk.change())
                continue
            channel, message = chance.choice(NAMES), str(chance.random())
            kind = chance.choice(("PUBLISH", "SPUBLISH"))
            mine = await our_publisher.ask(kind, channel, message)
            assert mine == await their_publisher.ask(kind, channel, message), channel
            found = []
            for client in (ours, theirs):
                got = [flat(await client.read()) for _ in range(int(mine[1:]))]
                found.append(sorted(got, key=repr))
            assert found[0] == found[1]
        for request in (
            "PUBSUB NUMPAT",
            "PUBSUB NUMSUB a b ab",
            "PUBSUB SHARDNUMSUB a b ab",
            "PUBSUB SHARDCHANNELS b*",
        ):
            await both(our_publisher, their_publisher, request)


SAME_FIELDS = b"name flags db sub psub ssub multi cmd user redir resp".split()


@pytest.mark.parametrize("protocol", ["2", "3"])
async def test_clients_are_listed_and_killed(
    members: Members, redis_port: int, protocol: str
) -> None:
    seen = []
    for port in (members.ports[0], redis_port):
        async with Talk(port) as admin, Talk(port) as subscriber, Talk(port) as busy:
            await admin.ask("HELLO", protocol, "SETNAME", "admin")
            for request in ("SELECT 3", "SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a"):
                await subscriber.ask(*request.split())
            for request in ("MULTI", "PING"):
                await busy.ask(request)
            found: list[Any] = []
            for request in ("CLIENT LIST TYPE pubsub", "CLIENT INFO", "CLIENT LIST"):
                listed = await admin.ask(*request.split())
                rows = [
                    dict(field.split(b"=") for field in line.split())
                    for line in listed.removeprefix(b"txt:").splitlines()
                ]
                found += [
                    listed.startswith(b"txt:"),
                    [[row[name] for name in SAME_FIELDS] for row in rows],
                ]
            found.append(list(rows[0]))
            assert rows[0][b"laddr"] == b"127.0.0.1:%d" % port
            found.append(await admin.ask("CLIENT", "KILL", "TYPE", "pubsub", "USER", "default"))
            found.append(await admin.ask("CLIENT", "KILL", rows[2][b"addr"]))
            found += [await subscriber.read(), await busy.read()]
            found.append(await admin.ask("CLIENT", "KILL", "ID", rows[0][b"id"]))
            for request in ("MULTI", "PING", "CLIENT KILL SKIPME no", "EXEC"):
                found.append(await admin.ask(*request.split()))
            seen.append([*found, await admin.read()])
    assert seen[0] == seen[1]
