"""The programs of the fleet study, and the processes that run thousands of them.

Each program has a client of its own, registers an instance, and follows three services. Programs for Coordinator use
its client library. Minimal programs do the same through etcd's API, with a lease, two keys and four watches (a
registration watches its own key), on the library's HTTP/2 transport. Like the library's view of a service, they read
the existing instances, decode each one, and wake a task for a change. They go to a random other member at once when
their connection fails, or when a keep-alive has no answer within the TTL.
"""

import asyncio
import contextlib
import gc
import itertools
import json
import logging
import math
import os
import random
import socket
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any

import uvloop
from google.protobuf.message import Message

from benchmarks.comparison.program_traces import Traces
from coordinator.gateways.etcd.pb import kv_pb2, lease_pb2, watch_pb2
from coordinator_client import aio
from coordinator_client._model.calls import Method
from coordinator_client._transport.failures import Backoff, CallFailed
from coordinator_client._transport.link_async import Link
from coordinator_common.certificates.tls import Tls, secured

TTL_S = 10
CONNECT_S = 20.0
"""How long a program waits for a connection to etcd; gRPC's default."""
CALL_S = 10.0
ATTEMPT_PAUSE_S = 0.05
STARTING_MAX = 16
"""The maximum number of programs that one process starts concurrently."""
SHARED = "shared"
"""The service that all programs follow."""
INSTANCES_PER_SERVICE = 5
INSTANCE = b'{"address":"127.0.0.1","port":8000}'

GRANT = Method(
    "/etcdserverpb.Lease/LeaseGrant", lease_pb2.LeaseGrantRequest, lease_pb2.LeaseGrantResponse
)
RENEW = Method(
    "/etcdserverpb.Lease/LeaseKeepAlive",
    lease_pb2.LeaseKeepAliveRequest,
    lease_pb2.LeaseKeepAliveResponse,
)
RANGE = Method("/etcdserverpb.KV/Range", kv_pb2.RangeRequest, kv_pb2.RangeResponse)
TXN = Method("/etcdserverpb.KV/Txn", kv_pb2.TxnRequest, kv_pb2.TxnResponse)
WATCH = Method("/etcdserverpb.Watch/Watch", watch_pb2.WatchRequest, watch_pb2.WatchResponse)


