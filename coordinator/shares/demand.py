"""What a command may add to the state, as far as that is known before it is applied."""

from __future__ import annotations

from collections.abc import Iterator

from coordinator.state.commands import (
    ChangeAccounts,
    Command,
    Compact,
    CreateZnode,
    DeleteRange,
    DeleteZnode,
    LeaderCommand,
    MountZnodes,
    Op,
    Put,
    Range,
    RestoreZnode,
    ResumeZnodes,
    Selector,
    SessionClose,
    SessionOpen,
    SetAlarm,
    SetZnodeData,
    Txn,
    Write,
    WriteZnodes,
    ZnodeOp,
    unhandled,
)
from coordinator.state.machine import StateMachine
from coordinator.state.results import RangeResult
from coordinator.state.znodes.operations import SEQUENTIAL_MODES

SEQUENCE_DIGITS = 10
DELETED_KEYS_MAX = 1_000
"""Deleted keys of a transaction that are looked up to offset its puts."""

Change = tuple[bytes, int, int]
"""A key, and by how many keys and bytes of keys and values its change makes the state grow; may be negative."""


def changes_of(command: Command, state: StateMachine) -> list[list[Change]]:
    """Returns the changes of keys for each way in which a command may turn out. Leaves out those that only delete."""
    if isinstance(command, Write):
        op = command.op
        if isinstance(op, Put):
            return [[_written(op, state)]]
        if isinstance(op, Txn):
            return [_branch(op.success, state), _branch(op.failure, state)]
        return []
    if isinstance(command, WriteZnodes):
        return [_branch(tuple(_as_keys(command.ops, state.znodes.prefix)), state)]
    if isinstance(command, (MountZnodes, ResumeZnodes)):
        return []
    if isinstance(
        command, (SessionOpen, SessionClose, Compact, SetAlarm, ChangeAccounts, LeaderCommand)
    ):
        return []
    return unhandled(command, [])


def puts_in(op: Op) -> Iterator[Put]:
    """Yields the puts of an operation, in all of its branches."""
    if isinstance(op, Put):
        yield op
    elif isinstance(op, Txn):
        for inner in (*op.success, *op.failure):
            yield from puts_in(inner)


def _as_keys(ops: tuple[ZnodeOp, ...], prefix: bytes) -> Iterator[Op]:
    """Yields the puts and deletes that writes of znodes amount to."""
    for op in ops:
        if isinstance(op, (CreateZnode, SetZnodeData, RestoreZnode)):
            numbered = isinstance(op, CreateZnode) and op.mode in SEQUENTIAL_MODES
            yield Put(prefix + op.path, op.data or b"", sequence=numbered)
        elif isinstance(op, DeleteZnode):
            yield DeleteRange(Selector(prefix + op.path))


def _written(put: Put, state: StateMachine) -> Change:
    if put.sequence:
        key = put.key + b"0" * SEQUENCE_DIGITS
        return key, 1, len(key) + len(put.value)
    prev = state.get(put.key)
    if prev is None:
        return put.key, 1, len(put.key) + len(put.value)
    return put.key, 0, 0 if put.keep_value else len(put.value) - len(prev.value)


def _branch(ops: tuple[Op, ...], state: StateMachine) -> list[Change]:
    """Of inner transactions, only what adds counts, as it is not known which of their branches run."""
    changes = [_written(op, state) for op in ops if isinstance(op, Put)]
    for op in ops:
        if isinstance(op, Txn):
            inner = (_written(put, state) for put in puts_in(op))
            changes += ((key, count, max(size, 0)) for key, count, size in inner)
    left = DELETED_KEYS_MAX if changes else 0
    deleted: dict[bytes, Change] = {}
    for op in ops:
        if isinstance(op, DeleteRange) and left > 0:
            found = state.range(Range(op.selector, limit=left), counted=False)
            assert isinstance(found, RangeResult)
            left -= len(found.kvs)
            for kv in found.kvs:
                deleted[kv.key] = kv.key, -1, -len(kv.key) - len(kv.value)
    return [*changes, *deleted.values()]
