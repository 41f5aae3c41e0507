"""The service `coordinator.v1.Pipeline`: many calls on one stream, each with the same effect as a separate call."""

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec
import structlog

from coordinator.access.stale_refusals import asks_this_member, retryable_if_stale
from coordinator.errors import INTERNAL_MESSAGE, RequestError, Status
from coordinator.limit_log import report_shedding
from coordinator.net.batches import CALLS_MAX, CALLS_MIN, Batch, error_of, may_share_deadline
from coordinator.net.protobuf import (
    EncodedMessage,
    PartlyEncoded,
    field_head,
    parts_of,
    varint_field,
)
from coordinator.net.rpc import (
    Bidi,
    Call,
    DrainingStream,
    Service,
    SplitMethod,
    Unary,
    complete_reply,
    split_method,
)
from coordinator.node.interface import Node
from coordinator.work.scheduler import READ_WAIT_S_MAX, Kind, current_scheduler, overloaded
from coordinator.work.steps import SMALL_BYTES_MAX
from coordinator_client.pb import pipeline_pb2

QUIET_S = 0.1
"""When the server wants to close a stream, it first waits until no call has arrived for this many seconds.

It waits for at most `END_S` in total.
"""
END_S = 10.0

MESSAGE_SIZE_BYTES = 64 * 1024
"""The size up to which replies are batched into one message.

The limit lets a client read one large reply while the next replies are being built.
"""

CALLS = {
    "range": "coordinator.v1.KV/Range",
    "put": "coordinator.v1.KV/Put",
    "delete_range": "coordinator.v1.KV/DeleteRange",
    "txn": "coordinator.v1.KV/Txn",
    "compact": "coordinator.v1.KV/Compact",
    "session_open": "coordinator.v1.Session/Open",
    "session_close": "coordinator.v1.Session/Close",
    "session_get": "coordinator.v1.Session/Get",
    "publish": "coordinator.v1.Channel/Publish",
}
"""The methods that can be called, by the name of the field that holds the request and its reply."""

_READS = ("range", "txn", "session_get")
"""The kinds of calls that read the state.

Once such a call has begun, its error is returned as it is, and not turned into a retryable `StaleRefusal`. A retry on a
more current member is not needed: either the client asked for a local read, or a majority has confirmed that this
member's state is current.
"""
_RESULTS = pipeline_pb2.PipelineResponse.DESCRIPTOR.fields_by_name["results"].number
_RESULT = {f.name: f.number for f in pipeline_pb2.PipelineResult.DESCRIPTOR.fields}
_ID = _RESULT["id"]
_SAME_LEADER = pipeline_pb2.PipelineResponse()

log = structlog.get_logger()


class PipelineService:
    """Serves pipelines, by passing each call to the method of another service."""

    def __init__(self, services: Sequence[Service], node: Node) -> None:
        """`services` must contain the methods of `CALLS`; other methods are ignored."""
        methods = {
            f"{service.name}/{method.name}": method.call
            for service in services
            for method in service.methods
            if isinstance(method, Unary)
        }
        self._methods = {kind: split_method(methods[path]) for kind, path in CALLS.items()}
        self._node = node

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        pb = pipeline_pb2
        run = Bidi(
            "Run",
            pb.PipelineRequest,
            pb.PipelineResponse,
            self.run,
            drains=True,
            checks_staleness=True,
        )
        return Service("coordinator.v1.Pipeline", (run,))

    async def run(self, stream: DrainingStream[Any, Any]) -> None:
        """Serves one pipeline until the client ends it, or the member stops."""
        await _Pipeline(self._methods, self._node, stream).run()


class _PipelineCall:
    """One call of a pipeline; implements `rpc.Call`."""

    __slots__ = ("_stream", "deadline")

    def __init__(self, stream: Call, deadline: float | None) -> None:
        self._stream = stream
        self.deadline = deadline

    @property
    def peer(self) -> str:
        return self._stream.peer

    @property
    def metadata(self) -> Mapping[str, str]:
        return self._stream.metadata

    @property
    def peer_certificate(self) -> Mapping[str, Any] | None:
        return self._stream.peer_certificate


class _OpenCall(msgspec.Struct, eq=False):
    """A call that has no reply yet."""

    id: int
    kind: str
    size_bytes: int
    """The size of the request."""
    result: Any = None
    error: BaseException | None = None
    ready_at: float = 0.0
    """The value of `Scheduler.worked_s` when the call's work ended with `result` or `error`."""


