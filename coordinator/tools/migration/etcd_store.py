"""A client of a store with etcd's API, which may have several endpoints."""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import Any

import grpc

from coordinator.gateways.etcd.pb import (
    auth_pb2,
    kv_pb2,
    lease_pb2,
    maintenance_pb2,
    mvcc_pb2,
    watch_pb2,
)
from coordinator.tools.cluster_identity import mixed
from coordinator.tools.migration.systems import Interrupted, Refused, Space, StoreError
from coordinator_common.certificates.tls import Secured
from coordinator_common.grpc_channel import Options, open_channel, resolved
from coordinator_common.unreached import explain

CALL_S = 10.0
IDENTIFY_S = 3.0
RETRY_TIMEOUT_S = 30.0
"""How long a call is retried after its first failure, at one endpoint after the other."""
RETRY_S = 0.5
PING_MS = 10_000
"""The interval and the timeout of pings. By default, etcd disconnects a client that pings more often than every 5 s."""
PAGE_KEYS = 500
PAGE_SIZE_BYTES_MAX = 256 * 1024 * 1024
"""The maximum size of a reply. If a page exceeds it, the page is requested again with fewer keys."""
_TEMPORARY = frozenset({grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED})
_BROKEN = frozenset({grpc.StatusCode.UNKNOWN, grpc.StatusCode.INTERNAL, grpc.StatusCode.CANCELLED})
"""The codes of a stream that ends without a status, as when an etcd with TLS stops. Some refusals have them, too."""
_BUSY = "too many requests"


class Replaced(StoreError):
    """The endpoints now belong to another store, or to an earlier state of the same one."""


class Compacted(Interrupted):
    """The store has compacted a revision that a read or watch still needed."""


class TooLarge(Refused):
    """A request or its reply exceeds a limit."""


