"""The service `coordinator.v1.Watch`: one stream carries many watches."""

import asyncio
from collections import OrderedDict
from typing import Any, NamedTuple

from coordinator.access.stale_refusals import retryable_if_stale
from coordinator.api import render
from coordinator.api.convert import INT64_MAX, Converter
from coordinator.api.watch_messages import EventGroup, grouped, shared_message, snapshot_message
from coordinator.errors import RequestError, Status
from coordinator.limit_log import report_shedding
from coordinator.net.protobuf import PartlyEncoded
from coordinator.net.rpc import Bidi, Message, Service, Stream
from coordinator.node.interface import Node
from coordinator.node.reads.watches import (
    Compacted,
    Delivery,
    Filter,
    MatchedBatch,
    Revoked,
    Snapshot,
    Watcher,
)
from coordinator.work.scheduler import Kind, current_scheduler, overloaded
from coordinator_client.pb import watch_pb2

WatchStream = Stream[watch_pb2.WatchRequest, Message]

STALE_PAUSE_S = 1.0
CLOSED_AT_ONCE_MAX = 16
"""If a stream ends with at most this many watches, they are removed immediately.

If the stream has more watches, their removal waits for a time slice from the scheduler. Many streams may end together,
and must not block the event loop.
"""
SPARSE_REVISIONS = 100
SPARSE_S = 60.0
"""The intervals between the progress notifications of watches with `progress_sparse`.

A notification is due after `SPARSE_REVISIONS` revisions, or after `SPARSE_S` seconds if there is any new revision.
"""

_CANCELS = {
    Status.INVALID_ARGUMENT: watch_pb2.WatchCanceled.REASON_INVALID,
    Status.PERMISSION_DENIED: watch_pb2.WatchCanceled.REASON_PERMISSION_DENIED,
    Status.RESOURCE_EXHAUSTED: watch_pb2.WatchCanceled.REASON_LIMIT,
}


