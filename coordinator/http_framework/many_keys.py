"""Helpers for endpoints that read or write many keys in one transaction."""

from collections.abc import Sequence

from msgspec.structs import replace

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, Status, too_large, too_many_bytes
from coordinator.http_framework.calls import HttpCall
from coordinator.node.interface import Node
from coordinator.node.serving.failures import unwrap
from coordinator.settings.core import Limits
from coordinator.state.commands import (
    Compare,
    DeleteRange,
    Operator,
    Put,
    Range,
    Selector,
    Target,
    Txn,
    Write,
    unchanged,
)
from coordinator.state.model import KeyValue
from coordinator.state.results import TxnResult

ATTEMPTS_MAX = 10
"""The maximum number of attempts of a conditional write that conflicts with concurrent writes."""


OPERATION_OVERHEAD_BYTES = 100
"""The approximate size of one operation in a Raft log entry, excluding its key and value."""


def read_all(node: Node, selector: Selector, revision: int = 0) -> tuple[KeyValue, ...]:
    """Returns the selected keys. Raises RequestError if there are more than `import_keys_max`."""
    limit = node.limits.import_keys_max
    query = Range(selector, revision, limit)
    result = unwrap(node.state.range(query, counted=False, archived=True))
    if result.more:
        raise too_large("the number of keys", f"at least {limit + 1}", limit)
    return result.kvs


def nothing_new(selector: Selector, revision: int) -> Compare:
    """Returns a transaction condition that holds if none of the selected keys was written after `revision`."""
    return Compare(selector, Operator.LESS_OR_EQUAL, Target.MOD_REVISION, revision)


def unchanged_since(key: bytes, before: KeyValue | None) -> Compare:
    """Returns the condition that a key is still as it was read. `before` is None if the key did not exist."""
    return unchanged(key, 0 if before is None else before.mod_revision)


async def run_all(
    call: HttpCall, compares: Sequence[Compare], ops: Sequence[Put | DeleteRange]
) -> int | None:
    """Runs a transaction, and returns its revision, or None if a condition does not hold. Raises RequestError.

    A put keeps an existing key attached to its session, because these endpoints are meant to change only values.
    """
    check_size(call.node.limits, compares, ops)
    await call.read()
    kept = tuple(keeping_session(call.node, op) for op in ops)
    return await run(call.node, Txn(tuple(compares), kept))


def check_size(
    limits: Limits,
    compares: Sequence[Compare],
    ops: Sequence[Put | DeleteRange],
    more_bytes: int = 0,
) -> None:
    """Raises RequestError if a transaction is too large."""
    puts = [op for op in ops if isinstance(op, Put)]
    if len(ops) > limits.import_keys_max:
        raise too_large("the number of keys", len(ops), limits.import_keys_max)
    size = more_bytes + sum(len(put.key) + len(put.value) for put in puts)
    size += OPERATION_OVERHEAD_BYTES * (len(ops) + len(compares))
    if size > (size_max := size_bytes_max(limits)):
        raise too_many_bytes("the size of all keys and values", size, size_max)


def size_bytes_max(limits: Limits) -> int:
    """Returns the size of the largest transaction. Members send it to each other in a single frame."""
    return limits.peer_frame_size_bytes_max // 2


async def run(node: UserNode, txn: Txn, deadline: float | None = None) -> int | None:
    """Runs a transaction, and returns its revision, or None if a condition does not hold. Raises RequestError."""
    outcome = await node.propose(Write(txn), deadline or node.timing.deadline())
    result = unwrap(outcome.result)
    assert isinstance(result, TxnResult)
    return outcome.revision if result.succeeded else None


def keeping_session[OpT: Put | DeleteRange](node: UserNode, op: OpT) -> OpT:
    """Adjusts a put so that it does not detach an existing key from the session that owns the key.

    The put is left unchanged if the user may not read the key.
    """
    if isinstance(op, Put) and not op.session:
        readable = node.rights.missing(Range(Selector(op.key))) is None
        if readable and (kv := node.state.get(op.key)) is not None and kv.session:
            return replace(op, keep_session=True)
    return op


def keys_changed(what: str = "keys") -> RequestError:
    """Returns the error for a write that has conflicted with concurrent writes in all its attempts."""
    return RequestError(
        Status.ABORTED,
        "KEY_CHANGED",
        f"others keep changing the {what}; try again",
        {"applied": "no"},
    )
