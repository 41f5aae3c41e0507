"""Completes the range results of a transaction that the state machine has truncated.

The state machine runs a transaction without a pause, so it truncates ranges after a few MiB. Clients of etcd don't
expect that. So a truncated range is read again in pages, at the revision at which the transaction read it.
"""

from collections.abc import Iterator

import msgspec

from coordinator.errors import RequestError
from coordinator.gateways.etcd import convert, ranges
from coordinator.gateways.etcd.pb import kv_pb2 as pb
from coordinator.node.interface import Node
from coordinator.state.cut_reads import WholeReads
from coordinator.state.results import RangeResult
from coordinator.work.steps import TimeSlicer


def _operations(
    request: pb.TxnRequest, response: pb.TxnResponse
) -> Iterator[tuple[pb.RequestOp, pb.ResponseOp]]:
    """Yields the ranges, puts and deletes that have run, in their order, each with its reply."""
    ops = request.success if response.succeeded else request.failure
    for op, reply in zip(ops, response.responses, strict=True):
        if op.HasField("request_txn"):
            yield from _operations(op.request_txn, reply.response_txn)
        else:
            yield op, reply


def _is_cut(op: pb.RequestOp, reply: pb.ResponseOp) -> bool:
    found = reply.response_range
    return found.more and not 0 < op.request_range.limit <= len(found.kvs)


def is_incomplete(request: pb.TxnRequest, response: pb.TxnResponse) -> bool:
    """Returns whether a range result was truncated before it reached the client's limit."""
    return any(_is_cut(op, reply) for op, reply in _operations(request, response))


async def complete(
    node: Node, request: pb.TxnRequest, response: pb.TxnResponse, whole: WholeReads
) -> pb.TxnResponse:
    """Adds the missing keys to a reply, up to `etcd_reply_size_bytes_max`, and returns it.

    `whole` has the ranges within which the transaction changed keys. They are never left truncated.
    """
    done = list(_operations(request, response))
    left = node.limits.etcd_reply_size_bytes_max
    for place, result in whole.items():
        left -= await _refill(node, done[place][1].response_range, result)
    for op, reply in done:
        if left <= 0 or not _is_cut(op, reply):
            continue
        found = reply.response_range
        query = convert.range_query(op.request_range)
        query = msgspec.structs.replace(query, revision=query.revision or found.header.revision)
        try:
            result, _ = await ranges.read(node, query, left)
        except RequestError:
            # The revision was compacted meanwhile. Leave the range truncated: the transaction has already run, so the
            # call must not fail.
            continue
        if len(result.kvs) > len(found.kvs):
            left -= await _refill(node, found, result)
    return response


async def _refill(node: Node, found: pb.RangeResponse, result: RangeResult) -> int:
    """Replaces the keys of a reply by those of `result`, and returns their size."""
    size, slicer = 0, TimeSlicer(node.user)
    del found.kvs[:]
    found.more = result.more
    for part in await ranges.encode(result, slicer):
        size += len(part)
        found.MergeFromString(part)
        await slicer.step()
    return size