class Store:
    """A thread-safe client for one cluster with etcd's API.

    If an endpoint fails, calls are repeated at another one. So a write may be applied twice, which is harmless.
    """

    def __init__(
        self,
        name: str,
        endpoints: Sequence[str],
        encryption: Secured | None = None,
        login: tuple[str, str] | None = None,
        diagnose: Callable[[], None] | None = None,
    ) -> None:
        """`name` is used in messages. `encryption` is None without TLS. `login` is a user name and password.

        `diagnose` is called once if a connection fails before the store's first answer.
        """
        self._diagnose = diagnose
        self._options: Options = (
            ("grpc.max_receive_message_length", PAGE_SIZE_BYTES_MAX),
            # By default, gRPC's pauses grow so long that it misses a member that returns within RETRY_TIMEOUT_S.
            ("grpc.max_reconnect_backoff_ms", 1000),
            # A watch that gRPC itself repeats, because it began just as a member stopped, can hang for ever.
            ("grpc.enable_retries", 0),
            # Without pings, a watch can't tell a silent member from keys that don't change.
            ("grpc.keepalive_time_ms", PING_MS),
            ("grpc.keepalive_timeout_ms", PING_MS),
            ("grpc.http2.ping_timeout_ms", PING_MS),
            ("grpc.http2.max_pings_without_data", 0),
        )
        if encryption and encryption.server_name:
            override = "grpc.ssl_target_name_override", encryption.server_name
            self._options = (*self._options, override)
        self.name = name
        self._credentials = encryption.credentials if encryption else None
        self._targets: dict[str, tuple[str, Options]] = {}
        """The addresses of each endpoint. They are looked up again after a failure."""
        self._channels: dict[tuple[str, Options], grpc.Channel] = {}
        self._closed = False
        self._login = login
        self._token: tuple[tuple[str, str], ...] | None = None if login else ()
        """The gRPC metadata that carries the token; None if the next call must log in first."""
        self._endpoints = endpoints
        self._at = 0
        self._unchecked: set[int] = set()
        """The endpoints that did not answer `identify`."""
        self._readable = b""
        """A key that the user may read, which `_header` uses to probe an endpoint."""
        self._cluster_id = 0
        self._revision = 0
        """The highest revision that the store has reported."""

    def close(self) -> None:
        """Closes all connections, which ends the calls of other threads."""
        self._closed = True
        for channel in list(self._channels.values()):
            channel.close()

    def _channel(self) -> grpc.Channel:
        endpoint = self._endpoints[self._at]
        if (target := self._targets.get(endpoint)) is None:
            target = self._targets[endpoint] = resolved(endpoint, self._options)
        if target not in self._channels:
            self._channels.setdefault(target, open_channel(target[0], self._credentials, target[1]))
            if self._closed:
                self.close()
        return self._channels[target]

    def _stub(self, kind: str, method: str, request: type[Any]) -> Any:
        name = request.__name__.removesuffix("Request") + "Response"
        return getattr(self._channel(), kind)(
            f"/etcdserverpb.{method}",
            request_serializer=request.SerializeToString,
            response_deserializer=getattr(sys.modules[request.__module__], name).FromString,
        )

    def _metadata(self) -> tuple[tuple[str, str], ...]:
        """Returns the gRPC metadata with the token, logging in first if necessary. Raises grpc.RpcError."""
        if (token := self._token) is None:
            assert self._login is not None
            request = auth_pb2.AuthenticateRequest(name=self._login[0], password=self._login[1])
            try:
                stub = self._stub("unary_unary", "Auth/Authenticate", type(request))
                token = (("token", stub(request, timeout=CALL_S).token),)
            except grpc.RpcError as error:
                if "not enabled" not in (error.details() or ""):
                    raise
                token = ()
            self._token = token
        return token

    def identify(self, start: bytes, end: bytes) -> int:
        """Returns the cluster id. Raises StoreError if the endpoints span several clusters or deny reading the keys."""
        self._readable = start
        found: dict[int, str] = {}
        usable = None
        for at, endpoint in enumerate(self._endpoints if len(self._endpoints) > 1 else ()):
            self._at, self._token = at, None if self._login else ()
            try:
                found.setdefault(self._header().cluster_id, endpoint)
                usable = at if usable is None else usable
            except grpc.RpcError as error:
                if not self._is_temporary(error):
                    why = explain(error.details() or error.code().name)
                    raise StoreError(f"{self.name} refuses reads at {endpoint}: {why}") from None
                self._unchecked.add(at)
        found.pop(0, None)
        if len(found) > 1:
            raise StoreError(mixed(self.name, *list(found.values())[:2]))
        self._at, self._token = usable or 0, None if self._login else ()
        self.revision(start, end)
        return self._cluster_id

    def _header(self) -> Any:
        """Returns a response header from the current endpoint, without retries. Raises grpc.RpcError."""
        request = kv_pb2.RangeRequest(key=self._readable, count_only=True, serializable=True)
        stub = self._stub("unary_unary", "KV/Range", type(request))
        return stub(request, timeout=IDENTIFY_S, metadata=self._metadata()).header

    def _call(self, method: str, request: Any) -> Any:
        deadline = 0.0
        while True:
            try:
                if (at := self._at) in self._unchecked:
                    # Verify the endpoint's cluster before sending it a request that may write.
                    self._check(self._header())
                    self._unchecked.discard(at)
                stub = self._stub("unary_unary", method, type(request))
                answer = stub(request, timeout=CALL_S, metadata=self._metadata())
                self._check(answer.header)
                return answer
            except grpc.RpcError as error:
                deadline = deadline or time.monotonic() + RETRY_TIMEOUT_S
                self._recover(method, error, deadline)

    def _is_temporary(self, error: Any) -> bool:
        refused = (error.details() or "").startswith(("etcdserver:", "auth:"))
        broken = error.code() in _BROKEN and not (refused or self._closed)
        return broken or error.code() in _TEMPORARY

    def _recover(self, method: str, error: Any, deadline: float) -> None:
        """Prepares another attempt at a call that has failed, or raises StoreError."""
        self._targets.clear()
        code, why = error.code(), explain(error.details() or error.code().name)
        if code is grpc.StatusCode.OUT_OF_RANGE and "compacted" in why:
            raise Compacted(f"{self.name} has compacted the revision that was being read")
        if self._login and ("invalid auth token" in why or "revision of auth store is old" in why):
            self._token = None
        elif "space exceeded" in why or "authentication failed" in why:
            raise StoreError(f"{self.name} refuses {method}: {why}")
        elif not self._is_temporary(error) and (_BUSY not in why or method == "Lease/LeaseGrant"):
            exhausted = code is grpc.StatusCode.RESOURCE_EXHAUSTED and method == "KV/Range"
            large = exhausted or "too large" in why or "larger than" in why
            raise (TooLarge if large else Refused)(f"{self.name} refuses {method}: {why}")
        if diagnose := self._diagnose:
            self._diagnose = None
            diagnose()
        if time.monotonic() > deadline:
            raise StoreError(f"{self.name} does not answer {method}: {why}")
        self._at = (self._at + 1) % len(self._endpoints)
        time.sleep(RETRY_S)

    def _check(self, header: mvcc_pb2.ResponseHeader) -> None:
        """Raises Replaced if the reply comes from another cluster than earlier ones."""
        self._diagnose = None
        if header.cluster_id and self._cluster_id not in (0, header.cluster_id):
            raise Replaced(
                f"{self.name} is another cluster than before: it was created again or restored, or its endpoints "
                "belong to several clusters. Check its keys; --overwrite copies all of them again"
            )
        self._cluster_id = header.cluster_id or self._cluster_id

    def space(self) -> Space | None:
        """Returns the store's size and quota, or None if the store does not report a quota."""
        try:
            status = self._call("Maintenance/Status", maintenance_pb2.StatusRequest())
        except Refused:
            return None
        return Space(status.dbSizeInUse, status.dbSizeQuota) if status.dbSizeQuota else None

    # --- keys -----------------------------------------------------------------------------------------

    def revision(self, start: bytes, end: bytes) -> int:
        """Returns the revision of the store. Raises Refused unless the whole range may be read."""
        known = self._revision
        request = kv_pb2.RangeRequest(key=start, range_end=end, count_only=True)
        revision: int = self._call("KV/Range", request).header.revision
        if revision < known:
            # A lower revision means that the store was recreated or restored. Comparing cluster ids would miss that,
            # because an etcd that is recreated with the same settings gets the same id.
            raise Replaced(
                f"{self.name} was at revision {known} and is at {revision}: it was created again or restored. "
                "Check its keys; --overwrite copies all of them again"
            )
        self._revision = revision
        return revision

    def keys(self, start: bytes, end: bytes, revision: int = 0) -> Iterator[mvcc_pb2.KeyValue]:
        """Yields the keys of a range at `revision`, in ascending order. Raises StoreError.

        If `revision` is 0, each page is read at the latest revision.
        """
        limit = PAGE_KEYS
        while True:
            request = kv_pb2.RangeRequest(key=start, range_end=end, limit=limit, revision=revision)
            try:
                answer = self._call("KV/Range", request)
            except TooLarge:
                if limit == 1:
                    raise
                limit = max(limit // 8, 1)
                continue
            yield from answer.kvs
            if not answer.more:
                return
            last = answer.kvs[-1].key
            start, limit = last + b"\0", min(2 * limit, PAGE_KEYS)

    def write(self, ops: Sequence[kv_pb2.RequestOp]) -> None:
        """Applies operations in one transaction."""
        if len(ops) == 1 and ops[0].HasField("request_put"):
            # Use a plain put, because the largest value that a store accepts does not fit into a transaction.
            self._call("KV/Put", ops[0].request_put)
        else:
            self._call("KV/Txn", kv_pb2.TxnRequest(success=ops))

    def write_unless(self, keys: Sequence[bytes], ops: Sequence[kv_pb2.RequestOp]) -> bool:
        """Applies operations in one transaction unless any of `keys` exists. Returns whether they were applied."""
        absent = [kv_pb2.Compare(key=key, target=kv_pb2.Compare.VERSION, version=0) for key in keys]
        return bool(self._call("KV/Txn", kv_pb2.TxnRequest(compare=absent, success=ops)).succeeded)

    def try_out(self, ops: Sequence[kv_pb2.RequestOp]) -> None:
        """Checks `ops` against the store's size limits and permissions, in a transaction branch that never runs."""
        self._call("KV/Txn", kv_pb2.TxnRequest(failure=ops))

    # --- leases ---------------------------------------------------------------------------------------

    def remaining_ttl(self, lease: int) -> int:
        """Returns the remaining TTL of a lease in seconds, or a negative number if the lease has expired."""
        request = lease_pb2.LeaseTimeToLiveRequest(ID=lease)
        left: int = self._call("Lease/LeaseTimeToLive", request).TTL
        return left

    def grant(self, lease: int, ttl_s: int) -> int:
        """Grants a lease, or renews it if it exists. Returns its TTL in seconds."""
        try:
            self._call("Lease/LeaseGrant", lease_pb2.LeaseGrantRequest(ID=lease, TTL=ttl_s))
        except Refused as refusal:
            if _BUSY in str(refusal):
                raise Refused(f"{refusal}: it has as many leases as sessions_max allows") from None
            if "already exists" not in str(refusal):
                raise
            return self.renew(lease) or self.grant(lease, ttl_s)
        return ttl_s

    def renew(self, lease: int) -> int:
        """Renews a lease. Returns its TTL in seconds, or 0 if the lease has expired."""
        method, request = "Lease/LeaseKeepAlive", lease_pb2.LeaseKeepAliveRequest(ID=lease)
        deadline = 0.0
        while True:
            try:
                stub = self._stub("stream_stream", method, type(request))
                answers = stub(iter([request]), timeout=CALL_S, metadata=self._metadata())
                return max([0, *(int(answer.TTL) for answer in answers)])
            except grpc.RpcError as error:
                deadline = deadline or time.monotonic() + RETRY_TIMEOUT_S
                self._recover(method, error, deadline)

    # --- events ---------------------------------------------------------------------------------------

    def follow(self, start: bytes, end: bytes, revision: int) -> Iterator[list[mvcc_pb2.Event]]:
        """Yields the events of each revision, from `revision` on. Raises StoreError."""
        while True:
            try:
                for events in self._watch(start, end, revision):
                    self._revision = max(self._revision, events[-1].kv.mod_revision)
                    revision = events[-1].kv.mod_revision + 1
                    yield events
            except grpc.RpcError as error:
                self._recover("Watch/Watch", error, float("inf"))
            else:
                time.sleep(RETRY_S)

    def _watch(self, start: bytes, end: bytes, revision: int) -> Iterator[list[mvcc_pb2.Event]]:
        create = watch_pb2.WatchCreateRequest(key=start, range_end=end, start_revision=revision)
        stub = self._stub("stream_stream", "Watch/Watch", watch_pb2.WatchRequest)
        # The metadata `hasleader` asks the server to end the stream if it has no leader. The watch then moves to the
        # next endpoint.
        metadata = (("hasleader", "true"), *self._metadata())
        call = stub(iter([watch_pb2.WatchRequest(create_request=create)]), metadata=metadata)
        try:
            for response in call:
                self._check(response.header)
                if response.created and response.header.revision < revision - 1:
                    # This member reports an older revision than was seen before. Either it lags behind, or the store
                    # was restored. `self.revision` raises Replaced if the store was restored.
                    self.revision(start, end)
                if response.canceled:
                    why = response.cancel_reason or "its history was compacted"
                    raise Compacted(f"{self.name} has ended the watch: {why}")
                for _, events in groupby(response.events, lambda event: event.kv.mod_revision):
                    yield list(events)
        finally:
            call.cancel()
