"""A member with authentication and the gRPC front, and clients that reach it without sockets.

It runs on the virtual clock. The user ann has rights to /a/, bob to /b/, and eve has none.
"""

import asyncio
import base64
import contextlib
import struct
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextvars import Context
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any

import hpack
import pytest

from coordinator.access import tokens
from coordinator.access.control import AccessControl
from coordinator.access.identity import Identifier, token_of
from coordinator.api.services import native_services_for_users
from coordinator.audit.entries import Event
from coordinator.catalog.catalog import Catalog
from coordinator.gateways.etcd.interceptor import Interceptor
from coordinator.gateways.etcd.pb import kv_pb2 as etcd_pb2
from coordinator.net.batches import Batch
from coordinator.net.grpc.front.connection import FrontConnection
from coordinator.net.grpc.front.server import FrontServer
from coordinator.net.grpc.front.users import Users
from coordinator.settings.core import Limits
from coordinator.state import commands
from coordinator.state.model import SYSTEM, Access, Permission
from coordinator.state.results import Failure
from coordinator.work.scheduler import TURN_S, current_scheduler
from coordinator_client.pb import common_pb2, kv_pb2, pipeline_pb2
from coordinator_common.http2 import frames
from tests.support.bus import Bus
from tests.support.clocks import WorkClock
from tests.support.hosting import Hosted, listed

NATIVE, ETCD, PIPELINE = "native", "etcd", "pipeline"
APIS = (NATIVE, ETCD, PIPELINE)
PERMISSIONS = {
    "ann": Permission(b"/a/", b"/a0", Access.READ_WRITE),
    "bob": Permission(b"/b/", b"/b0", Access.READ_WRITE),
}
WINDOW_BYTES = 1 << 30
_SERVICES = {NATIVE: "coordinator.v1.KV", ETCD: "etcdserverpb.KV"}
_METHODS = {"range": "Range", "put": "Put", "delete_range": "DeleteRange"}
_INITIAL_WINDOW_SIZE, _CANCEL = 4, 8


@dataclass(frozen=True)
class Ask:
    """A call, in a form that fits all APIs."""

    api: str
    kind: str
    key: bytes
    value: bytes = b""
    token: str = ""
    timeout_s: float | None = None
    local: bool = False
    prefix: bool = False
    min_revision: int = 0
    needs_leader: bool = False
    malformed: bool = False

    def request(self) -> Any:
        if self.kind == "put":
            module = etcd_pb2 if self.api == ETCD else kv_pb2
            return module.PutRequest(key=self.key, value=self.value, prev_kv=True)
        if self.api == ETCD:
            end = self.key[:-1] + b"0" if self.prefix else b""
            if self.kind == "range":
                return etcd_pb2.RangeRequest(key=self.key, range_end=end, serializable=self.local)
            return etcd_pb2.DeleteRangeRequest(key=self.key)
        selector = common_pb2.Selector(key=self.key, prefix=self.prefix)
        if self.kind == "range":
            return kv_pb2.RangeRequest(
                selector=selector, local=self.local, min_revision=self.min_revision
            )
        return kv_pb2.DeleteRangeRequest(selector=selector)


@dataclass
class Answer:
    """What a client has received for a call. `code` is None while the call has no status."""

    ask: Ask
    id: int
    code: int | None = None
    message: str = ""
    details: bytes = b""
    body: bytes = b""


def frame(kind: int, flags: int, stream_id: int, payload: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream_id) + payload


def _prefixed(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4) + message


