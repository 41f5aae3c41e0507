"""One connection of a Redis client: its requests, and the order in which replies and messages are sent."""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Protocol, cast

import structlog

from coordinator.access.connection_watches import USER_CHANGED
from coordinator.access.stale_refusals import retryable_if_stale
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.gateways.redis import replies
from coordinator.gateways.redis.requests import (
    ProtocolError,
    Queued,
    Request,
    RequestReader,
    TooLarge,
)
from coordinator.limit_log import report_closed
from coordinator.node.channels.subscriber import Subscriber
from coordinator.plugins.interface import Caller
from coordinator.work.scheduler import Kind, current_scheduler
from coordinator.work.steps import TimeSlicer
from coordinator_common.addresses import join_port

UNANSWERED_MAX = 1_000
"""The number of unanswered requests at which the connection stops reading further requests."""
UNSENT_BYTES = 256 << 10
"""Pub/sub messages are held back while more bytes than this wait to be sent to a client.

If the client has not logged in, its requests are held back too.
"""
UNSENT_REPLIES_BYTES = 4 << 20
"""A client's requests are not executed while more bytes than this wait to be sent to it.

The limit is high because client libraries send a whole pipeline before they read any reply.
"""
HANG_UP_S = 0.2
"""If a client closes within this time of sending a request, the request is still executed.

A client that closes so soon has not given up on the request. It just doesn't need the reply.
"""
UNREAD_BYTES = 64 << 10
"""If more received bytes than this wait to be parsed, the connection stops reading from its socket."""
AT_ONCE_MAX = 100
"""A request that names at most this many channels or patterns is executed without yielding to other tasks."""
UNINTERRUPTED_MAX = 128
"""The number of requests at the start of a transaction that are carried out before any other client is served."""

WAITING = frozenset(
    b"subscribe unsubscribe psubscribe punsubscribe ssubscribe sunsubscribe exec".split()
)
"""The commands that are executed only after all earlier requests have been answered.

This gives two guarantees. A client's subscriptions change only after its earlier PUBLISH commands have finished. And
the client gets the confirmation of a subscription before any of that subscription's messages.
"""

log = structlog.get_logger()


class Owner(Protocol):
    """The interface of the gateway that a connection uses."""

    clients: dict[Connection, None]
    """The open connections."""
    abandoned: set[Connection]
    """The closed connections whose transactions are still being carried out."""

    def carry_out(self, connection: Connection, request: Request) -> None:
        """Carries out a request. The request is empty if all its strings were skipped as too large."""
        ...


class _Reply:
    """A slot in the queue of replies, which are sent in the order of their requests."""

    __slots__ = ("content",)

    def __init__(self, content: bytes | None = None) -> None:
        self.content = content
        """The encoded reply, or None if it is not known yet."""


