"""A logout ends one login for good, on all members, and what it stores is bounded."""

import asyncio

import pytest

from coordinator.access import api_tokens, logouts, tokens
from coordinator.access.logouts import Logouts
from coordinator.access.tokens import Kind
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.settings.core import Limits
from coordinator.state import commands as c
from coordinator.state.accounts import logouts_key
from coordinator.state.model import SYSTEM, VERSION
from coordinator_common import quota_keys
from tests.support.bus import Bus
from tests.support.waiting import soon, until
from tests.unit.access.conftest import ACCOUNTS

pytestmark = pytest.mark.virtual_clock

KEY = logouts_key("ann")
QUOTA_BYTES = 200_000


class Members:
    def __init__(self, bus: Bus) -> None:
        self.bus, self.node, self.state = bus, bus.nodes[0], bus.nodes[0].state
        self.audited = []
        self.logouts = [Logouts(node, self.audited.append) for node in bus.nodes]

    async def change(self, *changes: c.AccountChange) -> None:
        for each in changes:
            await self.node.propose(c.ChangeAccounts(each, SYSTEM), soon())

    async def write(self, op: c.Op) -> None:
        await self.node.propose(c.Write(op, author="root"), soon())

    def log_in(self, user: str = "ann", kind: Kind = Kind.NATIVE) -> str:
        """Returns a token. All tokens expire in the same millisecond."""
        return tokens.issue(
            self.state.accounts, user, 2**50, lambda: 0, kind=kind, revision=self.state.revision
        )

    async def log_out(self, token: str, member: int = 1) -> str:
        await self.logouts[member].log_out(token, soon())
        await self.bus.settle()
        return token

    def accept(self, token: str) -> set[bool]:
        """Returns the verdicts of all members, and of one that has just restarted."""
        return {
            bool(
                tokens.TokenVerifier(logged_out=each.include).user_of(
                    self.state.accounts, token, past_expiry=True
                )
            )
            for each in (*self.logouts, Logouts(self.node))
        }


@pytest.fixture
async def members():
    async with Bus("abc", Limits(state_size_bytes_max=QUOTA_BYTES)) as bus:
        members, tasks = Members(bus), []
        await members.node.propose(c.UseVersion(VERSION), soon())
        await members.change(*ACCOUNTS, c.EnableAuth(b"secret"))
        for node, each in zip(bus.nodes, members.logouts, strict=True):
            node.on_accounts_change(each.accounts_changed)
            tasks += map(asyncio.create_task, (each.follow(), each.keep()))
        yield members
        assert all(task.cancel() for task in tasks)


async def test_only_that_login_ends_however_its_token_is_spelled(members: Members) -> None:
    token, other = members.log_in(), members.log_in()
    assert members.accept("...." + token) == {True}
    for member in range(3):
        await members.log_out(token, member)
    assert members.accept(token) == members.accept("...." + token) == {False}
    assert members.accept(other) == {True}
    assert members.state.get(KEY).version == 1
    assert [(each.action, each.user) for each in members.audited] == [("log out", "ann")]


async def test_simultaneous_logouts_all_count_and_share_their_writes(members: Members) -> None:
    async def log_out(token: str, member: int) -> None:
        assert members.accept(await members.log_out(token, member)) == {False}

    await asyncio.gather(*(log_out(members.log_in(), n % 3) for n in range(60)))
    assert members.state.get(KEY).version < 10


async def test_the_expired_login_of_an_etcd_client_can_be_logged_out(members: Members) -> None:
    one, other = (
        tokens.issue(members.state.accounts, "ann", 1, lambda: 0, kind=Kind.ETCD) for _ in range(2)
    )
    await members.log_out(one)
    assert (members.accept(one), members.accept(other)) == ({False}, {True})


