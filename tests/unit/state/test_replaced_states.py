import pytest

from coordinator.state.commands import (
    AddRole,
    AddUser,
    ChangeAccounts,
    Compact,
    DeleteRange,
    Put,
    RequestId,
    Selector,
    SessionOpen,
    TrimArchive,
    UseVersion,
    Write,
)
from coordinator.state.key_containers import PARTS
from coordinator.state.machine import StateMachine
from coordinator.state.replaced_states import ReplacedStates
from tests.unit.state.workload import bundle


@pytest.fixture
def machine() -> StateMachine:
    machine = StateMachine()
    machine.apply(
        bundle(
            [
                SessionOpen(1, 1000),
                *(Write(Put(b"%d/" % n, b"", 1, sequence=True), RequestId(1, n)) for n in range(9)),
                *(Write(Put(b"%d" % n, b"")) for n in range(9)),
                Write(DeleteRange(Selector(b"3"))),
                Write(Put(b"4", b"new")),
                UseVersion(3),
                *(Write(Put(b"/flags/a", b"")) for _ in range(3)),
                TrimArchive(((b"/flags/a", 22),)),
                ChangeAccounts(AddUser("ann")),
                ChangeAccounts(AddRole("ops")),
            ]
        )
    )
    return machine


def test_a_replaced_state_is_freed_in_steps(machine: StateMachine) -> None:
    replaced = ReplacedStates()
    assert not replaced.can_free and not replaced.free(1)
    parts = (machine._keyspace, machine._sessions, machine.accounts, machine.archive)
    replaced.add(*parts)
    containers = [container for part in parts for container in part.containers()]
    records = sum(map(len, containers))
    # Only the dicts of live keys may be empty: there are more of them than keys.
    assert sum(not container for container in containers) < PARTS and records > 50
    while replaced.can_free:
        replaced.free(7)
        left = sum(map(len, containers))
        assert records - left <= 7
        records = left
    assert not records


def test_a_captured_state_is_freed_after_the_capture(machine: StateMachine) -> None:
    whole = b"".join(machine.capture().encode())
    capture = machine.capture()
    machine.restore(StateMachine.prepare(StateMachine().capture().encode()))
    assert not machine.untidy and not machine.tidy(100)
    assert b"".join(capture.encode()) == whole
    assert machine.untidy
    while machine.tidy(100):
        pass
    assert not machine.untidy
    machine.apply(bundle([Write(Put(b"a", b"")), Compact(2)]))
    assert machine.untidy