class Connection(asyncio.Protocol):
    """The connection of one Redis client."""

    def __init__(self, owner: Owner, caller: Caller, number: int, node: UserNode) -> None:
        self._owner = owner
        self.caller = caller
        self._loop = asyncio.get_running_loop()
        self._scheduler = current_scheduler()
        self._transport: asyncio.Transport | None = None
        self._freshness = node.freshness
        self.string_size_bytes_max = node.limits.request_size_bytes_max
        self._reader = RequestReader(self.string_size_bytes_max)
        self._replies: deque[_Reply] = deque()
        """The queue of unsent replies. A reply that is not known yet holds back the replies behind it."""
        self._releasing = False
        """Whether a call of `_release` is already scheduled for the next iteration of the event loop."""
        self._tasks: set[asyncio.Task[bytes]] = set()
        self._full = False
        """Whether the send buffer is full, because the client has not read enough."""
        self._paused = False
        """Whether reading from the socket is paused."""
        self._busy = False
        """Whether the next request has to wait until the current request has finished."""
        self._held: Request | None = None
        """A request that has to wait for the replies to earlier ones."""
        self._scheduled = False
        """Whether the execution of the waiting requests is already scheduled."""
        self._together = False
        """Whether a reply of several parts is being sent, which no pub/sub message may interrupt."""
        self._last = False
        """Whether the connection accepts no more requests, and closes once the pending replies are sent."""
        self._closing = False
        self.number = number
        self.name = b""
        self.protocol = 2
        self.database = 0
        self.address = join_port(caller.peer, caller.port)
        self.local_address = ""
        self.connected_at = self.active_at = self._loop.time()
        self.last_command = "NULL"
        self.queued: list[Queued] | None = None
        """The requests that were queued since `MULTI`, or None outside of a transaction."""
        self.spoiled = False
        """Whether a request was refused since `MULTI`, which makes `EXEC` fail."""
        self.queued_bytes = 0
        """The approximate memory that the requests in `queued` take."""
        self._committed: deque[Queued] = deque()
        """The requests of a transaction that remain to be carried out after its `EXEC`."""
        self._subscriber: Subscriber | None = None

    # --- asyncio.Protocol -----------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports are not subclasses of asyncio's.
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(high=UNSENT_BYTES)
        self.local_address = join_port(*transport.get_extra_info("sockname", ("", 0))[:2])
        self._owner.clients[self] = None

    def data_received(self, data: bytes) -> None:
        if self._closing:
            return
        self.active_at = self._loop.time()
        self._reader.feed(data)
        if self._scheduler.is_overrun():
            self._schedule()
        if not self._scheduled:
            self._work()
        elif self._reader.unread_bytes > UNREAD_BYTES:
            self._set_reading(False)

    def eof_received(self) -> None:
        # Execute the waiting requests now. They were scheduled for later, but the connection will be closed by then.
        if self._scheduled and self._loop.time() - self.active_at < HANG_UP_S:
            self._work()

    def pause_writing(self) -> None:
        self._full = True

    def resume_writing(self) -> None:
        self._full = False
        self.deliver()
        self._schedule()

    def connection_lost(self, exc: Exception | None) -> None:
        self._closing = True
        self._owner.clients.pop(self, None)
        if self._subscriber is not None:
            self._subscriber.close()
        for task in self._tasks:
            task.cancel()
        if self._committed:
            self._owner.abandoned.add(self)
        self._schedule()

    # --- requests -------------------------------------------------------------------------------------

    def _work(self) -> None:
        """Executes the requests that have arrived."""
        self._continue_transaction()
        while not self._waits():
            # A client may only send small requests until it is authenticated.
            self._reader.trusted = self.caller.known
            try:
                request = self._held or self._reader.next()
            except ProtocolError as error:
                if isinstance(error, TooLarge):
                    report_closed(self.caller.peer, error.excess)
                self.end(replies.error(f"ERR Protocol error: {error}"))
                return
            if request is None:
                break
            if self._replies and request and request[0].lower() in WAITING:
                self._held = request
                break
            self._held = None
            self._owner.carry_out(self, request)
            self._end_together()
            if self._reader.unread_bytes and not self._scheduler.has_time():
                self._schedule()
                break
        self._set_reading(
            self._reader.unread_bytes <= UNREAD_BYTES or not (self._scheduled or self._waits())
        )

    def execute(self, requests: list[Queued]) -> None:
        """Carries out a transaction, whose replies form one array.

        Other clients are served during a long transaction.
        """
        self.answer_together()
        self.reply(b"*%d\r\n" % len(requests))
        for request in requests[:UNINTERRUPTED_MAX]:
            self._owner.carry_out(self, Request(request))
        self._committed.extend(requests[UNINTERRUPTED_MAX:])
        self._continue_transaction()

    def _continue_transaction(self) -> None:
        """Executes the next requests of a transaction. After a disconnect, only PUBLISH and SPUBLISH still run."""
        while self._committed and not self._is_congested():
            request = Request(self._committed.popleft())
            if not self._closing or request[0].lower() in (b"publish", b"spublish"):
                self._owner.carry_out(self, request)
            if not self._committed:
                self._owner.abandoned.discard(self)
                self._close_after_last()
                self._end_together()
            elif not self._scheduler.has_time():
                self._schedule()
                return

    @property
    def unread_bytes(self) -> int:
        """The size of requests that have arrived, and are not carried out yet."""
        return self._reader.unread_bytes

    def _waits(self) -> bool:
        """Whether the next request can't be carried out yet."""
        return self._closing or self._last or self._busy or self._together or self._is_congested()

    def _is_congested(self) -> bool:
        """Returns whether too many replies are still being computed, or have not been read by the client."""
        if len(self._replies) >= UNANSWERED_MAX:
            return True
        if self._closing or not self._full:
            return False
        return not self.caller.known or self.unsent_bytes > UNSENT_REPLIES_BYTES

    def _schedule(self) -> None:
        """Asks the scheduler to execute the waiting requests later."""
        if self._closing and not self.caller.known:
            # The client's login has ended, so the rest of its transaction would be refused.
            self._committed.clear()
            self._owner.abandoned.discard(self)
        if not self._scheduled and (self._committed or not self._closing):
            self._scheduled = True
            self._scheduler.turn(self.caller.node.user, Kind.REQUESTS).add_done_callback(
                self._continue
            )

    def _continue(self, _: object) -> None:
        self._scheduled = False
        self._work()

    def _set_reading(self, reading: bool) -> None:
        if self._transport is None or self._closing or reading is not self._paused:
            return
        self._paused = not reading
        if reading:
            self._transport.resume_reading()
        else:
            self._transport.pause_reading()

    # --- the user -------------------------------------------------------------------------------------

    @property
    def node(self) -> UserNode:
        """The node, restricted to the rights of the client's user. Raises RequestError."""
        return self.caller.node

    # --- replies --------------------------------------------------------------------------------------

    @property
    def unsent_bytes(self) -> int:
        """The size of replies and messages that wait for the client to read them."""
        if self._transport is None or self._closing:
            return 0
        queued = 0 if self._subscriber is None else self._subscriber.queued_bytes
        return queued + self._transport.get_write_buffer_size()

    def reply(self, content: bytes) -> None:
        """Sends a reply, after the replies to earlier requests."""
        if self._replies:
            self._replies.append(_Reply(content))
        else:
            self._write(content)

    def failure(self, error: RequestError) -> bytes:
        """Returns the reply for an error.

        If this member is stale (possibly behind the cluster), a refusal may be due to its outdated copy of the users
        and roles. In that case, this also closes the connection, because Redis clients try another member only after a
        disconnect.
        """
        if retryable_if_stale(error, self._freshness) is not error:
            self.abort()
        return replies.failure(error)

    def _write(self, data: bytes) -> None:
        """Sends data, unless the connection has ended."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    def reply_with(
        self, future: asyncio.Future[Any], encode: Callable[[Any], bytes] = replies.number
    ) -> None:
        """Replies with the result of a future once the future is done. Later replies wait for this reply."""
        place = _Reply()
        self._replies.append(place)

        def answer(done: asyncio.Future[Any]) -> None:
            if done.cancelled():
                # The client has disconnected. Fill the slot with an empty reply, so that it does not block the rest of
                # the client's transaction.
                place.content = b""
            elif isinstance(error := done.exception(), RequestError):
                place.content = self.failure(error)
            elif error is not None:
                log.error("a request of a Redis client failed", exc_info=error)
                place.content = replies.error("ERR internal error; the node's log has more")
            else:
                place.content = encode(done.result())
            if not self._releasing:
                # Defer sending, so that all replies that become ready in this iteration of the event loop go out in one
                # write.
                self._releasing = True
                self._loop.call_soon(self._release)

        future.add_done_callback(answer)

    def reply_after(self, work: Coroutine[Any, Any, bytes], *, alone: bool = False) -> None:
        """Replies with the result of a coroutine. If `alone` is set, the next request waits until it has finished."""

        def ended(task: asyncio.Task[bytes]) -> None:
            self._tasks.discard(task)
            if alone:
                self._busy = False
                self._schedule()

        self._busy = self._busy or alone
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(ended)
        self.reply_with(task, lambda content: cast("bytes", content))

    def reply_in_parts(self, parts: Iterator[bytes], count: int) -> None:
        """Replies with all `parts`, followed by the error if the iterator raises RequestError.

        No pub/sub message is sent before the parts. `count` is the number of channels or patterns in the request. If it
        exceeds AT_ONCE_MAX, other tasks may run between two parts. Within a transaction, all parts are computed without
        yielding to other tasks.
        """
        made: list[bytes] = []

        async def in_steps(slicer: TimeSlicer) -> bytes:
            try:
                for part in parts:
                    made.append(part)
                    await slicer.step()
            except RequestError as error:
                made.append(self.failure(error))
            return b"".join(made)

        if count > AT_ONCE_MAX and not self._together:
            self.reply_after(in_steps(TimeSlicer(self.node.user)))
            self.answer_together()
            return
        try:
            made += parts
        finally:
            self.reply(b"".join(made))

    def _release(self) -> None:
        """Sends the queued replies, up to the first reply that is not known yet."""
        self._releasing = False
        ready = []
        while self._replies and (content := self._replies[0].content) is not None:
            ready.append(content)
            self._replies.popleft()
        if not ready:
            return
        if not self._closing:
            self._write(b"".join(ready))
            self._close_after_last()
            self._end_together()
        if self._held or self._committed or self._reader.unread_bytes:
            self._schedule()

    def answer_together(self) -> None:
        """Holds back pub/sub messages and further requests until all replies to the current request are sent."""
        self._together = True

    @property
    def executing(self) -> bool:
        """Whether the current request is part of a transaction."""
        return self._together

    def _end_together(self) -> None:
        """Resumes pub/sub messages and requests once all replies that `answer_together` has grouped are sent."""
        if self._together and not (self._replies or self._committed):
            self._together = False
            self.deliver()
            self._schedule()

    def end(self, content: bytes) -> None:
        """Sends a last reply, after the replies to earlier requests, and closes the connection."""
        self._last = True
        self.reply(content)
        # Close later, so that the remaining requests of a transaction are still answered.
        self._loop.call_soon(self._close_after_last)

    def _close_after_last(self) -> None:
        if self._last and not (self._replies or self._committed) and self._transport is not None:
            self._closing = True
            self._transport.close()

    def abort(self) -> None:
        """Closes the connection at once."""
        self._closing = True
        self._owner.clients.pop(self, None)
        if self._transport is not None:
            self._transport.abort()

    # --- subscriptions --------------------------------------------------------------------------------

    @property
    def subscriptions(self) -> int:
        """The number of all subscriptions of the client."""
        return 0 if self._subscriber is None else self._subscriber.count

    @property
    def subscription_counts(self) -> tuple[int, int, int]:
        """The numbers of subscriptions to channels, to patterns and to shard channels."""
        found = self._subscriber
        if found is None:
            return 0, 0, 0
        return len(found.channels), len(found.patterns), len(found.shards)

    @property
    def subscriber(self) -> Subscriber:
        """The client's subscriptions. Raises RequestError."""
        if self._subscriber is None:
            self._subscriber = self.node.open_subscriber(self.deliver, peer=self.caller.peer)
        return self._subscriber

    def deliver(self) -> None:
        """Sends queued pub/sub messages, unless the send buffer is full or a reply of several parts is being sent."""
        subscriber = self._subscriber
        if subscriber is None or self._closing:
            return
        if subscriber.failure is not None and subscriber.failure.reason == USER_CHANGED:
            self._subscriber = None
            return
        if subscriber.failure is not None:
            # Redis, too, closes the connection of a client that is too slow, or has lost its rights.
            self.abort()
            return
        protocol = self.protocol
        while subscriber.queued_bytes and not (self._full or self._together):
            taken = subscriber.take(UNSENT_BYTES)
            if len(taken) == 1:
                self._write(replies.messages(taken[0], protocol))
            else:
                self._write(b"".join([replies.messages(each, protocol) for each in taken]))

    def flush_messages(self) -> None:
        """Sends all queued messages, so that they precede the reply to an unsubscribe.

        Does nothing in a transaction.
        """
        if self._subscriber is not None and not self._together:
            while taken := self._subscriber.take(UNSENT_BYTES):
                self._write(b"".join([replies.messages(each, self.protocol) for each in taken]))

    def forget_subscriptions(self) -> None:
        """Ends all subscriptions, without replies."""
        if self._subscriber is not None:
            self._subscriber.close()
            self._subscriber = None
