"""A command type without its own description is refused everywhere, even if its base class has a description."""

from typing import get_args
from unittest.mock import Mock

import msgspec
import pytest

from coordinator.access.changes import describe_command
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.state import accounts, commands
from coordinator.state.commands import (
    AddUser,
    ChangeAccounts,
    Command,
    DecodedProposal,
    DigestCheck,
    FreeCounters,
    LeaderCommand,
    LeaderElected,
    LocalChange,
    Op,
    Put,
    RemoveZnodes,
    SessionExpire,
    SessionOpen,
    SetRoles,
    TrimArchive,
    UseVersion,
    Write,
    ZnodeOp,
)
from coordinator.state.describing import CASES
from coordinator.state.machine import StateMachine
from coordinator.state.results import Code
from tests.support.bus import Bus
from tests.support.waiting import soon

OF_THE_LEADER = [
    SessionExpire(1, (7,)),
    LeaderElected(9, 1),
    DigestCheck(1),
    UseVersion(2),
    TrimArchive(()),
    FreeCounters(()),
    RemoveZnodes(()),
]


class Forgotten(msgspec.Struct, frozen=True, array_like=True, tag="forgotten"):
    pass


class LargerOpen(SessionOpen, frozen=True, array_like=True, tag="larger"):
    more: bytes = b""


class LargerWrite(Write, frozen=True, array_like=True, tag="larger"):
    more: bytes = b""


UNKNOWN = [Forgotten(), LargerOpen(1, 1000), LargerWrite(Put(b"a", b""))]


def family(*kinds):
    """Returns the types with all their subclasses in the product."""
    own = {kind for kind in kinds if kind.__module__.startswith("coordinator.")}
    return own.union(*(family(*kind.__subclasses__()) for kind in own))


def test_every_command_and_every_subclass_has_a_description():
    assert family(*get_args(Command)) == set(get_args(Command)) == set(CASES)


def test_the_descriptions_know_all_operations():
    # If you add a kind of operation, or a field with client data, review both modules named `describing`.
    data = {
        kind.__name__: " ".join(
            field.name for field in msgspec.structs.fields(kind) if "bytes" in str(field.type)
        )
        for kind in family(*get_args(Op), *get_args(ZnodeOp))
    }
    assert data == {
        **dict.fromkeys(["Put", "DetailedPut", "EntryPut"], "key value"),
        **dict.fromkeys(["Range", "EntryRead"], "delimiter start_after"),
        **dict.fromkeys(["DeleteRange", "EntryDelete", "Txn", "EntryTxn", "RestoringTxn"], ""),
        **dict.fromkeys(["CreateZnode", "SetZnodeData", "RestoreZnode"], "path data"),
        **dict.fromkeys(["DeleteZnode", "SetZnodeAcl", "CheckZnode"], "path"),
    }


def test_the_examples_are_all_commands_of_the_leader():
    assert {type(command) for command in OF_THE_LEADER} == set(get_args(LeaderCommand))


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        *((command, "PERMISSION_DENIED") for command in OF_THE_LEADER),
        *((command, "INTERNAL") for command in (*UNKNOWN, ChangeAccounts(Forgotten()))),
    ],
    ids=repr,
)
@pytest.mark.parametrize("method", ["propose", "offer"])
async def test_not_even_root_may_propose(command, reason, method):
    node = Mock(state=StateMachine())
    user = UserNode(node, "root")
    assert user.rights.root
    with pytest.raises(RequestError) as refused:
        await getattr(user, method)(command, soon())
    assert refused.value.reason == reason
    assert not node.method_calls


@pytest.mark.virtual_clock
@pytest.mark.parametrize("command", UNKNOWN, ids=repr)
async def test_the_gate_refuses_it(command):
    async with Bus("a") as bus:
        with pytest.raises(RequestError, match="no rule for the command"):
            await bus.nodes[0].propose(command, soon())


def test_every_change_of_accounts_can_be_applied():
    # `AddUser` also needs the revision of the store, so `Accounts` handles it before the table.
    assert {*accounts._CHANGES, AddUser, SetRoles} == set(get_args(LocalChange))


def test_the_audit_log_refuses_what_it_cannot_describe():
    with pytest.raises(RequestError, match="no rule for the command"):
        describe_command(Forgotten())


@pytest.mark.parametrize("command", UNKNOWN, ids=repr)
def test_it_is_not_applied(monkeypatch, command):
    state = StateMachine()
    decoded = 0, [DecodedProposal(1, 1, command)]
    monkeypatch.setattr(commands, "decode_commands", lambda entry: decoded)
    digest = state.digest()

    [outcome] = state.apply(b"").outcomes

    assert outcome.result.code is Code.UNDECODABLE
    assert state.digest() == digest