class _Pipeline:
    """One stream, with the calls in progress and the replies that wait to be sent.

    While too many calls are in progress, no further calls are read, so a client that sends too fast has to wait.
    Replies are built only when they can be sent. So if a client doesn't read its replies, the node only keeps the
    results, which are small.

    Gets and puts that follow each other in a message run as a batch. This class is its `batches.Receiver`.
    """

    def __init__(
        self,
        methods: Mapping[str, SplitMethod],
        node: Node,
        stream: DrainingStream[Any, Any],
    ) -> None:
        self._methods = methods
        self._node = node
        self._limits = node.limits
        self._message_size_max = min(MESSAGE_SIZE_BYTES, node.limits.watch_message_size_bytes_max)
        self._stream = stream
        self._loop = asyncio.get_running_loop()
        self._scheduler = current_scheduler()
        self._working: set[asyncio.Future[Any]] = set()
        """The futures of the calls and batches whose work is in progress."""
        self._open = 0
        """How many calls have no reply yet."""
        self._open_size_bytes = 0
        self._ready: deque[_OpenCall] = deque()
        """The calls that wait for their reply to be built, in the order in which they finished."""
        self._replies: deque[bytes] = deque()
        self._replies_size_bytes = 0
        self._wake_writer = asyncio.Event()
        """Set when there is a reply to send, or the stream ends."""
        self._wake_reader = asyncio.Event()
        """An event that wakes `_read` when a call has ended or replies were sent, so that it can accept more calls."""
        self._ended = False
        self._stopping: RequestError | None = None
        """The reason why the stream must end soon; None while it may go on."""
        self._last_call = 0.0
        self._leader = ""
        """The leader's address that was last sent to the client."""

    async def run(self) -> None:
        """Serves the stream until it ends. Raises RequestError when the member stops or the user loses access."""
        ending = self._loop.create_task(self._stop())
        reading = self._loop.create_task(self._read())
        writing = self._loop.create_task(self._write())
        parts = (ending, reading, writing)
        try:
            await asyncio.wait((ending, writing), return_when=asyncio.FIRST_COMPLETED)
            for part in (reading, writing, ending):
                if part.done():
                    part.result()
        finally:
            for task in (*parts, *self._working):
                task.cancel()
            # The stream is gone, so the results and errors of the open calls can't be sent.
            await asyncio.gather(*parts, *self._working, return_exceptions=True)

    # --- calls ----------------------------------------------------------------------------------

    async def _read(self) -> None:
        scheduler, user = self._scheduler, self._node.user
        try:
            while (message := await self._stream.receive()) is not None:
                self._last_call = self._loop.time()
                calls, place = list(message.calls), 0
                while place < len(calls):
                    while self._full():
                        self._wake_reader.clear()
                        await self._wake_reader.wait()
                    if not scheduler.has_time():
                        await scheduler.turn(user, Kind.REQUESTS)
                    place += self._begin(calls, place)
                if len(calls) > 1:
                    # Yield, so that the other members can replicate the writes among these calls while this member
                    # reads the next message.
                    await scheduler.turn(user, Kind.REQUESTS)
        finally:
            self._ended = True
            self._wake_writer.set()

    def _full(self) -> bool:
        limits = self._limits
        return (
            self._open >= limits.pipeline_calls_max
            or self._open_size_bytes >= limits.pipeline_size_bytes_max
            or self._replies_size_bytes >= limits.pipeline_size_bytes_max
        )

    def _begin(self, calls: Sequence[pipeline_pb2.PipelineCall], place: int) -> int:
        """Begins the call at `place`, and the following ones that form a batch with it; returns their number."""
        call = calls[place]
        kind = call.WhichOneof("request")
        if kind is None:
            self._refuse(
                call.id,
                RequestError(
                    Status.UNIMPLEMENTED,
                    "UNIMPLEMENTED",
                    "the call has no request, or one that this member does not know",
                    {"applied": "no"},
                ),
            )
        elif self._stopping is not None:
            self._refuse(call.id, self._stopping)
        elif (
            len(calls) - place >= CALLS_MIN
            and self._methods[kind].batches
            and calls[place + CALLS_MIN - 1].HasField(kind)
        ):
            return self._begin_batch(calls[place : place + CALLS_MAX], kind)
        else:
            self._carry_out(call, kind)
        return 1

    def _caller(self, timeout_ms: int) -> Call:
        deadline = self._loop.time() + timeout_ms / 1000 if timeout_ms else None
        return _PipelineCall(self._stream, deadline)

    def _carry_out(self, call: pipeline_pb2.PipelineCall, kind: str) -> None:
        request = getattr(call, kind)
        try:
            begun = self._methods[kind].begin(self._caller(call.timeout_ms), request)
            waits = begun if isinstance(begun, asyncio.Future) else asyncio.ensure_future(begun)
        except Exception as error:
            self._fail(call.id, kind, error, final=asks_this_member(request))
            return
        size = call.ByteSize()
        self._open += 1
        self._open_size_bytes += size
        self._working.add(waits)
        waits.add_done_callback(partial(self._done, _OpenCall(call.id, kind, size)))

    def _begin_batch(self, calls: Sequence[pipeline_pb2.PipelineCall], kind: str) -> int:
        """Begins the first calls, as far as they are alike and the stream has room; returns their number."""
        first_ms, limits = calls[0].timeout_ms, self._limits
        requests: dict[_OpenCall, Any] = {}
        size_bytes = self._open_size_bytes
        for call in calls[: limits.pipeline_calls_max - self._open]:
            own_ms, size = call.timeout_ms, call.ByteSize()
            if (
                call.WhichOneof("request") != kind
                or size > SMALL_BYTES_MAX
                or size_bytes >= limits.pipeline_size_bytes_max
                or (own_ms != first_ms and not may_share_deadline(first_ms / 1000, own_ms / 1000))
            ):
                break
            size_bytes += size
            requests[_OpenCall(call.id, kind, size)] = getattr(call, kind)
        if len(requests) < CALLS_MIN:
            self._carry_out(calls[0], kind)
            return 1
        self._open += len(requests)
        self._open_size_bytes = size_bytes
        batch = Batch(requests, self, self._node.user)
        self._working.add(batch)
        batch.add_done_callback(self._working.discard)
        batch.run(self._methods[kind], self._caller(first_ms), partial(self._refused, requests))
        return len(requests)

    def _refused(
        self, requests: Mapping[_OpenCall, Any], call: _OpenCall, error: Exception
    ) -> None:
        """Answers a call of a batch that could not begin."""
        self._open -= 1
        self._open_size_bytes -= call.size_bytes
        self._fail(call.id, call.kind, error, final=asks_this_member(requests[call]))

    def _done(self, call: _OpenCall, ended: asyncio.Future[Any]) -> None:
        self._working.discard(ended)
        if (error := error_of(ended)) is None:
            self.succeeded(((call, ended.result()),))
        else:
            self.failed(call, error)

    def succeeded(self, results: Iterable[tuple[_OpenCall, Any]]) -> None:
        """Queues calls whose work is done, so that `_write` builds and sends their replies."""
        if not self._ready:
            self._wake_writer.set()
        for call, result in results:
            call.result, call.ready_at = result, self._scheduler.worked_s
            self._ready.append(call)

    def failed(self, call: _OpenCall, error: BaseException) -> None:
        """Queues a call whose work has failed."""
        call.error = error
        self._ready.append(call)
        self._wake_writer.set()

    async def _finish(self) -> None:
        """Builds the replies to finished calls, until they fill a message or this task's time slice is used up."""
        scheduler = self._scheduler
        if self._ready and self._is_out_of_time():
            reads = self._ready[0].kind == "range"
            await scheduler.turn(self._node.user, Kind.READS if reads else Kind.REQUESTS)
        while self._ready and self._replies_size_bytes < self._message_size_max:
            call = self._ready.popleft()
            number, kind = call.id, call.kind
            try:
                if call.error is not None:
                    raise call.error
                # Refuse a read that has waited too long. The scheduler can't enforce that limit, because it sees a
                # pipeline as one piece of work, however many reads wait in it.
                if kind == "range" and scheduler.worked_s - call.ready_at > READ_WAIT_S_MAX:
                    report_shedding("requests", self._node.user)
                    raise overloaded(round(1000 * READ_WAIT_S_MAX))
                reply = self._methods[kind].finish(call.result)
                if isinstance(reply, (EncodedMessage, PartlyEncoded)):  # The usual case.
                    self._queue_reply(number, kind, reply.parts())
                else:
                    self._queue_reply(number, kind, parts_of(await complete_reply(reply)))
            except Exception as error:
                call.error = None  # Its traceback refers to `call`.
                self._fail(number, kind, error, final=kind in _READS)
            self._open -= 1
            self._open_size_bytes -= call.size_bytes
            if self._ready and self._is_out_of_time():
                break
        self._wake_reader.set()

    def _is_out_of_time(self) -> bool:
        """Returns whether the next reply has to wait until the scheduler grants a new time slice.

        The reply to a put never waits: it is quick to build, and the put already went through the scheduler when it
        began.
        """
        return self._ready[0].kind != "put" and not self._scheduler.has_time()

    def _fail(self, number: int, kind: str, error: Exception, *, final: bool) -> None:
        if not isinstance(error, RequestError):
            log.error("a handler failed", method=CALLS[kind], exc_info=error)
            error = RequestError(Status.INTERNAL, "", INTERNAL_MESSAGE)
        self._refuse(number, error if final else retryable_if_stale(error, self._node.freshness))

    # --- replies --------------------------------------------------------------------------------

    def _refuse(self, number: int, error: RequestError) -> None:
        failure = pipeline_pb2.PipelineError(
            code=error.status.value,
            message=error.message,
            reason=error.reason,
            metadata=error.details,
        )
        self._queue_reply(number, "error", (failure.SerializeToString(),))
        self._wake_writer.set()

    def _queue_reply(self, number: int, kind: str, reply: Sequence[bytes]) -> None:
        """Queues a reply, which is given as a sequence of encoded parts."""
        size = sum(map(len, reply))
        head = varint_field(_ID, number) + field_head(_RESULT[kind], size)
        # Join everything in one step, because each copy of a large reply costs more than all else here.
        encoded = b"".join((field_head(_RESULTS, len(head) + size), head, *reply))
        self._replies.append(encoded)
        self._replies_size_bytes += len(encoded)

    async def _write(self) -> None:
        """Sends queued replies; returns when the client has ended the stream and all replies are sent."""
        while not (self._ended and not self._open and not self._replies):
            await self._wake_writer.wait()
            self._wake_writer.clear()
            while self._ready or self._replies:
                await self._finish()
                replies = self._take()
                await self._stream.send(PartlyEncoded(self._leader_change(), replies))
                self._replies_size_bytes -= sum(map(len, replies))
                self._wake_reader.set()

    def _leader_change(self) -> pipeline_pb2.PipelineResponse:
        """Returns a message with the leader's address if the address has changed, or else an empty message."""
        leader = self._node.leader_client_address
        if not leader or leader == self._leader:
            return _SAME_LEADER
        self._leader = leader
        return pipeline_pb2.PipelineResponse(leader=leader)

    def _take(self) -> list[bytes]:
        """Dequeues the replies for one message: as many as fit the size limit, or a single larger reply."""
        if self._replies_size_bytes <= self._message_size_max:
            taken = list(self._replies)
            self._replies.clear()
            return taken
        taken = [self._replies.popleft()]
        size = len(taken[0])
        while self._replies and size + len(self._replies[0]) <= self._message_size_max:
            taken.append(self._replies.popleft())
            size += len(taken[-1])
        return taken

    # --- the end --------------------------------------------------------------------------------

    async def _stop(self) -> None:
        """Waits until the stream must end, then refuses new calls, and ends the stream once it is idle."""
        self._stopping = reason = await self._stream.stopping()
        self._last_call = self._loop.time()
        ends_at = self._last_call + END_S
        while self._busy():
            if self._loop.time() > ends_at:
                # Don't raise `reason`, which would tell the client that none of its unanswered calls took effect. Some
                # of them may have taken effect.
                raise RequestError(Status.ABORTED, "CLIENT_STALLED", "the client read no replies")
            await asyncio.sleep(QUIET_S / 5)
        raise reason

    def _busy(self) -> bool:
        """Returns whether calls are in progress, replies are unsent, or a call arrived within `QUIET_S`."""
        quiet_s = self._loop.time() - self._last_call
        return bool(self._open or self._replies_size_bytes) or quiet_s < QUIET_S
