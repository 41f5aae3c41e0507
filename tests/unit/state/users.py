"""Creates users, and acts as them."""

from coordinator.state.commands import (
    AddUser,
    ChangeAccounts,
    EnableAuth,
    GrantRole,
    Put,
    RequestId,
    SessionOpen,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM
from tests.unit.state.workload import bundle


def run(machine: StateMachine, *commands):
    return machine.apply(bundle(commands)).outcomes[-1].result


def change(machine: StateMachine, *changes) -> None:
    run(machine, *(ChangeAccounts(each, SYSTEM) for each in changes))


def with_ann(version: int) -> StateMachine:
    machine = StateMachine()
    run(machine, UseVersion(version))
    change(machine, AddUser("root"), GrantRole("root", "root"), AddUser("ann"), EnableAuth(b"key"))
    run(machine, SessionOpen(1, 1000, None, (), "ann"), SessionOpen(2, 1000, None, (), "root"))
    run(
        machine, Write(Txn((), ()), RequestId(1, 1, 0), "ann"), Write(Put(b"k", b""), author="root")
    )
    return machine