class WatchService:
    """Serves the streams on which clients watch keys."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._handlers: dict[_StreamHandler, None] = {}
        self._cancelling: asyncio.Task[None] | None = None
        """The task that runs `_cancel_while_stale`; None while there are no streams."""

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        pb = watch_pb2
        watch = Bidi(
            "Watch",
            pb.WatchRequest,
            pb.WatchResponse,
            self.watch,
            checks_staleness=True,
            watches=True,
        )
        return Service("coordinator.v1.Watch", (watch,))

    async def watch(self, stream: WatchStream) -> None:
        """Serves one `Watch` stream.

        The stream ends when the client cancels it, or when the client has finished sending and has no watch left.
        """
        handler = _StreamHandler(self._node, stream)
        self._handlers[handler] = None
        if self._cancelling is None:
            self._cancelling = asyncio.create_task(self._cancel_while_stale())
        try:
            async with asyncio.TaskGroup() as group:
                writer = group.create_task(handler.write())
                await handler.read(group)
                writer.cancel()
        finally:
            handler.close()
            del self._handlers[handler]
            if not self._handlers and self._cancelling is not None:
                self._cancelling.cancel()
                self._cancelling = None

    async def _cancel_while_stale(self) -> None:
        """Whenever this member is stale, cancels the watches that require an up-to-date member."""
        while True:
            await self._node.freshness.stale.wait()
            for handler in self._handlers:
                handler.note_stale()
            await asyncio.sleep(STALE_PAUSE_S)


class _Options(NamedTuple):
    """The options of a watch. They are kept instead of its request, which takes ten times as much memory."""

    prev_kv: bool
    readable_only: bool
    requires_current: bool
    progress_notify: bool
    progress_sparse: bool


def _requires_current(create: watch_pb2.WatchCreate) -> bool:
    return create.require_leader or not create.local


class _StreamHandler:
    """One stream with its watches."""

    def __init__(self, node: Node, stream: WatchStream) -> None:
        self._node = node
        self._stream = stream
        self._convert = Converter(node.limits)
        self._scheduler = current_scheduler()
        self._watches = node.open_watch_stream()
        self._watches.interface, self._watches.peer = "grpc", stream.peer
        self._creates: dict[int, _Options] = {}
        self._starting: dict[int, asyncio.Task[None]] = {}
        self._last_id = 0
        self._turns: OrderedDict[int, asyncio.Event] = OrderedDict()
        """The unconfirmed watches whose ids this member chose. The client matches them to its requests by order."""
        self._grouped = False
        """Whether the client accepts grouped messages, which carry the responses of several watches."""
        self._emptied: asyncio.Event | None = None
        """Set when no watch is left. It is None until the client has ended its side of the stream."""
        # A task acquires this lock before it takes events from the watches' queues, and releases it after sending them.
        # So the next holder knows that all events taken so far have been sent.
        self._writing = asyncio.Lock()
        self._progress_due = self._stale_due = False
        self._loop = asyncio.get_running_loop()
        self._told_revision, self._told_at = node.state.revision, self._loop.time()
        """The revision that was last reported to the watches with `progress_sparse`, and when it was reported."""
        self._timer = self._loop.call_later(node.timing.watch_progress_ms / 1000, self._tick)

    def close(self) -> None:
        self._timer.cancel()
        if len(self._creates) <= CLOSED_AT_ONCE_MAX or self._scheduler.has_time():
            self._watches.close()
        else:
            turn = self._scheduler.turn(self._node.user, Kind.EVENTS)
            turn.add_done_callback(lambda _: self._watches.close())

    async def _send(self, watch_id: int, revision: int | None = None, **response: object) -> None:
        """Sends one message; the caller holds `_writing`."""
        message = watch_pb2.WatchResponse(
            header=render.header(self._node, revision),
            watch_id=watch_id,
            spread_ms=self._node.load.spread_ms if "canceled" in response else 0,
            **response,  # type: ignore[arg-type]  # the name and value of the oneof's member
        )
        await self._stream.send(message)

    # --- requests -----------------------------------------------------------------------------------

    async def read(self, group: asyncio.TaskGroup) -> None:
        """Handles requests until the client ends its side of the stream, then waits until no watch is left."""
        while (request := await self._stream.receive()) is not None:
            kind = request.WhichOneof("request")
            if kind == "create":
                await self._create(group, request.create)
            elif kind == "cancel":
                await self._cancel(request.cancel.watch_id)
            elif kind == "progress":
                await self._progress(requested=True, only=request.progress.watch_id)
            else:
                raise RequestError(
                    Status.INVALID_ARGUMENT, "INVALID_ARGUMENT", "a message has no request"
                )
            del request  # Don't keep the request in memory while waiting for the next one.
        # Some clients close their sending side of the stream after their last request, and still expect events.
        self._emptied = asyncio.Event()
        self._forget(0)
        await self._emptied.wait()

    def _forget(self, watch_id: int) -> bool:
        """Removes a watch that has ended; returns whether it existed."""
        known = self._creates.pop(watch_id, None) is not None
        self._pass_turn(watch_id)
        if self._emptied is not None and not self._creates:
            self._emptied.set()
        return known

    async def _await_turn(self, watch_id: int) -> None:
        if watch_id in self._turns and watch_id != next(iter(self._turns)):
            await self._turns[watch_id].wait()

    def _pass_turn(self, watch_id: int) -> None:
        if self._turns.pop(watch_id, None) and self._turns:
            next(iter(self._turns.values())).set()

    async def _create(self, group: asyncio.TaskGroup, create: watch_pb2.WatchCreate) -> None:
        self._grouped = self._grouped or create.grouped
        if not self._grouped:
            self._check_cluster(create.cluster_id)
        watch_id = create.watch_id
        if watch_id == 0:
            while self._last_id == 0 or self._last_id in self._creates:
                self._last_id += 1
            watch_id = self._last_id
            self._turns[watch_id] = asyncio.Event()
        if watch_id < 0 or watch_id in self._creates:
            raise RequestError(
                Status.INVALID_ARGUMENT,
                "INVALID_ARGUMENT",
                f"watch_id {watch_id} is negative or in use on this stream",
                {"field": "watch_id"},
            )
        # With `allow_stale`, the client accepts outdated data if this member is stale. Clear the flag unless the member
        # is serving such data now, so that the code below can use it to tell whether the watch is stale.
        create.allow_stale = create.allow_stale and self._node.freshness.offers_last_state()
        if create.allow_stale:
            create.local, create.require_leader = True, False
        options = _Options(
            create.prev_kv,
            create.readable_only,
            _requires_current(create),
            create.progress_notify,
            create.progress_sparse,
        )
        if len(self._creates) >= self._node.limits.watches_per_stream_max:
            await self._refuse(watch_id, options, _too_many())
            return
        scheduler, user = self._scheduler, self._node.user
        resumed = bool(create.seen_revision or create.start_revision)
        if not resumed and (retry_ms := scheduler.retry_after_ms(user, reads=True)):
            report_shedding("requests", user)
            await self._refuse(watch_id, options, overloaded(retry_ms), retry_ms)
            return
        if not scheduler.has_time():
            kind = Kind.RESUMED if resumed else Kind.WATCHES
            # To test whether a silent stream is alive, a client sends a probe: a request for a watch with a negative
            # start revision. Don't queue probes behind watches, because a late answer makes the client move all its
            # watches to another member.
            await scheduler.turn(user, Kind.REQUESTS if create.start_revision < 0 else kind)
        self._creates[watch_id] = options
        if create.local and not create.min_revision and not self._starting:
            await self._start(watch_id, create, options)
        else:
            task = group.create_task(self._start(watch_id, create, options))
            self._starting[watch_id] = task
            task.add_done_callback(lambda done: self._started(watch_id, done))

    def _started(self, watch_id: int, task: asyncio.Task[None]) -> None:
        # Only remove this task's own entry, because a newer watch may have reused the id.
        if self._starting.get(watch_id) is task:
            del self._starting[watch_id]

    def _check_cluster(self, cluster_id: int) -> None:
        own = self._node.state.cluster_id
        if cluster_id and own and cluster_id != own:
            raise _mismatch(
                f"the watch belongs to cluster {cluster_id:x}, this is cluster {own:x}", own
            )

    async def _check_history(self, create: watch_pb2.WatchCreate, deadline: float) -> None:
        """Raises RequestError if the revisions that the client has seen are not in the history of this cluster.

        Call this before waiting for the watch's revision. If that revision comes from a different cluster, this cluster
        might take years to reach it.
        """
        node = self._node
        self._check_cluster(create.cluster_id)
        seen = create.seen_revision if create.cluster_id else 0
        # Catch up with the leader before refusing, because this member may lag or not know its cluster id yet.
        if create.cluster_id and (not node.state.cluster_id or seen > node.state.revision):
            await node.read(local=False, min_revision=0, deadline=deadline)
            self._check_cluster(create.cluster_id)
            if seen > node.state.revision:
                raise _mismatch(
                    f"the watch has seen revision {seen}, and the cluster is at {node.state.revision}: "
                    "it was set back to an earlier state",
                    node.state.cluster_id,
                )

    async def _start(self, watch_id: int, create: watch_pb2.WatchCreate, options: _Options) -> None:
        try:
            await self._begin(watch_id, create, options)
        except RequestError as error:
            if error.reason == "CLUSTER_MISMATCH" and not self._grouped:
                raise
            if create.allow_stale or options.requires_current:
                error = retryable_if_stale(error, self._node.freshness)
            await self._refuse(watch_id, options, error)

    async def _refuse(
        self, watch_id: int, options: _Options, error: RequestError, retry_after_ms: int = 0
    ) -> None:
        reason = _CANCELS.get(error.status, watch_pb2.WatchCanceled.REASON_UNAVAILABLE)
        if error.reason == "CLUSTER_MISMATCH":
            reason = watch_pb2.WatchCanceled.REASON_CLUSTER
        elif error.reason == "RIGHTS_CHANGED":
            reason = watch_pb2.WatchCanceled.REASON_RIGHTS_CHANGED
        canceled = watch_pb2.WatchCanceled(
            reason=reason, message=error.message, retry_after_ms=retry_after_ms
        )
        await self._await_turn(watch_id)
        async with self._writing:
            if self._creates.get(watch_id, options) is options:
                await self._send(watch_id, canceled=canceled)
                self._forget(watch_id)

    async def _begin(self, watch_id: int, create: watch_pb2.WatchCreate, options: _Options) -> None:
        node = self._node
        selector = self._convert.selector("selector", create.selector)
        if not 0 <= create.start_revision < INT64_MAX or create.min_revision < 0:
            raise RequestError(
                Status.INVALID_ARGUMENT, "INVALID_ARGUMENT", "a revision is out of range"
            )
        if create.with_snapshot and create.start_revision:
            raise RequestError(
                Status.INVALID_ARGUMENT,
                "INVALID_ARGUMENT",
                "with_snapshot and start_revision exclude each other",
            )
        deadline = node.timing.deadline()
        if _requires_current(create):
            node.freshness.require()
        await self._check_history(create, deadline)
        # A linearizable read is only needed if the request has no start revision, so that the watch begins at the
        # latest one.
        local = create.local or create.start_revision > 0
        await node.read(local=local, min_revision=create.min_revision, deadline=deadline)
        await self._await_turn(watch_id)
        async with self._writing:
            if self._creates.get(watch_id) is not options:
                return  # canceled meanwhile
            if node.watches_full:
                raise _too_many()
            parts = self._watches.readable_parts(selector) if create.readable_only else ()
            if parts and not create.with_snapshot:
                message = "the user may only read some of the keys, so the watch needs a snapshot"
                raise RequestError(Status.ABORTED, "RIGHTS_CHANGED", message)
            # The `created` response tells the client at which revision the watch begins, and must be the first message
            # of the watch.
            start = create.start_revision or node.state.revision + 1
            watcher = self._watches.create(
                watch_id,
                Filter(selector, create.no_put, create.no_delete, parts),
                start,
                snapshot=create.with_snapshot,
                variant=create.prev_kv,
            )
            self._told_revision = min(self._told_revision, start - 1)
            self._pass_turn(watch_id)
            await self._stream.send(
                watch_pb2.WatchResponse(
                    spread_ms=node.load.spread_ms,
                    learners=render.learners(node),
                    header=render.header(node),
                    watch_id=watch_id,
                    created=watch_pb2.WatchCreated(
                        start_revision=watcher.next_revision,
                        partial=bool(parts),
                        stale=create.allow_stale,
                    ),
                )
            )

    async def _cancel(self, watch_id: int, **why: Any) -> None:
        async with self._writing:
            if not self._forget(watch_id):
                return
            task = self._starting.pop(watch_id, None)
            if task is not None:
                task.cancel()
            self._watches.cancel(watch_id)
            await self._send(watch_id, canceled=watch_pb2.WatchCanceled(**why))

    # --- events -------------------------------------------------------------------------------------

    async def write(self) -> None:
        """Sends the events of the watches: in grouped messages if the client accepts them, or else watch by watch."""
        while True:
            if self._stale_due:
                await self._cancel_for_staleness()
            if self._progress_due:
                self._progress_due = False
                await self._progress(requested=False)
            if not (self._stale_due or self._progress_due):
                await self._watches.wait()
            async with self._writing:
                if (sole := self._watches.take_sole()) is not None:
                    await self._send_sole(*sole)
                elif self._grouped:
                    await self._send_all()
                elif (taken := self._watches.take()) is not None:
                    await self._send_delivery(*taken)

    async def _send_sole(self, watcher: Watcher, matched: MatchedBatch) -> None:
        watch_id, prev_kv = watcher.watch_id, bool(watcher.variant)
        message = shared_message(self._node, matched, watch_id, prev_kv, self._grouped)
        if message is not None:
            await self._stream.send(message)
        elif self._grouped:
            group = self._new_group()
            group.add([watch_id], prev_kv, [matched])
            await self._send_group(group)
        else:
            await self._send_delivery(watcher, [matched])

    async def _send_delivery(self, watcher: Watcher, delivery: Delivery) -> None:
        if isinstance(delivery, Snapshot):
            await self._stream.send(snapshot_message(self._node, delivery, watcher.watch_id))
        elif isinstance(delivery, Compacted):
            canceled = watch_pb2.WatchCanceled(
                reason=watch_pb2.WatchCanceled.REASON_COMPACTED,
                compacted_revision=delivery.revision,
                message=f"history up to revision {delivery.revision} is compacted",
            )
            # Forget the watch before sending, because the client may reuse the id as soon as it gets the message.
            self._forget(watcher.watch_id)
            await self._send(watcher.watch_id, canceled=canceled)
        elif isinstance(delivery, Revoked) and self._creates[watcher.watch_id].readable_only:
            self._forget(watcher.watch_id)
            canceled = watch_pb2.WatchCanceled(reason=watch_pb2.WatchCanceled.REASON_RIGHTS_CHANGED)
            await self._send(watcher.watch_id, canceled=canceled)
        elif isinstance(delivery, Revoked):
            self._forget(watcher.watch_id)
            canceled = watch_pb2.WatchCanceled(
                reason=watch_pb2.WatchCanceled.REASON_PERMISSION_DENIED,
                message=watcher.filter.refusal().message,
            )
            await self._send(watcher.watch_id, canceled=canceled)
        elif delivery:
            group = self._new_group()
            prev_kv = self._creates[watcher.watch_id].prev_kv
            group.add([watcher.watch_id], prev_kv, delivery)
            for encoded in group.messages_for(watcher.watch_id):
                await self._send_encoded(group.revision, encoded)

    async def _send_all(self) -> None:
        """Sends the watches' pending events, until a message is full or this task's time slice is used up."""
        group = self._new_group()
        for prev_kv, batches, watch_ids in self._watches.take_alike():
            if group.full:
                await self._send_group(group)
                group = self._new_group()
            group.add(watch_ids, bool(prev_kv), batches)
        for count in range(self._watches.ready_count):
            taken = self._watches.take() if not count or self._scheduler.has_time() else None
            if taken is None:
                break
            watcher, delivery = taken
            if not isinstance(delivery, list):
                await self._send_group(group)
                group = self._new_group()
                await self._send_delivery(watcher, delivery)
                continue
            if watcher.watch_id in group:
                await self._send_group(group)
                group = self._new_group()
            prev_kv = self._creates[watcher.watch_id].prev_kv
            group.add([watcher.watch_id], prev_kv, delivery)
            if group.full:
                break
        await self._send_group(group)

    def _new_group(self) -> EventGroup:
        return EventGroup(self._node.limits.watch_message_size_bytes_max)

    async def _send_group(self, group: EventGroup) -> None:
        for encoded in group.messages():
            await self._send_encoded(group.revision, encoded)

    async def _send_encoded(self, revision: int, content: bytes) -> None:
        header = render.encoded_header(self._node, revision)
        await self._stream.send(PartlyEncoded(_EMPTY, (header, content)))

    def note_stale(self) -> None:
        """Makes `write` cancel the watches that require an up-to-date member."""
        self._stale_due = True
        self._watches.interrupt()

    async def _cancel_for_staleness(self) -> None:
        self._stale_due = False
        for watch_id in [id for id, each in self._creates.items() if each.requires_current]:
            reason = watch_pb2.WatchCanceled.REASON_UNAVAILABLE
            await self._cancel(
                watch_id, reason=reason, message=self._node.freshness.error().message
            )

    def _tick(self) -> None:
        """Runs periodically, and makes `write` send progress notifications to the idle watches that want them."""
        self._timer = self._loop.call_later(self._node.timing.watch_progress_ms / 1000, self._tick)
        sparse_due = self._sparse_due()
        for each in self._creates.values():
            if each.progress_notify and (sparse_due or not each.progress_sparse):
                self._progress_due = True
                self._watches.interrupt()
                return

    def _sparse_due(self) -> bool:
        """Returns whether the watches with `progress_sparse` are due for a progress notification.

        After a reconnect, a client resumes from the last revision that it was told. Resuming is costly if that revision
        is old, and impossible if it has been compacted.
        """
        state = self._node.state
        behind = state.revision - self._told_revision
        return behind > 0 and (
            behind >= SPARSE_REVISIONS
            or state.compacted_revision > self._told_revision
            or self._loop.time() - self._told_at >= SPARSE_S
        )

    async def _progress(self, *, requested: bool, only: int = 0) -> None:
        async with self._writing:
            revision, watchers = self._node.state.revision, self._watches.watchers
            sparse_due = not requested and self._sparse_due()
            if sparse_due and all(watcher.idle for watcher in watchers.values()):
                self._told_revision, self._told_at = revision, self._loop.time()
            idle = [
                watch_id
                for watch_id, watcher in watchers.items()
                if only in (0, watch_id)
                and self._wants_progress(watch_id, requested, sparse_due)
                and watcher.idle
                and watcher.next_revision <= revision + 1
            ]
            progressed = watch_pb2.WatchProgressed(revision=revision)
            if not self._grouped:
                for watch_id in idle:
                    await self._send(watch_id, revision, progressed=progressed)
            elif idle:
                content = grouped(idle, "progressed", progressed.SerializeToString())
                await self._send_encoded(revision, content)

    def _wants_progress(self, watch_id: int, requested: bool, sparse_due: bool) -> bool:
        options = self._creates.get(watch_id)
        return options is not None and (
            requested or (options.progress_notify and (sparse_due or not options.progress_sparse))
        )


_EMPTY = watch_pb2.WatchResponse()


def _mismatch(message: str, own: int) -> RequestError:
    return RequestError(
        Status.FAILED_PRECONDITION, "CLUSTER_MISMATCH", message, {"cluster_id": str(own)}
    )


def _too_many() -> RequestError:
    return RequestError(
        Status.RESOURCE_EXHAUSTED, "LIMIT_EXCEEDED", "too many watches on this stream or member"
    )