class Client:
    """A client's end of a connection, and at the same time the transport of the server's end."""

    def __init__(self, member: Member, host: str) -> None:
        self.host = host
        self.closed = False
        self._loop = asyncio.get_running_loop()
        self._encoder, self._decoder = hpack.Encoder(), hpack.Decoder()
        self._streams: dict[int, Answer] = {}
        self._pipeline: Answer | None = None
        self._in_pipeline: list[Answer] = []
        self._last_id = -1
        self.connection = FrontConnection(member.state, self)
        member.state.add_connection(self.connection)
        member.state.users.connections.opened(self.connection, host)
        self.connection.begin(frames.PREFACE)
        self.set_window(WINDOW_BYTES)
        self.write(frame(frames.WINDOW_UPDATE, 0, 0, WINDOW_BYTES.to_bytes(4)))

    def write(self, data: bytes) -> None:
        if not self.closed:
            Context().run(self.connection.data_received, data)

    def set_window(self, size_bytes: int) -> None:
        """Sets the flow-control window of all streams. With 0, the client reads no replies."""
        setting = struct.pack(">HI", _INITIAL_WINDOW_SIZE, size_bytes)
        self.write(frame(frames.SETTINGS, 0, 0, setting))

    def send(
        self, asks: Sequence[Ask], *, singly: bool = False, headers_first: bool = False
    ) -> list[Answer]:
        """Sends calls, all for the pipeline or none. `singly` gives each its own write, or its own message."""
        if asks[0].api == PIPELINE:
            return self._send_in_pipeline(asks, singly)
        answers, pairs = [], []
        for ask in asks:
            answer, headers = self._open(ask, f"/{_SERVICES[ask.api]}/{_METHODS[ask.kind]}")
            message = b"\xff" if ask.malformed else ask.request().SerializeToString()
            answers.append(answer)
            pairs.append(
                (headers, frame(frames.DATA, frames.END_STREAM, answer.id, _prefixed(message)))
            )
        if singly:
            for pair in pairs:
                self.write(b"".join(pair))
        else:
            groups = zip(*pairs, strict=True) if headers_first else pairs
            self.write(b"".join(map(b"".join, groups)))
        return answers

    def reset(self, answers: Iterable[Answer]) -> None:
        for answer in answers:
            self.write(frame(frames.RST_STREAM, 0, answer.id, _CANCEL.to_bytes(4)))

    def end_pipeline(self) -> None:
        """Resets the pipeline's stream, if there is one."""
        if self._pipeline is not None and self._pipeline.code is None:
            self.reset([self._pipeline])
        self._pipeline = None

    def _open(self, ask: Ask, path: str) -> tuple[Answer, bytes]:
        fields = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "a")]
        fields += [("te", "trailers"), ("content-type", "application/grpc")]
        if ask.token:
            fields.append(("token", ask.token))
        if ask.needs_leader:
            fields.append(("hasleader", "true"))
        if ask.timeout_s is not None:
            fields.append(("grpc-timeout", f"{round(ask.timeout_s * 1e6)}u"))
        self._last_id += 2
        answer = self._streams[self._last_id] = Answer(ask, self._last_id)
        block = self._encoder.encode(fields, huffman=False)
        return answer, frame(frames.HEADERS, frames.END_HEADERS, answer.id, block)

    def _send_in_pipeline(self, asks: Sequence[Ask], singly: bool) -> list[Answer]:
        if self._pipeline is None:
            ask = replace(asks[0], timeout_s=None)
            self._pipeline, headers = self._open(ask, "/coordinator.v1.Pipeline/Run")
            self.write(headers)
        answers = [Answer(ask, id) for id, ask in enumerate(asks, len(self._in_pipeline))]
        self._in_pipeline += answers
        calls = [
            pipeline_pb2.PipelineCall(
                id=each.id,
                timeout_ms=round(1000 * (each.ask.timeout_s or 0)),
                **{each.ask.kind: each.ask.request()},
            )
            for each in answers
        ]
        data = b"".join(
            _prefixed(pipeline_pb2.PipelineRequest(calls=group).SerializeToString())
            for group in ([[call] for call in calls] if singly else [calls])
        )
        for start in range(0, len(data), 16_000):
            self.write(frame(frames.DATA, 0, self._pipeline.id, data[start : start + 16_000]))
        return answers

    def _receive(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if kind in (frames.PING, frames.SETTINGS) and not flags:
            echo = payload if kind == frames.PING else b""
            self._loop.call_soon(self.write, frame(kind, 1, 0, echo))
        elif kind == frames.DATA:
            answer = self._streams[stream_id]
            answer.body += payload
            if answer.ask.api == PIPELINE:
                self._take_results(answer)
        elif kind == frames.HEADERS:
            fields, answer = dict(self._decoder.decode(payload)), self._streams[stream_id]
            if "grpc-status" in fields:
                assert answer.code is None, "a call has ended twice"
                answer.code = int(fields["grpc-status"])
                answer.message = fields.get("grpc-message", "")
                answer.details = base64.b64decode(fields.get("grpc-status-details-bin", "") + "==")

    def _take_results(self, stream: Answer) -> None:
        while len(stream.body) >= (end := 5 + int.from_bytes(stream.body[1:5])):
            message, stream.body = stream.body[5:end], stream.body[end:]
            for result in pipeline_pb2.PipelineResponse.FromString(message).results:
                answer, error = self._in_pipeline[result.id], result.error
                assert answer.code is None, "a call has ended twice"
                answer.code, answer.message = error.code, error.message
                answer.details = repr((error.reason, sorted(error.metadata.items()))).encode()
                if not error.code:
                    answer.body = getattr(result, answer.ask.kind).SerializeToString()

    # --- the transport --------------------------------------------------------------------------------

    def writelines(self, pieces: Iterable[bytes]) -> None:
        data, start = b"".join(pieces), 0
        while start < len(data):
            word, flags, stream_id = struct.unpack_from(">IBI", data, start)
            end = start + 9 + (word >> 8)
            self._receive(word & 0xFF, flags, stream_id, data[start + 9 : end])
            start = end

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return (self.host, 1) if name == "peername" else default

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self.closed

    def can_write_eof(self) -> bool:
        return False

    def pause_reading(self) -> None:
        pass

    resume_reading = pause_reading

    def abort(self) -> None:
        if not self.closed:
            self.closed = True
            self._loop.call_soon(self.connection.connection_lost, None, context=Context())

    close = abort


class Member:
    """The first member of a bus, with its front; see `wired_member`."""

    def __init__(self, bus: Bus, patch: pytest.MonkeyPatch) -> None:
        self.bus = bus
        self.node = node = bus.nodes[0]
        self.audited: list[Event] = []
        self.batches: list[list[tuple[str, int]]] = []
        """The calls of each batch so far, as the client's host and `Answer.id`. A pipeline's host ends with "+"."""
        self.clients: list[Client] = []
        self.barriers_open = asyncio.Event()
        """Linearizable reads wait while this is not set."""
        self.barriers_open.set()
        bus.before_barrier = self.barriers_open.wait
        interceptors, create, run = [], Interceptor.__init__, Batch.run

        def noted_run(batch: Batch, method: Any, caller: Any, refuse: Any) -> None:
            host = caller.peer.split(":")[1]
            self.batches.append(
                [(host, c) if isinstance(c, int) else (host + "+", c.id) for c in batch._requests]
            )
            run(batch, method, caller, refuse)

        patch.setattr(Batch, "run", noted_run)
        patch.setattr(Interceptor, "__init__", lambda *a: interceptors.append(a[0]) or create(*a))
        access = AccessControl(node, Catalog(node), SimpleNamespace(record=self.audited.append))
        self.hosted = Hosted(node, *listed("etcd"), access=access)
        self.handled = interceptors[0].handled
        identify = Identifier(node, logouts=access.logins.logouts).past_expiry
        self.users = Users(node.limits, node.shares, identify, token_of)
        services = (*native_services_for_users(access), *self.hosted.host.services)
        self.server = FrontServer(services, node.limits, users=self.users)

    @property
    def state(self) -> Any:
        return self.server._state

    def token(self, user: str, ttl_ms: int = 3_600_000, **claims: Any) -> str:
        return tokens.issue(
            self.node.state.accounts, user, ttl_ms, self.node.clock.now_ms, **claims
        )

    async def connect(self) -> Client:
        """Returns a new client, with an address of its own."""
        self.clients.append(Client(self, f"192.0.2.{len(self.clients) + 1}"))
        await self.bus.settle()
        return self.clients[-1]

    def offer(self, command: Any) -> asyncio.Future[Any]:
        """Proposes a command, or a change of the accounts, directly on the member."""
        if isinstance(command, commands.AccountChange):
            command = commands.ChangeAccounts(command, SYSTEM)
        return self.node.offer(command, asyncio.get_running_loop().time() + 5)

    async def apply(self, *each: Any) -> None:
        for command in each:
            outcome = await self.offer(command)
            assert not isinstance(outcome.result, Failure), outcome.result

    async def put(self, key: bytes, value: bytes) -> None:
        await self.apply(commands.Write(commands.Put(key, value), author=SYSTEM))

    def hold(self) -> None:
        """Makes writes and linearizable reads wait."""
        self.bus.held = True
        self.barriers_open.clear()

    def release(self) -> None:
        self.bus.held = False
        Bus.commit(self.bus)
        self.barriers_open.set()

    def was_batched(self, client: Client, answer: Answer) -> bool:
        call = client.host + "+" * (answer.ask.api == PIPELINE), answer.id
        return any(call in batch for batch in self.batches)

    def assert_nothing_open(self) -> None:
        assert self.server.statistics.calls_open == 0
        assert (self.users.calls.total, self.users.calls.held, self.users.guests) == (0, {}, {})
        assert not any(self.state.deadlines._slots.values())
        assert not current_scheduler().queues
        for connection in (client.connection for client in self.clients):
            assert (connection.calls, connection.followers) == ({}, {})
            assert connection.calls_without_message == 0
            assert not connection._finished_calls
            assert not connection._large_replies


def use_up_the_turn(clock: WorkClock) -> None:
    """Leaves the scheduler no time in this turn of the loop."""
    clock.spend(1)
    assert current_scheduler().has_time()
    clock.spend(1.25 * TURN_S)


@contextlib.asynccontextmanager
async def wired_member(**limits: int) -> AsyncIterator[Member]:
    """Runs a member with these limits."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time", asyncio.get_running_loop().wall_time)
        async with Bus("ab", Limits(**limits)) as bus:
            member = Member(bus, patch)
            await member.apply(commands.AddUser("root", "hash"), commands.GrantRole("root", "root"))
            for name in ("ann", "bob", "eve"):
                await member.apply(
                    commands.AddUser(name, "hash"),
                    commands.AddRole(name),
                    commands.GrantRole(name, name),
                )
            await member.apply(*(commands.GrantPermission(*each) for each in PERMISSIONS.items()))
            await member.apply(commands.EnableAuth(b"secret"))
            await member.server.start()
            try:
                yield member
            finally:
                member.release()
                await member.server.stop(0)
                await member.hosted.__aexit__()