@dataclass(frozen=True)
class Fleet:
    """The settings that all programs share."""

    minimal: bool
    """Whether the programs are minimal clients of etcd's API, instead of using the library."""
    endpoints: Sequence[str]
    count: int
    grace_s: float
    tls: Tls | None

    def services_of(self, number: int) -> tuple[str, list[str]]:
        """Returns the service that a program provides, and the services that it follows."""
        services = max(self.count // INSTANCES_PER_SERVICE, 1)
        own, *others = (f"s{(number + step) % services}" for step in range(3))
        return own, [*others, SHARED]


class EtcdProgram:
    """A client of etcd's API with one connection, which moves to another member when the connection fails."""

    def __init__(self, endpoints: Sequence[str], tls: Tls | None) -> None:
        # As in the library, each client has one TLS context for all its connections.
        loaded = None if tls is None else secured(tls)
        self._links = [
            Link(each, secured=loaded, transport="http2")
            for each in random.sample(endpoints, len(endpoints))
        ]
        self._links[0].allow(CONNECT_S)
        self._tasks: list[asyncio.Task[None]] = []

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.append(asyncio.create_task(work))

    async def _leave(self, link: Link, backoff: Backoff) -> None:
        if link is self._links[0]:
            self._links.append(self._links.pop(0))
            link.rest(disconnect=True)
            self._links[0].allow(CONNECT_S)
        await asyncio.sleep(backoff.next_s())

    async def _call[Request: Message, Reply: Message](
        self, method: Method[Request, Reply], request: Request
    ) -> Reply:
        backoff = Backoff(len(self._links))
        while True:
            link = self._links[0]
            try:
                return await link.call(method, request, CALL_S)
            except CallFailed as failed:
                if "lease not found" in failed.failure.message:
                    raise
                await self._leave(link, backoff)

    async def read(self, prefix: str) -> Sequence[Any]:
        """Returns the keys below a prefix, with their values."""
        key = prefix.encode()
        return (await self._call(RANGE, kv_pb2.RangeRequest(key=key, range_end=key + b"\xff"))).kvs

    async def put(self, keys: Sequence[str], lease: int = 0) -> None:
        """Writes keys in one transaction."""
        puts = [kv_pb2.PutRequest(key=key.encode(), value=INSTANCE, lease=lease) for key in keys]
        await self._call(
            TXN, kv_pb2.TxnRequest(success=[kv_pb2.RequestOp(request_put=p) for p in puts])
        )

    async def create(self, key: str) -> None:
        """Creates a key exactly once. Tries the members in turn, without waiting for a hung or leaderless member."""
        absent = kv_pb2.Compare(key=key.encode(), target=kv_pb2.Compare.CREATE, create_revision=0)
        put = kv_pb2.RequestOp(request_put=kv_pb2.PutRequest(key=key.encode(), value=INSTANCE))
        request, done = kv_pb2.TxnRequest(compare=[absent], success=[put]), asyncio.Event()

        async def attempt(link: Link) -> None:
            with contextlib.suppress(CallFailed):
                await link.call(TXN, request, CALL_S)
                done.set()

        for link in itertools.cycle(self._links):
            self._spawn(attempt(link))
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(done.wait(), ATTEMPT_PAUSE_S)
                return

    async def register(self, keys: Sequence[str]) -> None:
        """Writes keys under a lease, and keeps the lease alive. If the lease expires, the keys are written again."""

        async def grant() -> int:
            while True:
                lease: int = (await self._call(GRANT, lease_pb2.LeaseGrantRequest(TTL=TTL_S))).ID
                with contextlib.suppress(CallFailed):
                    await self.put(keys, lease)
                    return lease

        async def stay(lease: int) -> None:
            while True:
                await self._keep_alive(lease)
                lease = await grant()

        self._spawn(stay(await grant()))

    async def _keep_alive(self, lease: int) -> None:
        """Returns when the lease has ended."""
        backoff = Backoff(len(self._links))
        while True:
            link = self._links[0]
            stream = link.open_stream(RENEW)
            with contextlib.suppress(CallFailed, TimeoutError):
                while True:
                    stream.send(lease_pb2.LeaseKeepAliveRequest(ID=lease))
                    if (await stream.next(TTL_S)).TTL <= 0:
                        stream.cancel()
                        return
                    backoff = Backoff(len(self._links))
                    with contextlib.suppress(TimeoutError):
                        await stream.next(TTL_S / 3)
            stream.cancel()
            await self._leave(link, backoff)

    async def watch(self, prefixes: Sequence[str], take: Callable[[Any], None]) -> None:
        """Calls `take` with each event below the prefixes; returns once the watches have started."""
        started = asyncio.Event()
        self._spawn(self._follow(prefixes, take, started))
        await started.wait()

    async def _follow(
        self, prefixes: Sequence[str], take: Callable[[Any], None], started: asyncio.Event
    ) -> None:
        starts = dict.fromkeys(range(1, len(prefixes) + 1), 0)
        backoff = Backoff(len(self._links))
        while True:
            link = self._links[0]
            stream = link.open_stream(WATCH)
            for (id, start), prefix in zip(starts.items(), prefixes, strict=True):
                key = prefix.encode()
                create = watch_pb2.WatchCreateRequest(
                    key=key, range_end=key + b"\xff", start_revision=start, watch_id=id
                )
                stream.send(watch_pb2.WatchRequest(create_request=create))
            with contextlib.suppress(CallFailed):
                while not (reply := await stream.next()).canceled:
                    if reply.created:
                        backoff = Backoff(len(self._links))
                        starts[reply.watch_id] = starts[reply.watch_id] or reply.header.revision + 1
                        if all(starts.values()):
                            started.set()
                    for event in reply.events:
                        starts[reply.watch_id] = event.kv.mod_revision + 1
                        take(event)
            stream.cancel()
            await self._leave(link, backoff)

    async def close(self) -> None:
        """Cancels the program's tasks, and closes its connections."""
        for task in self._tasks:
            task.cancel()
        for link in self._links:
            await link.close()


class Programs:
    """The programs that run in one process. The study calls the public methods."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._kept: list[object] = []
        self._seen_at: dict[int, float] = {}
        self._numbers: list[int] = []
        self._traces = Traces()

    async def start(self, numbers: range) -> None:
        """Starts programs; returns when all are registered and follow their services."""
        start = self._start_minimal if self._fleet.minimal else self._start
        self._numbers += numbers
        waiting = iter(numbers)

        async def start_some() -> None:
            for number in waiting:
                self._traces.begin(number)
                await start(number, *self._fleet.services_of(number))

        await asyncio.gather(*(start_some() for _ in range(STARTING_MAX)))

    async def _start(self, number: int, service: str, followed: list[str]) -> None:
        client = aio.connect(self._fleet.endpoints, timeout_s=60, tls=self._fleet.tls)
        registration = client.register(
            service, "127.0.0.1", 8000, id=f"i{number}", disconnect_grace_s=self._fleet.grace_s
        )
        await registration.open()
        views = [await client.discover(name).open() for name in followed]

        async def look() -> None:
            async for _ in views[-1]:
                self._seen_at[number] = time.monotonic()

        self._kept += [client, registration, views, asyncio.create_task(look())]

    async def _start_minimal(self, number: int, service: str, followed: list[str]) -> None:
        known: dict[bytes, object] = {}
        changes = asyncio.Queue[bytes]()

        def take(event: Any) -> None:
            known[event.kv.key] = json.loads(event.kv.value or b"null")
            if event.kv.key.startswith(f"/services/{SHARED}/".encode()):
                changes.put_nowait(event.kv.key)

        async def look() -> None:
            while await changes.get():
                self._seen_at[number] = time.monotonic()

        program = EtcdProgram(self._fleet.endpoints, self._fleet.tls)
        keys = [f"/services/{service}/{kind}/i{number}" for kind in ("instances", "state")]
        await program.register(keys)
        prefixes = [f"/services/{name}/" for name in followed]
        await program.watch([keys[0], *prefixes], take)
        for prefix in prefixes:
            for kv in await program.read(prefix):
                known.setdefault(kv.key, json.loads(kv.value))
        self._kept += [program, asyncio.create_task(look())]

    async def trace(self, number: int, moment: float) -> list[str]:
        """See `Traces.around`."""
        return self._traces.around(number, moment)

    async def last_to_see(self, timeout_s: float) -> tuple[float, int]:
        """Returns when the last program saw the new instance of the shared service, and that program's number.

        The time is infinite if a program has not seen the instance within `timeout_s`.
        """
        deadline = time.monotonic() + timeout_s
        while (
            len(self._seen_at) < len(self._numbers) and time.monotonic() < deadline
        ):  # Polling adds no work to the programs.
            await asyncio.sleep(0.1)
        seen_at, self._seen_at = self._seen_at, {}
        times = ((seen_at.get(number, math.inf), number) for number in self._numbers)
        return max(times, default=(0.0, 0))

    async def cut(self, count: int, pause_s: float) -> int:
        """Breaks connections one after the other, as a proxy might, until it has broken `count`; returns how many."""
        done = 0
        while done < count:
            for number in map(int, os.listdir("/proc/self/fd")):
                if done < count and _break_connection(number):
                    done += 1
                    if pause_s:
                        await asyncio.sleep(pause_s)
            if not pause_s:
                break
            await asyncio.sleep(pause_s)
        return done


def _break_connection(descriptor: int) -> bool:
    """Shuts the descriptor down if it is a TCP connection, and returns whether it was one."""
    with contextlib.suppress(OSError):
        found = socket.socket(fileno=descriptor)
        try:
            if found.family == socket.AF_INET:
                found.shutdown(socket.SHUT_RDWR)
                return True
        finally:
            found.detach()
    return False


def serve(fleet: Fleet, study: Connection) -> None:
    """Runs programs, and carries out the calls of `Programs` that the study sends, until the study ends."""

    async def run() -> None:
        programs = Programs(fleet)
        with contextlib.suppress(EOFError):
            while True:
                name, arguments = await asyncio.to_thread(study.recv)
                study.send(await getattr(programs, name)(*arguments))
        os._exit(0)

    os.setsid()  # This gives the process the same CPU share as a node; see `Spawned`.
    logging.disable(logging.WARNING)
    gc.disable()  # Real programs have separate heaps, without common GC pauses.
    uvloop.run(run())
