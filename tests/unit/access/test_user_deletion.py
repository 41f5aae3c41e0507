"""A user with many sessions is deleted in steps, and its streams end in steps."""

import asyncio
import contextlib

import msgspec
import pytest

from coordinator.access.identity import invalid_token
from coordinator.access.user_streams import UserStreams
from coordinator.errors import OutcomeUnknown
from coordinator.state import user_deletion
from coordinator.state.commands import (
    AddUser,
    ChangeAccounts,
    ChangePassword,
    DeleteUser,
    EnableAuth,
    GrantRole,
    SessionOpen,
    UseVersion,
    encode_bundle,
    encode_proposal,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import DELETED, SYSTEM, VERSION
from coordinator.state.results import Code, Done
from coordinator.work import jobs
from tests.support.bus import Bus
from tests.support.waiting import soon, until

STEP = 10


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(user_deletion, "STEP_SESSIONS", STEP)


def apply(state, command):
    return state.apply(encode_bundle([encode_proposal(1, 1, command)])).outcomes[0].result


def opens(user, ids):
    return [SessionOpen(id, 60_000, None, (), user) for id in ids]


def state_with(count, version=VERSION, user="ann"):
    state = StateMachine()
    changes = AddUser("root"), GrantRole("root", "root"), AddUser("ann"), EnableAuth(b"s" * 32)
    for command in (UseVersion(version), *(ChangeAccounts(each, SYSTEM) for each in changes)):
        apply(state, command)
    for command in opens(user, range(1, count + 1)):
        apply(state, command)
    return state


def deleted(state):
    return state.session_holdings.of(DELETED).count


@pytest.mark.parametrize(
    ("version", "count", "steps"),
    [(4, 35, [10, 20, 30, 35]), (4, 20, [10, 20]), (4, 10, [10]), (3, 35, [35])],
)
def test_each_command_takes_few_sessions_once_all_members_do_so(version, count, steps, monkeypatch):
    state, whole, found = state_with(count, version), state_with(count, version), []
    first = command = ChangeAccounts(DeleteUser("ann"), "root")
    while command is not None:
        assert state.accounts.user("ann") is not None
        command = user_deletion.next_step(command, apply(state, command))
        found.append(deleted(state))
    assert found == steps and state.accounts.user("ann") is None
    monkeypatch.setattr(user_deletion, "STEP_SESSIONS", count)
    assert apply(whole, first) == Done() and state.digest() == whole.digest()


def test_older_members_read_the_command_and_write_one_that_is_read():
    older = msgspec.defstruct("Older", [("name", str)], array_like=True, tag="ud")
    encode, decode = msgspec.msgpack.encode, msgspec.msgpack.decode
    assert decode(encode(DeleteUser("ann")), type=older) == older("ann")
    assert decode(encode(older("ann")), type=DeleteUser) == DeleteUser("ann")


@pytest.mark.parametrize(
    ("user", "author", "code"),
    [("root", "root", Code.ROOT_PROTECTED), ("ann", "ann", Code.PERMISSION_DENIED)],
)
def test_a_deletion_that_is_refused_takes_no_step(user, author, code):
    state = state_with(35, user=user)
    before = state.digest()
    assert apply(state, ChangeAccounts(DeleteUser(user), author)).code is code
    assert state.digest() == before


def test_a_user_does_not_outrun_its_deletion():
    state, command = state_with(35), ChangeAccounts(DeleteUser("ann"), "root")
    command = user_deletion.next_step(command, apply(state, command))
    for each in opens("ann", range(100, 100 + STEP)):
        apply(state, each)
    assert apply(state, command) == Done() and deleted(state) == 45


@pytest.mark.parametrize("member", [0, 1], ids=["leader", "follower"])
async def test_the_proposer_takes_all_steps(member):
    async with Bus("ab", version=VERSION) as bus:
        node, deadline = bus.nodes[member], asyncio.get_running_loop().time() + 5
        for command in (ChangeAccounts(AddUser("ann")), *opens("ann", range(1, 36))):
            await node.propose(command, deadline)
        outcome = await node.propose(ChangeAccounts(DeleteUser("ann")), deadline)
        assert outcome.result == Done() and node.state.accounts.user("ann") is None
        assert deleted(node.state) == 35


@pytest.mark.parametrize("member", [0, 1], ids=["leader", "follower"])
@pytest.mark.parametrize("end", ["deadline", "stop"])
async def test_a_deletion_that_ends_after_a_step_says_so(member, end, monkeypatch):
    async with Bus("ab", version=VERSION) as bus:
        node, deadline = bus.nodes[member], soon()
        for command in (ChangeAccounts(AddUser("ann")), *opens("ann", range(1, 36))):
            await node.propose(command, deadline)
        deleting = node.offer(ChangeAccounts(DeleteUser("ann")), deadline)
        # The first step is scheduled already. No further step is sent, as if there were no leader.
        monkeypatch.setattr(node._proposals, "schedule", lambda: None)
        await until(lambda: deleted(node.state) == STEP)
        if end == "stop":
            node._proposals.stop()
        else:
            node._proposals.expire(deadline)
        with pytest.raises(OutcomeUnknown, match="applied in part") as raised:
            await deleting
        assert "applied" not in raised.value.details


async def test_a_deletion_whose_author_loses_the_right_after_a_step_says_so():
    async with Bus("a", version=VERSION) as bus:
        node, changes = bus.nodes[0], (AddUser("root"), GrantRole("root", "root"), AddUser("ann"))
        for command in (*map(ChangeAccounts, changes), *opens("ann", range(1, 36))):
            await node.propose(command, soon())
        deleting = node.offer(ChangeAccounts(DeleteUser("ann")), soon())
        await node.offer(ChangeAccounts(EnableAuth(b"s" * 32)), soon())
        with pytest.raises(OutcomeUnknown, match="applied in part"):
            await deleting
        assert deleted(node.state) == STEP


async def test_many_streams_are_checked_in_steps_and_once(gated, work_clock, monkeypatch):
    monkeypatch.setattr(jobs, "TURN_SESSIONS", 2 * jobs.RECHECK_SESSIONS)
    streams, ended, valid = UserStreams(gated.node), [], True

    def identify(_):
        if valid:
            return "ann"
        work_clock.spend(1)
        raise invalid_token()

    with contextlib.ExitStack() as stack, work_clock.turns() as turns:
        for _ in range(200):
            stack.enter_context(streams.checked(None, identify, ended.append))
        with streams.checked(None, identify, lambda _: pytest.fail("it has ended by itself")):
            valid = False
            await gated.change(ChangePassword("ann", "new"), ChangePassword("ann", "newer"))
        await until(lambda: len(ended) == 200)
    assert max(turns) <= 4 and len(ended) == 200