async def test_the_bound_revives_nothing_and_spares_others(members: Members, monkeypatch) -> None:
    monkeypatch.setattr(logouts, "LOGINS_MAX", 4)
    spared = [
        members.log_in("bob"),
        *(members.log_in("ann", kind) for kind in (Kind.ETCD, Kind.INTERNAL)),
    ]
    oldest, ended, sizes = members.log_in(), [], []
    await members.write(c.Put(b"/a", b""))
    for count in range(12):
        assert members.accept(oldest) == {count < 4}
        ended.append(await members.log_out(members.log_in(), count % 3))
        sizes.append(len(members.state.get(KEY).value))
    assert max(sizes) == sizes[3]
    assert all(members.accept(each) == {False} for each in ended)
    assert all(members.accept(each) == {True} for each in (*spared, members.log_in()))


@pytest.mark.parametrize("how", ["deleted", "garbled", "set back", "of another user"])
async def test_writing_the_key_neither_revives_nor_ends_a_login(members: Members, how: str) -> None:
    await members.log_out(members.log_in("bob"))
    await members.log_out(members.log_in())
    values = {
        "garbled": b"\xff",
        "set back": members.state.get(KEY).value,
        "of another user": members.state.get(logouts_key("bob")).value,
    }
    token = members.log_in()
    # The member that has served the logout is gone, so the others must repair the key.
    await Logouts(members.node).log_out(token, soon())
    right = members.state.get(KEY).value
    await members.write(
        c.Put(KEY, values[how]) if how in values else c.DeleteRange(c.Selector(KEY))
    )
    await until(lambda: (kv := members.state.get(KEY)) and kv.value == right)
    assert members.accept(token) == {False}


@pytest.mark.parametrize(
    "change", [c.ChangePassword("ann", "new"), c.DeleteUser("ann"), c.DisableAuth()]
)
async def test_a_record_goes_when_its_logins_have_ended_anyway(members: Members, change) -> None:
    token = await members.log_out(members.log_in())
    await members.change(change)
    await until(lambda: members.state.get(KEY) is None)
    await members.change(c.AddUser("ann"), c.EnableAuth(b"other"))
    assert (members.accept(token), members.accept(members.log_in())) == ({False}, {True})


async def test_no_quota_and_no_full_cluster_prevents_a_logout(members: Members) -> None:
    await members.write(c.Put(quota_keys.ROOT + b"users/ann", b'{"writes_per_s": 0}'))
    await members.write(c.Put(quota_keys.ROOT + b"prefixes//system/l", b'{"keys": 0}'))
    await members.write(c.Put(b"/large", bytes(QUOTA_BYTES)))
    with pytest.raises(RequestError) as refused:
        await members.write(c.Put(KEY, b"x"))
    assert refused.value.reason == "SPACE_QUOTA"
    for member in range(3):
        assert members.accept(await members.log_out(members.log_in(), member)) == {False}


async def test_a_logout_without_a_leader_fails_and_is_stored_later(members: Members) -> None:
    token = members.log_in()
    members.bus.elect(None)
    with pytest.raises(RequestError):
        await members.log_out(token)
    assert members.accept(token) == {True, False}
    members.bus.elect(1)
    await until(lambda: members.accept(token) == {False})


async def test_a_read_that_waits_is_checked_again(members: Members) -> None:
    wanted = members.state.revision + 1
    read = asyncio.create_task(
        UserNode(members.node, "ann").read(local=True, min_revision=wanted, deadline=soon())
    )
    await members.bus.settle()
    await members.log_out(members.log_in())
    with pytest.raises(RequestError, match="credentials have changed"):
        await read


async def test_what_is_no_login_stores_nothing(members: Members) -> None:
    for text in ("", "é", "x" * 80, tokens.seal(b"secret", b"ticket\0")):
        await members.log_out(text)
    _, secret = await api_tokens.create(UserNode(members.node, "root"), "ann", "", soon())
    for text, why in (secret, "token revoke"), ("." * 100_000 + members.log_in(), "size"):
        with pytest.raises(RequestError, match=why):
            await members.log_out(text)
    assert members.state.get(KEY) is None and not members.audited
