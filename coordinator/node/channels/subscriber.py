"""What one client has subscribed to, and the messages that wait for it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterator
from typing import Protocol

from coordinator.errors import RequestError, Status

MESSAGE_OVERHEAD_BYTES = 64
"""What a waiting message counts besides its content, so that many small ones are limited, too."""
STREAM_COST = 3
"""How many steps of work a message for one stream takes; see `node.channels.hub.STEPS_PER_TURN`."""


class Run:
    """Messages that were published to one channel directly one after the other.

    All subscribers share it, and what it was encoded to.
    """

    __slots__ = ("channel", "patterns", "payloads", "rendered", "sharded", "size_bytes")

    def __init__(self, channel: bytes, sharded: bool = False) -> None:
        self.channel = channel
        self.sharded = sharded
        self.patterns: tuple[bytes, ...] = ()
        """Those on this member that match the channel."""
        self.payloads: list[bytes] = []
        self.size_bytes = len(channel)
        self.rendered: dict[Hashable, bytes] = {}
        """A cache for the APIs: encoded messages, for all subscribers that get the same bytes."""

    def add(self, payload: bytes) -> None:
        """Adds a message."""
        self.payloads.append(payload)
        self.size_bytes += len(payload) + MESSAGE_OVERHEAD_BYTES


Delivery = tuple[Run, bytes | None]
"""Messages, and the pattern because of which the subscriber gets them; None: it has subscribed to their channel."""

Refuses = Callable[[bytes, bool], RequestError | None]
"""Returns why the user may not subscribe to a channel or, with True, to a pattern; None: it may."""


class _Hub(Protocol):
    def enter(
        self, subscriber: Subscriber, name: bytes, *, pattern: bool, sharded: bool
    ) -> None: ...

    def leave(
        self, subscriber: Subscriber, name: bytes, *, pattern: bool, sharded: bool
    ) -> None: ...

    def forget(self, subscriber: Subscriber) -> None: ...


class Subscriber:
    """One client. Whoever made it must close it."""

    __slots__ = (
        "__weakref__",
        "_hub",
        "_queue",
        "_refuses",
        "channels",
        "closed",
        "cost",
        "failure",
        "notify",
        "patterns",
        "peer",
        "queued_bytes",
        "ready",
        "shards",
        "user",
    )

    def __init__(
        self,
        hub: _Hub,
        notify: Callable[[], None],
        cost: int,
        peer: str,
        refuses: Refuses | None,
        user: str,
    ) -> None:
        self.user = user
        """For whom the subscriptions count."""
        self._hub = hub
        self._refuses = refuses
        self.notify = notify
        """Called when there are messages to take, or a failure."""
        self.cost = cost
        """How many steps of work follow from a call of `notify`; see `hub.STEPS_PER_TURN`."""
        self.peer = peer
        """The client's address, for logs."""
        # Dictionaries keep the order in which the client subscribed.
        self.channels: dict[bytes, None] = {}
        self.patterns: dict[bytes, None] = {}
        self.shards: dict[bytes, None] = {}
        self._queue: deque[Delivery] = deque()
        self.queued_bytes = 0
        self.ready = False
        """Whether `notify` will be called soon."""
        self.closed = False
        self.failure: RequestError | None = None
        """Why the member has ended the subscriptions."""

    @property
    def count(self) -> int:
        """The number of subscriptions."""
        return len(self.channels) + len(self.patterns) + len(self.shards)

    def names(self, *, pattern: bool = False, sharded: bool = False) -> dict[bytes, None]:
        """Returns the subscriptions of one kind."""
        return self.patterns if pattern else self.shards if sharded else self.channels

    def subscribe(self, name: bytes, *, pattern: bool = False, sharded: bool = False) -> None:
        """Subscribes to a channel, a shard channel, or all channels that match a pattern. Raises RequestError."""
        names = self.names(pattern=pattern, sharded=sharded)
        if name in names:
            return
        self.check(name, pattern=pattern)
        self._hub.enter(self, name, pattern=pattern, sharded=sharded)
        names[name] = None

    def check(self, name: bytes, *, pattern: bool = False) -> None:
        """Raises RequestError if the user may not subscribe to a channel or pattern."""
        if self._refuses is not None and (refusal := self._refuses(name, pattern)) is not None:
            raise refusal

    def unsubscribe(self, name: bytes, *, pattern: bool = False, sharded: bool = False) -> None:
        """Ends a subscription, if there is one."""
        names = self.names(pattern=pattern, sharded=sharded)
        if name in names:
            del names[name]
            self._hub.leave(self, name, pattern=pattern, sharded=sharded)

    def add(self, run: Run, pattern: bytes | None) -> None:
        """Adds messages for the client."""
        self._queue.append((run, pattern))
        self.queued_bytes += run.size_bytes

    def take(self, size_bytes: int) -> list[Delivery]:
        """Returns the next messages, of about this size; none if there are none."""
        taken: list[Delivery] = []
        while self._queue and size_bytes > 0:
            delivery = self._queue.popleft()
            size_bytes -= delivery[0].size_bytes
            self.queued_bytes -= delivery[0].size_bytes
            taken.append(delivery)
        return taken

    def check_rights(self) -> Iterator[int]:
        """Ends all subscriptions if the user may not have one of them any more. Yields a step for each."""
        if self._refuses is None:
            return
        for names, pattern in ((self.channels, False), (self.shards, False), (self.patterns, True)):
            for name in list(names):
                if name in names and (refusal := self._refuses(name, pattern)) is not None:
                    ended = self.count
                    self.fail(refusal)
                    yield ended
                    return
                yield 1

    def fail(self, error: RequestError) -> None:
        """Ends all subscriptions, and reports why."""
        if not self.closed:
            self.failure = error
            self.close()
            self.notify()

    def close(self) -> None:
        """Ends all subscriptions, and drops waiting messages. Idempotent."""
        if self.closed:
            return
        self.closed = True
        for pattern, sharded in ((False, False), (False, True), (True, False)):
            for name in list(self.names(pattern=pattern, sharded=sharded)):
                self.unsubscribe(name, pattern=pattern, sharded=sharded)
        self._hub.forget(self)
        self._queue.clear()
        self.queued_bytes = 0


def too_slow(limit: int) -> RequestError:
    """Returns the error for a client that does not read its messages."""
    return RequestError(
        Status.RESOURCE_EXHAUSTED,
        "SUBSCRIBER_TOO_SLOW",
        "the subscriber reads too slowly: it was cut off, and misses messages",
        {"limit": str(limit)},
    )
