"""A client's subscriptions to publish/subscribe channels, and its queue of unread messages."""

from collections import deque
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass, field
from typing import Protocol

from coordinator.errors import RequestError, Status

MESSAGE_OVERHEAD_BYTES = 64
"""The bytes that are added to the size of each queued message, so that size limits also bound many small messages."""
STREAM_COST = 3
"""The cost of sending a message to one streaming call, in steps of work.

The hub (`hub.py`), which delivers the messages, yields to the event loop after `STEPS_PER_TURN` steps.
"""


class Run:
    """A run of messages: consecutive messages that were published to the same channel.

    All subscribers share the same `Run` object, and so they also share its cached encodings.
    """

    __slots__ = ("channel", "patterns", "payloads", "rendered", "sharded", "size_bytes")

    def __init__(self, channel: bytes, sharded: bool = False) -> None:
        self.channel = channel
        self.sharded = sharded
        self.patterns: tuple[bytes, ...] = ()
        """The patterns that match the channel, among the patterns to which this member's clients have subscribed."""
        self.payloads: list[bytes] = []
        self.size_bytes = len(channel)
        self.rendered: dict[Hashable, bytes] = {}
        """A cache in which the APIs keep encoded messages, to reuse them for subscribers that get the same bytes."""

    def add(self, payload: bytes) -> None:
        """Adds a message."""
        self.payloads.append(payload)
        self.size_bytes += len(payload) + MESSAGE_OVERHEAD_BYTES


Delivery = tuple[Run, bytes | None]
"""A run of messages, and the subscriber's pattern that matched it; None if it subscribed to the channel by name."""

Refuses = Callable[[bytes, bool], RequestError | None]
"""A permission check, which takes a name and whether that name is a pattern.

It returns an error if the user may not subscribe to the channel or pattern, and None otherwise.
"""


class _Hub(Protocol):
    def enter(
        self, subscriber: Subscriber, name: bytes, *, pattern: bool, sharded: bool
    ) -> None: ...

    def leave(
        self, subscriber: Subscriber, name: bytes, *, pattern: bool, sharded: bool
    ) -> None: ...

    def forget(self, subscriber: Subscriber) -> None: ...


@dataclass(slots=True, weakref_slot=True, eq=False, repr=False)
class Subscriber:
    """The subscriptions and unread messages of one client. The code that creates a subscriber must close it."""

    _hub: _Hub
    notify: Callable[[], None]
    """Called when there are messages to take, or when the subscriber has failed."""
    cost: int
    """The steps of work that one call of `notify` causes; see `hub.STEPS_PER_TURN`."""
    peer: str
    """The client's address, for logs."""
    _refuses: Refuses | None
    user: str
    """The user against whose limits the subscriptions count."""
    # Dictionaries keep the order in which the client subscribed.
    channels: dict[bytes, None] = field(default_factory=dict)
    patterns: dict[bytes, None] = field(default_factory=dict)
    shards: dict[bytes, None] = field(default_factory=dict)
    _queue: deque[Delivery] = field(default_factory=deque)
    queued_bytes: int = 0
    ready: bool = False
    """Whether the hub has already queued a call of `notify` for this subscriber."""
    closed: bool = False
    failure: RequestError | None = None
    """The error with which the member ended the subscriptions; None if it has not ended them."""

    @property
    def count(self) -> int:
        """The number of subscriptions."""
        return len(self.channels) + len(self.patterns) + len(self.shards)

    def names(self, *, pattern: bool = False, sharded: bool = False) -> dict[bytes, None]:
        """Returns the subscribed channels or, with `pattern` or `sharded`, the subscribed patterns or shard channels.

        Shard channels are Redis's separate namespace of channels (`SSUBSCRIBE`).
        """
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
        """Removes about `size_bytes` of messages from the queue and returns them; an empty list if none are queued."""
        taken: list[Delivery] = []
        while self._queue and size_bytes > 0:
            delivery = self._queue.popleft()
            size_bytes -= delivery[0].size_bytes
            self.queued_bytes -= delivery[0].size_bytes
            taken.append(delivery)
        return taken

    def check_rights(self) -> Iterator[int]:
        """Ends all subscriptions if the user has lost the right to any of them.

        Yields one step of work for each subscription that it checks.
        """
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
        """Ends all subscriptions, stores the error in `failure`, and calls `notify`."""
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
