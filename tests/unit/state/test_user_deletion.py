"""A new user with the name of a deleted user inherits nothing that the deleted user owned."""

import msgspec
import pytest

from coordinator.state.accounts import stored_account
from coordinator.state.commands import (
    AddUser,
    ChangePassword,
    DeleteUser,
    GrantRole,
    RequestId,
    SessionClose,
    SessionOpen,
    Txn,
    Write,
)
from coordinator.state.copy_on_write import CopyOnWriteMap
from coordinator.state.digest import encode
from coordinator.state.machine import StateMachine
from coordinator.state.model import DELETED, IDENTITY_VERSION, User
from coordinator.state.results import Code, Failure
from tests.unit.state.users import change, run, with_ann
from tests.unit.work.costs import MIB, measured


@pytest.mark.parametrize(
    "use", [SessionClose(1, None, "ann"), Write(Txn((), ()), RequestId(1, 1, 0), "ann")]
)
def test_sessions_stay_but_not_for_the_new_user(use) -> None:
    machine = with_ann(IDENTITY_VERSION)
    change(machine, DeleteUser("ann"), AddUser("ann"))
    assert run(machine, use).code is Code.PERMISSION_DENIED
    assert machine.session(1) is not None and machine.session(2).author == "root"
    copy = StateMachine()
    copy.restore(StateMachine.prepare(machine.capture().encode()))
    assert copy.digest() == machine.digest()
    assert not isinstance(run(machine, SessionClose(1, None, "root")), Failure)


def test_a_session_that_was_proposed_before_the_deletion_is_refused() -> None:
    machine = with_ann(IDENTITY_VERSION)
    change(machine, DeleteUser("ann"))
    assert run(machine, SessionOpen(3, 1000, None, (), "ann")).code is Code.PERMISSION_DENIED


def test_a_user_owns_what_was_written_after_it_was_added() -> None:
    machine = with_ann(IDENTITY_VERSION)
    written = machine.revision
    change(machine, ChangePassword("ann", "new"), GrantRole("ann", "root"))
    assert machine.accounts.owns("ann", written)
    change(machine, DeleteUser("ann"))
    assert not machine.accounts.owns("ann", written)
    change(machine, AddUser("ann"))
    assert not machine.accounts.owns("ann", written) and machine.accounts.owns("ann", written + 1)


def test_members_of_version_2_get_the_same_state() -> None:
    machine = with_ann(2)
    change(machine, DeleteUser("ann"), AddUser("ann", "hash"))
    assert machine.session(1).author == "ann"
    ann = machine.accounts.user("ann")
    assert encode(stored_account(ann)) == msgspec.msgpack.encode(["ann", "hash", [], ann.epoch])
    assert stored_account(User("ann", created_revision=1)) != stored_account(User("ann"))


def test_the_sessions_of_others_are_not_looked_at(monkeypatch) -> None:
    machine = with_ann(IDENTITY_VERSION)
    run(machine, *(SessionOpen(id, 1000, None, (), "root") for id in range(3, 2000)))
    copy = StateMachine()
    copy.restore(StateMachine.prepare(machine.capture().encode()))
    monkeypatch.delattr(CopyOnWriteMap, "above")
    for each in machine, copy:
        with measured(calls_max=1000, bytes_max=MIB):
            assert [session.id for session in each.sessions_of("ann", 0)] == [1]
            change(each, DeleteUser("ann"))
        assert not list(each.sessions_of("ann", 0)) and each.session(1).author == DELETED
        assert [session.id for session in each.sessions_of("root", 1997)] == [1998, 1999]
