"""The service `etcdserverpb.Watch`: one stream carries many watches."""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from coordinator.errors import RequestError
from coordinator.gateways.etcd import errors, render
from coordinator.gateways.etcd.convert import FROM_KEY
from coordinator.gateways.etcd.pb import watch_pb2 as pb
from coordinator.net.protobuf import EncodedMessage, PartlyEncoded, portions
from coordinator.net.rpc import Bidi, Service, Stream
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
from coordinator.state.commands import Selector
from coordinator.state.model import Event
from coordinator.work.scheduler import Kind, current_scheduler
from coordinator.work.steps import TimeSlicer

WatchStream = Stream[pb.WatchRequest, pb.WatchResponse | PartlyEncoded | EncodedMessage]

EVENTS_SIZE_BYTES_MAX = 2 * 1024 * 1024
"""If the events of one revision exceed this size, they are sent in fragments, provided that the client allows it."""

FIRST_ID = 0
INVALID_ID = -1
"""The watch id in messages about the whole stream, or about a watch that was refused."""
DENIED = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
"""The `cancel_reason` if the user may not read the watched keys. etcd sends the full text of a gRPC error here."""
INVALID_TOKEN = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"


@dataclass
class _WatchOptions:
    """The options of a watch."""

    prev_kv: bool
    fragment: bool
    progress_notify: bool
    active: bool = False
    """Whether events were sent since the last periodic check for progress notifications."""


