"""Ensures, for all interfaces, that a write returns all that it reads of the keys it changes, or is not made.

The state machine can't refuse such a write, because old logs and members of older releases apply it. So the proposing
member tries the write on its own state first, and refuses it if the reply would not fit. The command is never changed.
A condition that the keys are still the same would make the write fail for as long as others keep adding keys.

Concurrent writes can enlarge the reply after the trial. It may then exceed the limit, and its cut reads
(`state/cut_reads.py`) are completed from history. The same is done for the stored result of a numbered write.
"""

from collections.abc import Awaitable, Iterator
from itertools import count

from msgspec.structs import replace

from coordinator.errors import RequestError, Status
from coordinator.node.interface import Node
from coordinator.node.serving.requests import reply_size
from coordinator.state import cut_reads
from coordinator.state.commands import DeleteRange, Op, Put, Range, Txn, Write, leaves_of, writes
from coordinator.state.cut_reads import WholeReads
from coordinator.state.results import Outcome, TxnResult
from coordinator.state.transaction import RANGES_SIZE_BYTES_MAX
from coordinator.work.steps import TimeSlicer
from coordinator_common.sizes import over_limit, size_text

REPLY_TOO_LARGE = "REPLY_TOO_LARGE"
GROWTH_MAX = 1.125
"""The factor by which a reply may exceed its limit once the write is applied. The library accepts 16 MiB."""


def offer(node: Node, write: Write, deadline: float) -> Awaitable[Outcome]:
    """Like `Node.offer`, for a client that gets the result as it is. Raises RequestError."""
    size_max = node.limits.txn_reply_size_bytes_max
    if _always_fits(node, write.op, size_max):
        return node.offer(write, deadline)

    async def completed() -> Outcome:
        outcome, whole = await propose(node, write, deadline, size_max)
        if whole and isinstance(outcome.result, TxnResult):
            return replace(outcome, result=_with_reads(outcome.result, whole, count()))
        return outcome

    return completed()


async def propose(
    node: Node, write: Write, deadline: float, size_bytes_max: int, cut_size_bytes_max: int = 0
) -> tuple[Outcome, WholeReads]:
    """Proposes a write whose result may have `size_bytes_max`. Returns its outcome, and its cut reads in full.

    `cut_size_bytes_max` is the size up to which cut reads are accepted. It must be 0 for a numbered write: only the cut
    result is stored, and history may be compacted before a retry arrives. Raises RequestError.
    """
    op, limits = write.op, (size_bytes_max, cut_size_bytes_max)
    if _always_fits(node, op, size_bytes_max):
        return await node.propose(write, deadline), {}
    await TimeSlicer(node.user).step()
    # An outdated state must neither refuse a write nor overlook many values. Other writes skip this round trip.
    if any(map(_has_many_values, _reads(op))) or _excess(node, write, *limits):
        await node.read(local=False, min_revision=0, deadline=deadline)
        await TimeSlicer(node.user).pause()
        if excess := _excess(node, write, *limits):
            raise excess
    outcome = await node.propose(write, deadline)
    whole: WholeReads | None = {}
    size_left = int(size_bytes_max * GROWTH_MAX) - reply_size(outcome.result)
    if any(cut_reads.find(list(cut_reads.steps_of(op, outcome.result)))):
        await TimeSlicer(node.user).step()
        whole = node.state.whole_reads(op, outcome, size_left + cut_size_bytes_max)
    if whole is None or size_left < 0:
        raise RequestError(
            Status.RESOURCE_EXHAUSTED,
            REPLY_TOO_LARGE,
            f"the request was carried out at revision {outcome.revision}, but its reply has grown too large, or its "
            "history is compacted; try to read the keys at the revision before it",
            {"limit": str(size_bytes_max), "applied": "yes", "revision": str(outcome.revision)},
        )
    return outcome, whole


def _excess(node: Node, write: Write, size_max: int, cut_size_max: int) -> RequestError | None:
    """Tries a write on this member's state, and returns its refusal if the reply does not fit."""
    if write.request is not None and node.state.has_result(write.request):
        return None
    result, whole = node.state.try_out(write.op, cut_size_max)
    if whole is None:
        limit = max(cut_size_max, RANGES_SIZE_BYTES_MAX)
        what = f"the transaction changes keys that it reads, and they don't fit into one reply ({size_text(limit)})"
    elif (size := reply_size(result)) > size_max:
        limit, what = size_max, f"the reply would be {over_limit(size, size_max)}"
    else:
        return None
    return RequestError(
        Status.RESOURCE_EXHAUSTED,
        REPLY_TOO_LARGE,
        f"nothing was changed, because {what}; take the keys in parts",
        {"limit": str(limit), "applied": "no"},
    )


def _reads(op: Op) -> list[Range | Put | DeleteRange]:
    """Returns the operations whose results contain keys, from all branches."""
    return [
        leaf
        for leaf in leaves_of(op)
        if (not leaf.count_only if isinstance(leaf, Range) else leaf.prev_kv)
    ]


def _has_one_key(op: Range | Put | DeleteRange) -> bool:
    return (
        isinstance(op, Put) or op.selector.end is None or (isinstance(op, Range) and op.limit == 1)
    )


def _has_many_values(op: Range | Put | DeleteRange) -> bool:
    return not (_has_one_key(op) or (isinstance(op, Range) and op.keys_only))


def _always_fits(node: Node, op: Op, size_max: int) -> bool:
    """Returns whether the form of a write shows that it needs no trial."""
    if not (reads := _reads(op)):
        return True
    if RANGES_SIZE_BYTES_MAX + len(reads) * node.limits.request_size_bytes_max > size_max:
        return False
    branches = (Txn((), op.success), Txn((), op.failure)) if isinstance(op, Txn) else (op,)
    return all(_has_one_key(read) for each in branches if writes(each) for read in _reads(each))


def _with_reads(result: TxnResult, whole: WholeReads, places: Iterator[int]) -> TxnResult:
    responses = (
        _with_reads(each, whole, places)
        if isinstance(each, TxnResult)
        else whole.get(next(places), each)
        for each in result.responses
    )
    return TxnResult(result.succeeded, tuple(responses))
