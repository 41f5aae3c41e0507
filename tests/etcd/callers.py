"""Clients of etcd's API that continue while its members are restarted, and record their results.

They behave like etcd's client libraries: they report failed calls, and open a stream that ended with UNAVAILABLE again,
at the same revision.
"""

import asyncio
import contextlib
import itertools
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import grpc

from coordinator.gateways.etcd.pb import lease_pb2, watch_pb2
from tests.etcd.remote import response_of
from tests.etcd.requests import get, put, txn

CALLERS = 40
WATCHERS = 4
KEEPERS = 4
PAUSE_S = 0.03
TIMEOUT_S = 10.0
AGAIN_S = 0.1
"""Pause before a stream is opened again."""
LEASE_TTL_S = 10
PREFIX, PREFIX_END = b"/calls/", b"/calls0"
WANTS_LEADER = (("hasleader", "true"),)
NO_LEADER = "etcdserver: no leader"
"""Clients don't reopen a stream that has ended with this message."""

ENDED = (grpc.aio.AioRpcError, asyncio.InvalidStateError)
"""The exceptions from reading and from writing, respectively, a stream that has ended."""
OPTIONS = (
    ("grpc.lb_policy_name", "round_robin"),
    # Each client has its own connections.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 500),
)


class Callers:
    """All callers of one cluster."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._target = "ipv4:" + ",".join(endpoints)
        self.errors: Counter[str] = Counter()
        """Counts the failures by the kind of the call and its error."""
        self.calls = 0
        self.written: dict[int, str] = {}
        """Maps the revision of each acknowledged write to its value, which is unique."""
        self.seen: list[Counter[int]] = [Counter() for _ in range(WATCHERS)]
        """How often each watcher received each revision."""
        self._stop = asyncio.Event()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Runs all clients during the block, then waits until the watchers have received all writes."""
        async with self._channel() as channel:
            begun = await self._call(channel, "KV/Range", get(b"\0"))
        async with asyncio.TaskGroup() as streams:
            opened = [
                *(
                    streams.create_task(self._watch(seen, begun.header.revision + 1))
                    for seen in self.seen
                ),
                *(streams.create_task(self._keep_alive()) for _ in range(KEEPERS)),
            ]
            async with asyncio.TaskGroup() as callers:
                for number in range(CALLERS):
                    callers.create_task(self._repeat(number))
                try:
                    yield
                finally:
                    self._stop.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(TIMEOUT_S):
                    while not all(self.written.keys() <= seen.keys() for seen in self.seen):
                        await asyncio.sleep(0.05)
            for task in opened:
                task.cancel()

    def _channel(self) -> grpc.aio.Channel:
        return grpc.aio.insecure_channel(self._target, options=OPTIONS)

    async def _call(self, channel: grpc.aio.Channel, method: str, request: Any) -> Any:
        stub: Any = channel.unary_unary(
            f"/etcdserverpb.{method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=response_of(request).FromString,
        )
        return await stub(request, timeout=TIMEOUT_S)

    def _note(self, what: str, error: grpc.aio.AioRpcError) -> None:
        self.errors[f"{what}: {error.code().name} {error.details()}"] += 1

    async def _repeat(self, caller: int) -> None:
        """Writes, reads and makes transactions in turn."""
        async with self._channel() as channel:
            for number in itertools.count(caller):
                if self._stop.is_set():
                    return
                key, value = PREFIX + b"%d/%d" % (caller, number % 50), f"{caller}-{number}"
                write = put(key, value.encode())
                request: Any = (write, get(key), txn(success=(write,)))[number % 3]
                self.calls += 1
                try:
                    method = ("Put", "Range", "Txn")[number % 3]
                    response = await self._call(channel, f"KV/{method}", request)
                    if method != "Range":
                        self.written[response.header.revision] = value
                except grpc.aio.AioRpcError as error:
                    self._note(method, error)
                await asyncio.sleep(PAUSE_S)

    async def _continues(self, what: str, call: Any) -> bool:
        """Returns whether etcd's clients would reopen the ended stream `call`. If not, records its error."""
        code, details = await call.code(), await call.details()
        if code is grpc.StatusCode.UNAVAILABLE and details != NO_LEADER:
            return True
        self.errors[f"{what}: {code.name} {details}"] += 1
        return False

    async def _watch(self, seen: Counter[int], revision: int) -> None:
        """Watches all writes from a revision on."""
        async with self._channel() as channel:
            while True:
                stub: Any = channel.stream_stream(
                    "/etcdserverpb.Watch/Watch",
                    request_serializer=watch_pb2.WatchRequest.SerializeToString,
                    response_deserializer=watch_pb2.WatchResponse.FromString,
                )
                call = stub(metadata=WANTS_LEADER)
                create = watch_pb2.WatchCreateRequest(
                    key=PREFIX, range_end=PREFIX_END, start_revision=revision
                )
                try:
                    await call.write(watch_pb2.WatchRequest(create_request=create))
                    while (response := await call.read()) is not grpc.aio.EOF:
                        for event in response.events:
                            seen[event.kv.mod_revision] += 1
                            revision = event.kv.mod_revision + 1
                except ENDED:
                    if not await self._continues("Watch", call):
                        return
                await asyncio.sleep(AGAIN_S)

    async def _keep_alive(self) -> None:
        """Keeps a lease alive."""
        async with self._channel() as channel:
            granted = await self._call(
                channel, "Lease/LeaseGrant", lease_pb2.LeaseGrantRequest(TTL=LEASE_TTL_S)
            )
            while True:
                stub: Any = channel.stream_stream(
                    "/etcdserverpb.Lease/LeaseKeepAlive",
                    request_serializer=lease_pb2.LeaseKeepAliveRequest.SerializeToString,
                    response_deserializer=lease_pb2.LeaseKeepAliveResponse.FromString,
                )
                call = stub(metadata=WANTS_LEADER)
                try:
                    while True:
                        await call.write(lease_pb2.LeaseKeepAliveRequest(ID=granted.ID))
                        response = await call.read()
                        if response is grpc.aio.EOF:
                            break
                        if not response.TTL:
                            self.errors["LeaseKeepAlive: the lease has expired"] += 1
                            return
                        await asyncio.sleep(LEASE_TTL_S / 20)
                except ENDED:
                    if not await self._continues("LeaseKeepAlive", call):
                        return
                await asyncio.sleep(AGAIN_S)
