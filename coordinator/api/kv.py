"""The gRPC service `coordinator.v1.KV`: reads, writes, transactions, compaction and the history of keys."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import msgspec

from coordinator.api import render
from coordinator.api.convert import Converter
from coordinator.api.encoded_keys import EncodedKeyCache
from coordinator.api.sizes import measure
from coordinator.errors import invalid
from coordinator.net.batches import Batch, Readable
from coordinator.net.protobuf import PartlyEncoded
from coordinator.net.rpc import (
    Call,
    LargeReply,
    Message,
    NestedRequestType,
    Service,
    SplitMethod,
    TooDeeplyNested,
    Unary,
    deadline_of,
)
from coordinator.node.interface import Node
from coordinator.node.serving.failures import unwrap
from coordinator.node.serving.requests import check_reply
from coordinator.serving import whole_replies
from coordinator.serving.key_history import list_versions
from coordinator.serving.numbered_writes import check_window
from coordinator.state.commands import Compact, Range, Txn, Write, writes
from coordinator.state.model import KeyValue
from coordinator.state.past import is_archived
from coordinator.state.results import (
    DeleteResult,
    Outcome,
    PutResult,
    RangeResult,
    TxnResult,
)
from coordinator.work.scheduler import current_scheduler
from coordinator.work.steps import TimeSlicer
from coordinator_client.pb import kv_pb2
from coordinator_client.pb.common_pb2 import ResponseHeader, Selector

PAGE_KEYS = 500
PAGE_KEYS_IN_COLUMNS = 2_000
"""How many keys of a reply are encoded in one step, which takes about a millisecond."""

CACHED_KEYS_MIN = 2
"""Replies with fewer keys bypass the cache of encoded keys.

Encoding a single key is as fast as looking it up, and caching it would evict entries that speed up reads of many keys.
"""

COLUMNS_KEYS_MIN = 32
"""The minimum number of keys for a reply in the column format, which has one list per field (`KeyColumns`)."""


class _Read[QueryT: (Range, Txn)](msgspec.Struct, gc=False):
    """A read request that waits until this member's data is recent enough to answer it."""

    query: QueryT
    request: Any


