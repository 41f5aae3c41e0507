"""Estimates how much a command may add to the state, before the command is applied."""

import re

from coordinator.state.archive import FLAGS
from coordinator.state.commands import (
    SEQUENCE_DIGITS,
    DeleteRange,
    Op,
    Put,
    Range,
    Txn,
    puts_in,
)
from coordinator.state.holdings import CATALOG
from coordinator.state.machine import StateMachine
from coordinator.state.results import RangeResult

DELETED_KEYS_MAX = 1_000
"""How many of the keys that a transaction deletes are looked up, to subtract their size from what it adds."""

Change = tuple[bytes, int, int]
"""A tuple of a key, the change in the number of keys, and the change in bytes. Both numbers may be negative."""

_CLAIM = re.compile(rb"(/(?:priority-)?queues/.+)/claims(/[^/]+)|(.+)/taken(/entry-[^/]+)")
"""Matches a claim in a queue of the client library, or in kazoo's `LockingQueue`."""


def item_claimed_by(key: bytes) -> bytes:
    """Returns the key of the item on which a key is a claim; empty if it is no claim."""
    if (found := _CLAIM.fullmatch(key)) is None:
        return b""
    return found[1] + b"/items" + found[2] if found[1] else found[3] + b"/entries" + found[4]


def changes_of(op: Op | None, state: StateMachine) -> list[list[Change]]:
    """Returns a list of changes for each possible outcome of an operation. Outcomes that only delete are ignored."""
    if isinstance(op, Txn):
        return [_branch(op.success, state), _branch(op.failure, state)]
    return [[_written(op, state)]] if isinstance(op, Put) else []


def _written(put: Put, state: StateMachine) -> Change:
    if put.sequence:
        key = put.key + b"0" * SEQUENCE_DIGITS
        return key, 1, len(key) + len(put.value)
    prev = state.get(put.key)
    if prev is None:
        return put.key, 1, len(put.key) + len(put.value)
    return put.key, 0, 0 if put.keep_value else len(put.value) - len(prev.value)


def _branch(ops: tuple[Op, ...], state: StateMachine) -> list[Change]:
    """Returns how much one branch of a transaction may add to the state, for each key that it changes.

    Consul's and ZooKeeper's writes may change a key several times. The largest change then counts.

    Deletes in nested transactions are not subtracted, as it is not known which of their branches run.
    """
    numbered: list[Change] = []
    changes: dict[bytes, Change] = {}
    for op in ops:
        for put in puts_in(op):
            key, count, size = _written(put, state)
            change = key, count, size if put is op else max(size, 0)
            if put.sequence:
                numbered.append(change)
            else:
                changes[key] = max(change, changes.get(key, change))
    left = DELETED_KEYS_MAX if changes or numbered else 0
    for op in ops:
        if isinstance(op, DeleteRange) and left > 0:
            found = state.range(Range(op.selector, limit=left), counted=False)
            assert isinstance(found, RangeResult)
            left -= len(found.kvs)
            for kv in found.kvs:
                changes.setdefault(kv.key, (kv.key, -1, -len(kv.key) - len(kv.value)))
    return [*numbered, *map(_without_lent_room, changes.values())]


def _without_lent_room(change: Change) -> Change:
    """Leaves out the room that a key frees if a way out may have taken it (`ways_out/rules.py`).

    Otherwise a transaction could trade that room for other keys, and the way out could take it again, without end.
    """
    key, count, size = change
    if size >= 0:
        return change
    if key.startswith((CATALOG, b"/system/")) or item_claimed_by(key):
        return key, 0, 0
    return (key, count, 0) if key.startswith(FLAGS) else change
