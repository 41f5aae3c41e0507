"""Keeps a feature flag switched off under a *blind put*, which is a put by a user who may not read the flag.

`flag put` and `flag import` read a flag in order to keep its switch. For a user who may not read, they can only put the
key, so the node adds the switch to the definition. No error quotes the stored definition.

A blind put that would lose a field to the switch is refused with `FLAG_SWITCHED_OFF`. So the user can learn that the
flag is off, but nothing of its definition. If `flag off` overtakes a blind put, the new definition applies for a
moment, until the node puts the switch back before it answers. If the node fails just then, the flag is not off.

All other puts store their value as it is, so that mirrors and imports of keys can pass on `flag on`. That includes all
puts through the API of etcd or Consul, which the commands for flags don't use.
"""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import islice

from msgspec.structs import replace

from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.node.interface import Node, UncheckedNode
from coordinator.state.accounts import Rights
from coordinator.state.commands import Op, Put, Range, Selector, Txn, Write, puts_in, unchanged
from coordinator.state.cut_reads import steps_of
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure, Outcome, Result, TxnResult
from coordinator.work.steps import TimeSlicer
from coordinator_common.flags.definitions import ENABLED, SWITCHED_OFF, Definition
from coordinator_common.flags.evaluation import read_flag
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.rollouts import VERSIONS_MAX, replacing
from coordinator_common.flags.switch import switched_off
from coordinator_common.flags.table import PREFIX, name_of
from coordinator_common.printing import spell_key


def blind_puts(op: Op, rights: Rights, *, mirrors: bool) -> set[Put]:
    """Returns the blind puts of flags in all branches of an operation. See `UserNode.for_mirrors`."""
    if mirrors:
        return set()
    return {
        put
        for put in puts_in(op)
        if put.key.startswith(PREFIX)
        and not (put.sequence or put.keep_value)
        and rights.missing(Range(Selector(put.key))) is not None
    }


async def write_blindly(
    node: UncheckedNode,
    user: str,
    write: Write,
    puts: set[Put],
    offer: Callable[[Write], Awaitable[Outcome]],
    deadline: float,
) -> Outcome:
    """Passes an authorised write with blind `puts` to `offer`, so that it removes no switch. Raises RequestError."""
    await node.read(local=False, min_revision=0, deadline=deadline, user=user)
    if write.request is not None and node.state.has_result(write.request):
        return await offer(write)
    slicer, values = TimeSlicer(user), {}
    checked_revision = node.state.revision
    for put in _made(write.op, node.state.try_out(write.op, 0)[0], puts):
        before = await value_if_off(node, put.key, slicer)
        if before is not None and not _is_off(put.key, put.value):
            values[put] = _behind_switch(put.key, before, put.value)
    proposal = offer(replace(write, op=_with_values(write.op, values)))
    # Only now does the write outlive its caller, because the limits on proposals count it from here on.
    return await asyncio.shield(
        _keep_newer_switches(
            node, write.op, proposal, puts - values.keys(), checked_revision, slicer
        )
    )


async def _keep_newer_switches(
    node: UncheckedNode,
    op: Op,
    proposal: Awaitable[Outcome],
    puts: set[Put],
    checked_revision: int,
    slicer: TimeSlicer,
) -> Outcome:
    """Awaits a write, and puts back the switches that were set after `checked_revision`, and that `puts` have removed.

    A condition in the write could prevent that, but would need the user's right to read.
    """
    outcome = await proposal
    if outcome.revision <= checked_revision + 1:
        return outcome
    undone = None
    for put in _made(op, outcome.result, puts):
        before = await value_if_off(node, put.key, slicer, outcome.revision)
        if before is None or _is_off(put.key, put.value):
            continue
        if not await _switch_off_again(node, put.key, before):
            undone = put.key
    if undone is not None:
        advice = "that happened during this write, and its earlier definition was put back; write it again"
        raise _refusal(undone, advice, applied="yes")
    return outcome


async def value_if_off(
    node: Node | UncheckedNode, key: bytes, slicer: TimeSlicer, before_revision: int = 0
) -> bytes | None:
    """Returns the newest valid definition of a flag, which programs use, if it is switched off; otherwise None."""
    await slicer.step()
    changes = node.state.changes(Selector(key), before_revision)
    assert not isinstance(changes, Failure), "only the history of a prefix can fail"
    for kv, _ in list(islice(changes, VERSIONS_MAX)):
        if not kv.version:
            break
        if (definition := _definition(key, kv.value)) is not None:
            return kv.value if switched_off(definition) else None
        await slicer.step()
    return None


async def _switch_off_again(node: UncheckedNode, key: bytes, before: bytes) -> bool:
    """Adds the switch of `before` to a flag. If that would lose something, writes `before` and returns False."""
    deadline = node.timing.deadline()
    while (kv := node.state.get(key)) is not None and not _is_off(key, kv.value):
        try:
            value, kept = _behind_switch(key, before, kv.value), True
        except RequestError:
            value, kept = before, False
        txn = Txn((unchanged(key, kv.mod_revision),), (Put(key, value, keep_session=True),))
        try:
            result = (await node.propose(Write(txn, author=SYSTEM), deadline)).result
        except RequestError as error:
            raise OutcomeUnknown(
                f"the write of {spell_key(key)} may have undone a concurrent `coordctl flag off`: {error.message}"
            ) from None
        if isinstance(result, TxnResult) and result.succeeded:
            return kept
    return True


def _behind_switch(key: bytes, before: bytes, value: bytes) -> bytes:
    """Adds the switch of `before` to a definition. Raises RequestError if that would lose a part of the definition."""
    try:
        kept = replacing(before, value)
        read_flag(name_of(key), kept.value)
    except Fault:
        raise _refusal(key, "write a valid definition that keeps its variants") from None
    if kept.dropped:
        raise _refusal(key, f"leave out {' and '.join(kept.dropped)}")
    return kept.value


def _definition(key: bytes, value: bytes) -> Definition | None:
    try:
        return read_flag(name_of(key), value).definition
    except Fault:
        return None


def _is_off(key: bytes, value: bytes) -> bool:
    found = _definition(key, value) if SWITCHED_OFF.encode() in value else None
    return found is not None and found.state == ENABLED and switched_off(found) is not None


def _made(op: Op, result: Result, puts: set[Put]) -> list[Put]:
    return [step for step, _ in steps_of(op, result) if isinstance(step, Put) and step in puts]


def _with_values[OpT: Op](op: OpT, values: dict[Put, bytes]) -> OpT:
    if isinstance(op, Txn):
        success, failure = (
            tuple(_with_values(inner, values) for inner in branch)
            for branch in (op.success, op.failure)
        )
        return replace(op, success=success, failure=failure)
    return replace(op, value=values[op]) if isinstance(op, Put) and op in values else op


def _refusal(key: bytes, advice: str, applied: str = "no") -> RequestError:
    return RequestError(
        Status.INVALID_ARGUMENT,
        "FLAG_SWITCHED_OFF",
        f"the flag in {spell_key(key)} is {SWITCHED_OFF}: {advice}, or run `coordctl flag on` first",
        {"applied": applied},
    )