class KVService:
    """Serves reads and writes of keys."""

    def __init__(self, node: Node, encoded_keys: EncodedKeyCache | None = None) -> None:
        """`encoded_keys` is a cache that several services share; if it is None, this service creates its own."""
        self._node = node
        self._convert = Converter(node.limits)
        self._scheduler = current_scheduler()
        self._timing = node.timing
        self._encoded_keys = encoded_keys or EncodedKeyCache(node.limits.encodings_size_bytes_max)
        self._no_cache = EncodedKeyCache(0)
        """A cache that stores nothing. Keys-only reads use it, because their `KeyValue` objects are never reused."""

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        pb = kv_pb2
        return Service(
            "coordinator.v1.KV",
            (
                Unary(
                    "Range",
                    pb.RangeRequest,
                    pb.RangeResponse,
                    SplitMethod(self._begin_range, self._finish_range, batches=True),
                ),
                Unary(
                    "Put",
                    pb.PutRequest,
                    pb.PutResponse,
                    SplitMethod(self._begin_put, self._finish_put, batches=True),
                ),
                Unary(
                    "DeleteRange",
                    pb.DeleteRangeRequest,
                    pb.DeleteRangeResponse,
                    SplitMethod(self._begin_delete, self._finish_delete),
                ),
                Unary(
                    "Txn",
                    NestedRequestType(pb.TxnRequest),
                    pb.TxnResponse,
                    SplitMethod(self._begin_txn, self._finish_txn),
                ),
                Unary("Compact", pb.CompactRequest, pb.CompactResponse, self.compact),
                Unary("History", pb.HistoryRequest, pb.HistoryResponse, self.history),
                Unary("Sizes", pb.SizesRequest, pb.SizesResponse, self.sizes),
            ),
        )

    def _deadline(self, call: Call) -> float:
        return deadline_of(call, self._timing)

    def _begin_range(self, call: Call, request: kv_pb2.RangeRequest | Batch[Any]) -> Awaitable[Any]:
        """Reads one or more keys."""
        deadline, readable = deadline_of(call, self._timing), self._node.readable
        if isinstance(request, Batch):
            return request.begin_reads(partial(self._wait_for_range, deadline), readable)
        return self._wait_for_range(deadline, request, readable)

    def _wait_for_range(
        self, deadline: float, request: kv_pb2.RangeRequest, readable: Readable
    ) -> Awaitable[_Read[Range]]:
        self._convert.check_size(request)
        return self._wait(deadline, _Read(self._convert.range(request), request), readable)

    def _wait[QueryT: (Range, Txn)](
        self, deadline: float, read: _Read[QueryT], readable: Readable
    ) -> Awaitable[_Read[QueryT]]:
        self._scheduler.admit(self._node.user, reads=True)
        request = read.request
        revision = getattr(request, "min_revision", 0)
        if revision and revision > self._node.state.revision:
            return self._wait_for(revision, deadline, read)
        return readable(read, local=request.local, deadline=deadline)

    async def _wait_for[QueryT: (Range, Txn)](
        self, revision: int, deadline: float, read: _Read[QueryT]
    ) -> _Read[QueryT]:
        await self._node.read(local=read.request.local, min_revision=revision, deadline=deadline)
        return read

    def _finish_range(self, read: _Read[Range]) -> Message | LargeReply:
        node = self._node
        size_max = node.limits.range_reply_size_bytes_max
        state = node.state
        result = unwrap(state.range(read.query, size_bytes_max=size_max, archived=True))
        if len(result.kvs) < CACHED_KEYS_MIN:
            encoded = render.encoded_header(node, state.revision, local=read.request.local)
            return PartlyEncoded(render.range_response(result), (encoded,))
        header = render.header(node, local=read.request.local)
        cache = self._no_cache if read.query.keys_only else self._encoded_keys
        encode, page = cache.encode, PAGE_KEYS
        if read.request.columns and len(result.kvs) >= COLUMNS_KEYS_MIN:
            encode, page = cache.encode_columns, PAGE_KEYS_IN_COLUMNS
        if len(result.kvs) <= page:
            return _range_message(result, header, encode(result.kvs))
        return LargeReply(partial(_encode_large, node.user, result, header, encode, page))

    def _begin_put(self, call: Call, request: kv_pb2.PutRequest | Batch[Any]) -> Awaitable[Any]:
        """Writes a key."""
        deadline = deadline_of(call, self._timing)
        if isinstance(request, Batch):
            return request.begin_each(partial(self._offer_put, deadline))
        return self._offer_put(deadline, request)

    def _offer_put(self, deadline: float, request: kv_pb2.PutRequest) -> asyncio.Future[Outcome]:
        self._convert.check_size(request)
        op = self._convert.put(request)
        return self._offer(Write(op, self._convert.request_id(request, request.request)), deadline)

    def _finish_put(self, outcome: Outcome) -> Message:
        result = unwrap(outcome.result)
        assert isinstance(result, PutResult)
        header = render.encoded_header(self._node, outcome.revision, nonce=outcome.nonce)
        return render.encoded_put_response(result, header)

    def _begin_delete(self, call: Call, request: kv_pb2.DeleteRangeRequest) -> Awaitable[Outcome]:
        """Deletes one or more keys."""
        self._convert.check_size(request)
        op = self._convert.delete(request)
        return self._offer_whole(
            call, Write(op, self._convert.request_id(request, request.request))
        )

    def _finish_delete(self, outcome: Outcome) -> kv_pb2.DeleteRangeResponse:
        result = unwrap(outcome.result)
        assert isinstance(result, DeleteResult)
        header = render.header(self._node, outcome.revision, nonce=outcome.nonce)
        return render.delete_response(result, header)

    def _begin_txn(
        self, call: Call, request: kv_pb2.TxnRequest | TooDeeplyNested
    ) -> Awaitable[Outcome | _Read[Txn]]:
        """Runs a transaction. A read-only transaction without a request id does not go through the Raft log."""
        if isinstance(request, TooDeeplyNested):
            raise self._convert.too_deep()
        self._convert.check_size(request)
        txn = self._convert.txn(request)
        request_id = self._convert.request_id(request, request.request)
        if request_id is None and not writes(txn):
            return self._wait(self._deadline(call), _Read(txn, request), self._node.readable)
        if request.local:
            raise invalid("local", "is only for transactions that do not write")
        return self._offer_whole(call, Write(txn, request_id))

    def _finish_txn(self, finished: Outcome | _Read[Txn]) -> Message:
        node = self._node
        if isinstance(finished, Outcome):
            result = unwrap(finished.result)
            assert isinstance(result, TxnResult)
            return render.encoded_txn_response(
                result, render.encoded_header(node, finished.revision, nonce=finished.nonce)
            )
        result = unwrap(node.state.evaluate(finished.query))
        check_reply(self._node.limits, result)
        return render.txn_response(result, render.header(node, local=finished.request.local))

    async def compact(self, call: Call, request: kv_pb2.CompactRequest) -> kv_pb2.CompactResponse:
        """Discards the old versions of keys, up to the requested revision."""
        if request.revision <= 0:
            raise invalid("revision", "must be positive")
        request_id = self._convert.request_id(request, request.request)
        outcome = await self._offer(Compact(request.revision, request_id), self._deadline(call))
        unwrap(outcome.result)
        return kv_pb2.CompactResponse(header=render.header(self._node, outcome.revision))

    async def history(self, call: Call, request: kv_pb2.HistoryRequest) -> kv_pb2.HistoryResponse:
        """Returns the versions of one key, newest first.

        With `prefix`, returns the versions of the configuration documents or feature flags below that prefix.
        """
        node = self._node
        if request.limit < 0 or request.before_revision < 0:
            raise invalid("limit", "and before_revision must not be negative")
        if request.prefix:
            selector = self._convert.selector("prefix", Selector(key=request.prefix, prefix=True))
            if request.key or not is_archived(selector):
                raise invalid("prefix", "must begin with /config/ or /flags/, and excludes key")
        else:
            selector = self._convert.selector("key", Selector(key=request.key))
        await node.read(local=request.local, min_revision=0, deadline=self._deadline(call))
        versions, more = list_versions(node, selector, request.before_revision, request.limit)
        return kv_pb2.HistoryResponse(
            header=render.header(node, local=request.local),
            versions=[render.key_version(kv, cause) for kv, cause in versions],
            more=more,
        )

    async def sizes(self, call: Call, request: kv_pb2.SizesRequest) -> kv_pb2.SizesResponse:
        """Returns one page of the total sizes of keys, grouped by prefix."""
        self._convert.check_size(request)
        self._convert.selector("prefix", Selector(key=request.prefix, prefix=True))
        self._scheduler.admit(self._node.user, reads=True)
        await self._node.read(local=request.local, min_revision=0, deadline=self._deadline(call))
        page = await measure(self._node, request)
        page.header.CopyFrom(render.header(self._node, local=request.local))
        return page

    def _offer_whole(self, call: Call, write: Write) -> Awaitable[Outcome]:
        check_window(self._node, write.request)
        return whole_replies.offer(self._node, write, self._deadline(call))

    def _offer(self, command: Write | Compact, deadline: float) -> asyncio.Future[Outcome]:
        check_window(self._node, command.request)
        return self._node.offer(command, deadline)


async def _encode_large(
    user: str,
    result: RangeResult,
    header: ResponseHeader,
    encode: Callable[[tuple[KeyValue, ...]], list[bytes]],
    page: int,
) -> Message:
    """Builds the reply to a read of many keys. Lets other tasks run after every `page` keys."""
    parts, slicer = list[bytes](), TimeSlicer(user)
    for start in range(0, len(result.kvs), page):
        await slicer.step()
        parts += encode(result.kvs[start : start + page])
    return _range_message(result, header, parts)


def _range_message(result: RangeResult, header: ResponseHeader, kvs: list[bytes]) -> Message:
    """Returns the reply to a range request, given its already encoded keys."""
    rest = RangeResult((), result.children, result.more, result.count)
    return PartlyEncoded(render.range_response(rest, header), kvs)