class WatchService:
    """Serves watch streams."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        return Service(
            "etcdserverpb.Watch",
            (
                Bidi(
                    "Watch",
                    pb.WatchRequest,
                    pb.WatchResponse,
                    self.watch,
                    watches=True,
                    outlives_login=True,
                    asks_for_login=self.ask_for_login,
                ),
            ),
        )

    async def ask_for_login(self, stream: WatchStream) -> None:
        """Refuses each watch of a stream that began with an expired token, as etcd does.

        jetcd then logs in again and resumes its watch. It would give the watch up if the stream failed instead.
        """
        refusal = pb.WatchResponse(
            header=render.header(self._node),
            watch_id=INVALID_ID,
            created=True,
            canceled=True,
            cancel_reason=INVALID_TOKEN,
        )
        while (request := await stream.receive()) is not None:
            if not (scheduler := current_scheduler()).has_time():
                await scheduler.turn("", Kind.WATCHES)
            if request.HasField("create_request"):
                await stream.send(refusal)

    async def watch(self, stream: WatchStream) -> None:
        """Serves one stream until the client cancels it. Events are still sent after the client has half-closed it."""
        handler = _StreamHandler(self._node, stream)
        async with contextlib.AsyncExitStack() as stack:
            stack.callback(handler.close)
            group = await stack.enter_async_context(asyncio.TaskGroup())
            group.create_task(handler.write())
            group.create_task(handler.tick())
            await handler.read()


class _StreamHandler:
    """Serves one gRPC stream: creates and cancels its watches, and sends their events."""

    def __init__(self, node: Node, stream: WatchStream) -> None:
        self._node = node
        self._stream = stream
        self._watches = node.open_watch_stream()
        self._watches.interface, self._watches.peer = "etcd", stream.peer
        self._options: dict[int, _WatchOptions] = {}
        self._next_id = 0
        self._progress_requested = False
        # A task holds this lock while it takes events from the watches and sends them. So a task that acquires the lock
        # knows that all events taken so far have been sent.
        self._writing = asyncio.Lock()

    def close(self) -> None:
        self._watches.close()

    async def _send(
        self, watch_id: int, revision: int | None = None, **response: bool | int | str
    ) -> None:
        """Sends one message; the caller holds `_writing`."""
        header = render.header(self._node, revision)
        await self._stream.send(
            pb.WatchResponse(
                header=header,
                watch_id=watch_id,
                **response,  # type: ignore[arg-type]  # fields of the message
            )
        )

    # --- requests -----------------------------------------------------------------------------------

    async def read(self) -> None:
        """Handles requests until the client ends its side of the stream."""
        scheduler = current_scheduler()
        while (request := await self._stream.receive()) is not None:
            if not scheduler.has_time():
                await scheduler.turn(self._node.user, Kind.WATCHES)
            kind = request.WhichOneof("request_union")
            async with self._writing:
                if kind == "create_request":
                    await self._create(request.create_request)
                elif kind == "cancel_request":
                    await self._cancel(request.cancel_request.watch_id)
                elif kind == "progress_request":
                    self._progress_requested = True
                    await self._send_progress()

    async def _create(self, request: pb.WatchCreateRequest) -> None:
        revision = self._node.state.revision
        end = request.range_end
        key = request.key or FROM_KEY
        if request.watch_id in self._options and request.watch_id:
            await self._refuse(revision, "mvcc: duplicate watch ID provided on the WatchStream")
            return
        if end and end != FROM_KEY and key >= end:
            await self._refuse(revision, "mvcc: watcher range is empty")
            return
        if request.start_revision < 0:
            await self._refuse(revision, errors.compacted().message)
            return
        if (
            len(self._options) >= self._node.limits.watches_per_stream_max
            or self._node.watches_full
        ):
            await self._refuse(revision, "etcdserver: too many requests")
            return
        selector = Selector(key, None if not end else b"" if end == FROM_KEY else end)
        if not self._watches.allows(selector):
            await self._deny(request)
            return
        watch_id = request.watch_id or self._free_id()
        matching = Filter(
            selector,
            no_put=pb.WatchCreateRequest.NOPUT in request.filters,
            no_delete=pb.WatchCreateRequest.NODELETE in request.filters,
        )
        try:
            self._watches.create(watch_id, matching, request.start_revision or revision + 1)
        except RequestError as error:
            await self._refuse(revision, error.message)
            return
        self._options[watch_id] = _WatchOptions(
            request.prev_kv, request.fragment, request.progress_notify
        )
        # The first message for a watch must confirm its creation, and carries the store's current revision.
        await self._send(watch_id, revision, created=True)

    async def _deny(self, request: pb.WatchCreateRequest) -> None:
        """Refuses a watch for lack of permission, once this member is up to date.

        A member that lags may have missed the grant of the permission, so it waits until it has caught up, and checks
        again. It must not refuse by mistake, because clients never retry a refused watch. Nor should it end the whole
        stream, which may carry other watches.
        """
        node = self._node
        if not node.freshness.may_have_missed_changes():
            await self._refuse(node.state.revision, DENIED)
            return
        while node.freshness.may_have_missed_changes():
            # Poll, because no event signals that a member has caught up after its start.
            await asyncio.sleep(node.timing.heartbeat_ms / 1000)
        await self._create(request)

    def _free_id(self) -> int:
        while self._next_id in self._options:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def _refuse(self, revision: int, reason: str) -> None:
        await self._send(INVALID_ID, revision, created=True, canceled=True, cancel_reason=reason)

    async def _cancel(self, watch_id: int) -> None:
        if self._options.pop(watch_id, None) is not None:
            self._watches.cancel(watch_id)
            await self._send(watch_id, canceled=True)

    # --- events -------------------------------------------------------------------------------------

    async def write(self) -> None:
        """Sends the events of the watches, one watch after the other."""
        while True:
            await self._watches.wait()
            async with self._writing:
                # The messages of one slice share a write to the socket.
                slicer = TimeSlicer(self._node.user)
                while (taken := self._watches.take()) is not None:
                    await self._send_delivery(*taken)
                    if slicer.due or not taken[0].synced:
                        break
                await self._send_progress()

    async def _send_delivery(self, watcher: Watcher, delivery: Delivery) -> None:
        assert not isinstance(delivery, Snapshot), "etcd's watches have no snapshots"
        if isinstance(delivery, Compacted):
            # Free the id before sending, because the client may reuse it as soon as it gets the message.
            del self._options[watcher.watch_id]
            # In etcd, `compact_revision` is the oldest revision at which a new watch can start.
            await self._send(
                watcher.watch_id, canceled=True, compact_revision=delivery.revision + 1
            )
        elif isinstance(delivery, Revoked):
            del self._options[watcher.watch_id]
            await self._send(watcher.watch_id, canceled=True, cancel_reason=DENIED)
        elif delivery:
            options = self._options[watcher.watch_id]
            options.active = True
            await self._send_batches(watcher.watch_id, options, delivery)

    async def _send_batches(
        self, watch_id: int, options: _WatchOptions, delivery: list[MatchedBatch]
    ) -> None:
        """Sends events in messages of a limited size.

        The events of one revision (a batch) are split across messages only if the client accepts fragments.
        """
        if watch_id == FIRST_ID and not options.fragment:
            whole = self._shared_message(delivery, options.prev_kv)
            if whole is not None:
                await self._stream.send(whole)
                return
        events: list[bytes] = []
        size = 0
        for index, matched in enumerate(delivery):
            encoded = encode(matched, options.prev_kv)
            if options.fragment and len(encoded) > EVENTS_SIZE_BYTES_MAX:
                if events:
                    await self._send_events(watch_id, delivery[index - 1].revision, events)
                    events, size = [], 0
                *parts, last = fragments(matched, options.prev_kv)
                for part in parts:
                    await self._send_events(watch_id, matched.revision, [part], fragment=True)
                await self._send_events(watch_id, matched.revision, [last])
                continue
            if events and size + len(encoded) > self._node.limits.watch_message_size_bytes_max:
                await self._send_events(watch_id, delivery[index - 1].revision, events)
                events, size = [], 0
            events.append(encoded)
            size += len(encoded)
        if events:
            await self._send_events(watch_id, delivery[-1].revision, events)

    def _shared_message(self, delivery: list[MatchedBatch], prev_kv: bool) -> EncodedMessage | None:
        """Returns a cached message for the watch with FIRST_ID, or None if the events don't fit into one message.

        A message contains its watch id. On many streams, the only watch has FIRST_ID, so streams that get the same
        events can share the encoded message.
        """
        # Cache the message on the last batch. Watches that share this batch also share the batches before it, so the
        # number of batches identifies the message's events.
        last = delivery[-1]
        identity = ("etcd", prev_kv, self._node.term, len(delivery))
        made = last.rendered.get(identity)
        if made is None:
            events = [encode(matched, prev_kv) for matched in delivery]
            size_max = self._node.limits.watch_message_size_bytes_max
            if len(events) > 1 and sum(map(len, events)) > size_max:
                return None
            header = render.header(self._node, last.revision)
            head = pb.WatchResponse(header=header, watch_id=FIRST_ID)
            whole = PartlyEncoded(head, events).SerializeToString()
            made = last.rendered[identity] = EncodedMessage(whole)
        assert isinstance(made, EncodedMessage)
        return made

    async def _send_events(
        self, watch_id: int, revision: int, events: list[bytes], *, fragment: bool = False
    ) -> None:
        head = pb.WatchResponse(
            header=render.header(self._node, revision), watch_id=watch_id, fragment=fragment
        )
        await self._stream.send(PartlyEncoded(head, events))

    async def _send_progress(self) -> None:
        """Answers a pending progress request with the current revision, once no watch lags.

        The caller must hold `_writing`.
        """
        if self._progress_requested and all(map(self._current, self._watches.watchers.values())):
            self._progress_requested = False
            await self._send(INVALID_ID)

    async def tick(self) -> None:
        """Sends progress messages to watches that asked for them, if they had no events for a while."""
        while True:
            await asyncio.sleep(self._node.timing.etcd_progress_ms / 1000)
            for watch_id, watcher in list(self._watches.watchers.items()):
                async with self._writing:
                    options = self._options.get(watch_id)
                    if options is None or self._watches.watchers.get(watch_id) is not watcher:
                        continue
                    due, options.active = options.progress_notify and not options.active, False
                    if due and self._current(watcher):
                        await self._send(watch_id)

    def _current(self, watcher: Watcher) -> bool:
        """Returns whether a watch may be told that it is up to date with this member's revision.

        The watch must have no unsent events, and its start revision must not be beyond this member's next revision. It
        can be beyond it if the client got that revision from a member that is ahead. To that client, this member's
        revision would look like a step back.
        """
        return watcher.idle and watcher.next_revision <= self._node.state.revision + 1


def encode(matched: MatchedBatch, prev_kv: bool) -> bytes:
    """Returns the encoded events of a batch, which are encoded only once for all watches."""
    encoded = matched.rendered.get(("etcd", prev_kv))
    if encoded is None:
        encoded = _encoded(matched.events, matched.revision, prev_kv)
        matched.rendered["etcd", prev_kv] = encoded
    assert isinstance(encoded, bytes)
    return encoded


def fragments(matched: MatchedBatch, prev_kv: bool) -> Iterator[bytes]:
    """Yields the encoded events of a batch in one or more parts of about EVENTS_SIZE_BYTES_MAX."""
    encoded = (_encoded((event,), matched.revision, prev_kv) for event in matched.events)
    yield from portions(encoded, EVENTS_SIZE_BYTES_MAX)


def _encoded(events: Iterable[Event], revision: int, prev_kv: bool) -> bytes:
    message = pb.WatchEvents()
    add = message.events.add
    for event in events:
        render.event(event, revision, prev_kv, add())
    return message.SerializeToString()
