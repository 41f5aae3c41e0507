"""A client of a store with etcd's API, which may have several endpoints."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Sequence
from typing import Any

import grpc

from coordinator.errors import CoordinatorError
from coordinator.gateways.etcd.pb import kv_pb2, lease_pb2, mvcc_pb2, watch_pb2
from coordinator.tools.migration.report import StoreError
from coordinator_client._shared.tls import Secured, explain

CALL_S = 10.0
RETRY_TIMEOUT_S = 30.0
"""How long a call is retried, at one endpoint after the other."""
RETRY_S = 0.5
PAGE_KEYS = 500
PAGE_SIZE_BYTES_MAX = 256 * 1024 * 1024
"""The largest reply: etcd may send this much for PAGE_KEYS keys of the largest size."""
_TEMPORARY = frozenset({grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED})
_NOT_FOUND = frozenset({grpc.StatusCode.NOT_FOUND})


class Replaced(StoreError):
    """The endpoints now belong to another store, or to an earlier state of the same one."""


class Compacted(CoordinatorError):
    """The history that is needed has been compacted."""


class Store:
    """A store.

    If an endpoint fails, calls are repeated at another one. So a write may be applied twice, which is harmless.
    """

    def __init__(
        self, name: str, endpoints: Sequence[str], encryption: Secured | None = None
    ) -> None:
        """`name`: the name of the store in messages. `encryption`: None: connections are not encrypted."""
        self.name = name
        options = (("grpc.max_receive_message_length", PAGE_SIZE_BYTES_MAX),)
        if encryption is None:
            self._channels = [grpc.aio.insecure_channel(each, options) for each in endpoints]
        else:
            by = encryption.credentials
            self._channels = [grpc.aio.secure_channel(each, by, options) for each in endpoints]
        self._at = 0
        self._cluster_id = 0
        self._revision = 0
        """The highest revision that the store has reported."""

    async def close(self) -> None:
        """Closes all connections."""
        for channel in self._channels:
            await channel.close()

    async def _call(self, method: str, request: Any) -> Any:
        module = sys.modules[type(request).__module__]
        name = type(request).__name__.removesuffix("Request") + "Response"
        loop = asyncio.get_running_loop()
        deadline = loop.time() + RETRY_TIMEOUT_S
        while True:
            stub: Any = self._channels[self._at].unary_unary(
                f"/etcdserverpb.{method}",
                request_serializer=lambda message: message.SerializeToString(),
                response_deserializer=getattr(module, name).FromString,
            )
            try:
                answer = await stub(request, timeout=CALL_S)
                self._check(answer.header)
                return answer
            except grpc.aio.AioRpcError as error:
                if error.code() is grpc.StatusCode.OUT_OF_RANGE and "compacted" in (
                    error.details() or ""
                ):
                    raise Compacted(str(error.details())) from None
                if error.code() not in _TEMPORARY or loop.time() > deadline:
                    why = explain(error.details() or error.code().name)
                    raise StoreError(f"{self.name}: {method}: {why}") from error
            self._next()
            await asyncio.sleep(RETRY_S)

    def _check(self, header: mvcc_pb2.ResponseHeader) -> None:
        """Raises Replaced if the reply comes from another cluster than earlier ones."""
        if self._cluster_id not in (0, header.cluster_id):
            raise Replaced(
                f"{self.name} is another cluster than before: it was created again or restored, or its endpoints "
                "belong to several clusters. Check its keys; --overwrite copies all of them again"
            )
        self._cluster_id = header.cluster_id

    def _next(self) -> None:
        self._at = (self._at + 1) % len(self._channels)

    # --- keys -----------------------------------------------------------------------------------------

    async def count(self, start: bytes, end: bytes) -> tuple[int, int]:
        """Returns the number of keys, and the revision of the store."""
        request = kv_pb2.RangeRequest(key=start, range_end=end, count_only=True)
        answer = await self._call("KV/Range", request)
        if answer.header.revision < self._revision:
            # An etcd that is created again with the same settings has the same cluster id.
            raise Replaced(
                f"{self.name} was at revision {self._revision} and is at {answer.header.revision}: it was created "
                "again or restored. Check its keys; --overwrite copies all of them again"
            )
        self._revision = answer.header.revision
        return answer.count, answer.header.revision

    async def pages(
        self, start: bytes, end: bytes, revision: int
    ) -> AsyncIterator[Sequence[mvcc_pb2.KeyValue]]:
        """Yields the keys of a range at a revision, ascending. Raises StoreError or Compacted."""
        while True:
            request = kv_pb2.RangeRequest(
                key=start, range_end=end, limit=PAGE_KEYS, revision=revision
            )
            answer = await self._call("KV/Range", request)
            if answer.kvs:
                yield answer.kvs
            if not answer.more:
                return
            start = answer.kvs[-1].key + b"\0"

    async def write(self, ops: Sequence[kv_pb2.RequestOp]) -> None:
        """Applies operations in one transaction."""
        await self._call("KV/Txn", kv_pb2.TxnRequest(success=ops))

    # --- leases ---------------------------------------------------------------------------------------

    async def remaining_ttl(self, lease: int) -> int:
        """Returns the remaining TTL of a lease in seconds; negative: it has ended."""
        request = lease_pb2.LeaseTimeToLiveRequest(ID=lease)
        left: int = (await self._call("Lease/LeaseTimeToLive", request)).TTL
        return left

    async def grant(self, lease: int, ttl_s: int) -> None:
        """Grants a lease, unless it exists."""
        try:
            request = lease_pb2.LeaseGrantRequest(ID=lease, TTL=ttl_s)
            await self._call("Lease/LeaseGrant", request)
        except StoreError as error:
            cause = error.__cause__
            exists = grpc.StatusCode.FAILED_PRECONDITION
            if not isinstance(cause, grpc.aio.AioRpcError) or cause.code() is not exists:
                raise

    async def keep_alive(self, leases: Sequence[int]) -> None:
        """Renews leases; ignores those that have ended. Raises StoreError."""
        stub: Any = self._channels[self._at].stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=lease_pb2.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=lease_pb2.LeaseKeepAliveResponse.FromString,
        )
        requests = [lease_pb2.LeaseKeepAliveRequest(ID=lease) for lease in leases]
        try:
            async for _ in stub(iter(requests), timeout=CALL_S):
                pass
        except grpc.aio.AioRpcError as error:
            self._next()
            if error.code() not in _TEMPORARY:
                raise StoreError(f"{self.name}: LeaseKeepAlive: {error.details()}") from error

    # --- events ---------------------------------------------------------------------------------------

    async def follow(
        self, start: bytes, end: bytes, revision: int
    ) -> AsyncIterator[Sequence[mvcc_pb2.Event]]:
        """Yields the events of each revision, from `revision` on. Raises StoreError or Compacted."""
        while True:
            try:
                async for events in self._watch(start, end, revision):
                    self._revision = events[-1].kv.mod_revision
                    revision = self._revision + 1
                    yield events
            except grpc.aio.AioRpcError as error:
                if error.code() not in _TEMPORARY and error.code() not in _NOT_FOUND:
                    raise StoreError(f"{self.name}: Watch: {error.details()}") from error
            self._next()
            await asyncio.sleep(RETRY_S)

    async def _watch(
        self, start: bytes, end: bytes, revision: int
    ) -> AsyncIterator[Sequence[mvcc_pb2.Event]]:
        stub: Any = self._channels[self._at].stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=watch_pb2.WatchRequest.SerializeToString,
            response_deserializer=watch_pb2.WatchResponse.FromString,
        )
        # With this, a member without a leader ends the stream, and the next endpoint is used.
        call = stub(metadata=(("hasleader", "true"),))
        create = watch_pb2.WatchCreateRequest(key=start, range_end=end, start_revision=revision)
        try:
            await call.write(watch_pb2.WatchRequest(create_request=create))
            while (response := await call.read()) is not grpc.aio.EOF:
                self._check(response.header)
                if response.created and response.header.revision < revision - 1:
                    # This member lags behind, or the store was restored to an earlier state.
                    await self.count(start, end)
                if response.canceled:
                    raise Compacted(response.cancel_reason or "history was compacted")
                for events in group_by_revision(response.events):
                    yield events
        finally:
            call.cancel()


def group_by_revision(events: Sequence[mvcc_pb2.Event]) -> list[list[mvcc_pb2.Event]]:
    """Returns ordered events in groups, one for each revision."""
    groups: list[list[mvcc_pb2.Event]] = []
    for event in events:
        if not groups or groups[-1][0].kv.mod_revision != event.kv.mod_revision:
            groups.append([])
        groups[-1].append(event)
    return groups
