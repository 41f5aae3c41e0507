"""A restored cluster does not have the sessions of the original cluster, but their keys stay for a while."""

import pytest

from coordinator.state import former_sessions
from coordinator.state.commands import (
    AddRole,
    AddUser,
    ChangeAccounts,
    ConsulSessionOpen,
    CreateZnode,
    EnableAuth,
    EntryPut,
    EntryTxn,
    GrantPermission,
    GrantRole,
    LeaderElected,
    MountZnodes,
    Put,
    RequestId,
    ResumeZnodes,
    SessionClose,
    SessionExpire,
    SessionOpen,
    Txn,
    UseVersion,
    Verb,
    Write,
    WriteZnodes,
)
from coordinator.state.consul.sessions import WITHOUT_TTL_MS, record_key
from coordinator.state.machine import StateMachine
from coordinator.state.model import VERSION, Access, Acl, Permission, is_system
from coordinator.state.results import Code, Problem, ZnodeError
from tests.unit.state.former_sessions import NOW_MS, restored, run
from tests.unit.state.loading import load

EPHEMERAL = CreateZnode(b"/e", b"", (Acl(31, "world", "anyone"),), 1)


def acquire(key, session):
    return Write(EntryTxn((), (EntryPut(key, b"", session, verb=Verb.LOCK),)))


@pytest.fixture
def old():
    machine = StateMachine()
    for command in LeaderElected(1, 8), UseVersion(VERSION), MountZnodes(b"/zk"):
        run(machine, command)
    run(machine, SessionOpen(7, 5_000, 100, (("name", "x"),), "ann"))
    return machine


def test_keys_move_unchanged_to_a_session_that_nobody_can_renew(old):
    run(old, Write(Put(b"k", b"v", 7)))
    before, new = old.get(b"k"), restored(old)
    (successor,), kv = new.sessions(), new.get(b"k")
    assert is_system(successor) and kv.session == successor.id != 7
    assert (successor.ttl_ms, successor.disconnect_grace_ms, successor.author) == (
        5_000,
        None,
        "ann",
    )
    assert dict(successor.metadata) == {"name": "x", "coordinator.restored": "7"}
    assert (kv.value, kv.mod_revision, kv.version) == (b"v", before.mod_revision, 1)
    assert list(restored(load(list(new.capture().encode()))).sessions()) == [successor]
    run(new, SessionExpire(2, (successor.id,)))
    assert new.get(b"k") is None


def test_no_command_can_use_an_old_session(old):
    run(old, WriteZnodes((EPHEMERAL,), session=7))
    new = restored(old)
    put, revision = Put(b"new", b"", 7), new.revision
    for command in Write(put), Write(Txn((), (put, put))), SessionClose(7), ResumeZnodes(7):
        assert run(new, command).code is Code.SESSION_NOT_FOUND
    assert run(new, WriteZnodes((EPHEMERAL,), (), 7, 1)).error is ZnodeError.SESSION_EXPIRED
    assert run(new, acquire(b"lock", 7)).problems == ((0, Problem.NO_SESSION),)
    assert new.revision == revision and new.get(b"/zk/e").session not in (0, 7)


def test_a_session_without_keys_leaves_nothing(old):
    run(old, ConsulSessionOpen(8, 5_000, record=b"{}"))
    new = restored(old)
    assert (new.session_count, new.get(record_key(8))) == (0, None)


def test_a_successor_session_does_not_take_the_id_of_another_session(old):
    taken = former_sessions._successor_id(7)
    run(old, SessionOpen(taken, 9_000))
    run(old, Write(Put(b"a", b"", 7)))
    run(old, Write(Put(b"b", b"", taken)))
    new = restored(old)
    assert [new.session(new.get(key).session).ttl_ms for key in (b"a", b"b")] == [5_000, 9_000]
    assert new.session(taken) is None


@pytest.mark.parametrize(("ttl_ms", "left_ms"), [(20_000, 20_000), (WITHOUT_TTL_MS, 1)])
def test_a_lock_of_consul_is_released_with_its_delay(old, ttl_ms, left_ms):
    run(old, ConsulSessionOpen(8, ttl_ms, record=b'{"lock_delay_ns": 2000000000}'))
    run(old, acquire(b"lock", 8))
    new, later_ms = restored(old), NOW_MS + 86_400_000
    successor = new.session(new.get(b"lock").session)
    assert successor.ttl_ms == left_ms and new.get(record_key(8)) is None
    run(new, ConsulSessionOpen(9, 20_000, record=b"{}"))
    assert run(new, acquire(b"lock", 9)).problems == ((0, Problem.OTHER_HOLDER),)
    run(new, SessionExpire(2, (successor.id,)), later_ms)
    assert new.get(b"lock").session == 0
    assert run(new, acquire(b"lock", 9), later_ms + 1_999).problems == ((0, Problem.DELAYED),)
    assert run(new, acquire(b"lock", 9), later_ms + 2_000).succeeded


def test_only_its_author_gets_the_result_of_a_numbered_write_again(old):
    changes = [AddUser("root"), GrantRole("root", "root"), AddRole("all")]
    changes.append(GrantPermission("all", Permission(b"", b"", Access.READ_WRITE)))
    for name in "ann", "bob":
        changes += AddUser(name), GrantRole(name, "all")
    for change in *changes, EnableAuth(b"s" * 32):
        run(old, ChangeAccounts(change))
    put = Put(b"q/", b"", sequence=True)
    first = run(old, Write(put, RequestId(7, 1), "ann"))
    new = restored(old)
    digest = new.digest()
    assert run(new, Write(put, RequestId(7, 1), "ann")) == first
    assert run(new, Write(put, RequestId(7, 1), "bob")).code is Code.REQUEST_FORGOTTEN
    assert run(new, Write(put, RequestId(7, 2, 2), "ann")).code is Code.REQUEST_FORGOTTEN
    assert new.digest() == digest, "earlier releases refuse all of these"
