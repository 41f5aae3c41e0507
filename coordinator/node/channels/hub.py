"""Publish/subscribe channels. A message goes to the clients that are subscribed at that moment, and is never stored.

Every member delivers to its own subscribers. `Exchange` brings messages to the other members, at most once and in
order. So a publisher's messages reach each subscriber in the order in which they were published.

Delivering a message to thousands of subscribers in one go would delay Raft for too long. So the work is divided into
steps, and the hub yields to the event loop after `STEPS_PER_TURN` steps. A publisher gets its reply, the number of
receivers, only after the delivery. So publishers can't publish faster than the members deliver.

Before a message is delivered, the hub looks up the patterns that match its channel. Messages wait for this lookup in
separate queues, one for each user and one for each other member. The queues take turns, so patterns that are slow to
match delay only the publishers whose channels have to be matched against them.

Shard channels are Redis's second set of channels (`SPUBLISH`, `SSUBSCRIBE`). They are delivered like ordinary channels,
but they are separate from ordinary channels of the same name, and no pattern matches them.
"""

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import Callable, Container, Generator, Iterable, Iterator

import structlog

from coordinator.consensus.interface import Consensus
from coordinator.errors import INTERNAL_MESSAGE, RequestError, Status
from coordinator.limit_log import Excess, report_closed
from coordinator.metrics.measures import Measures
from coordinator.node.channels.exchange import Exchange, Publication, read_runs
from coordinator.node.channels.patterns import Pattern, Patterns
from coordinator.node.channels.subscriber import Refuses, Run, Subscriber, too_slow
from coordinator.node.messages import ChannelFigures, ChannelQuestion, ChannelReport, Published
from coordinator.settings.core import Limits
from coordinator.shares.fairness import SUBSCRIPTIONS, Shares
from coordinator.state.model import SYSTEM
from coordinator.work.steps import TimeSlicer
from coordinator_common.sizes import over_limit

STEPS_PER_TURN = 100
"""The steps of work in one turn of the event loop, about 2 ms in all. One step is a message to one connection."""
ADDED_PER_STEP = 50
"""Adding a message to the queues of this many subscribers counts as one step."""
PATTERNS_PER_STEP = 10
"""Looking up the subscribers of this many patterns counts as one step."""
ROUND_SIZE_BYTES = 1 << 20
"""The size of one round of delivery.

In a round, about this many bytes of messages are added to the subscribers' queues, and then the subscribers are
notified.
"""
RUN_SIZE_BYTES = 64 << 10
RATE_PERIOD_S = 10.0
"""The message rate of a channel is a moving average over about this time."""
RATE_MIN = 0.02
"""The lowest message rate, per second, at which a channel without subscribers is still included in reports."""
SILENT_MAX = 1_000
"""The maximum number of channels without subscribers whose message rates are tracked."""
REPORTED_MAX = 5_000
REPORTED_SIZE_BYTES = 2 << 20
"""The limits of a member's report about its channels: the number of channels and patterns, and their names' size."""

log = structlog.get_logger()


class _Channel:
    """A channel that has subscribers on this member, or was recently used here."""

    __slots__ = ("rate", "subscribers", "updated_at")

    def __init__(self) -> None:
        self.subscribers: dict[Subscriber, None] = {}
        self.rate = 0.0
        """The messages per second that clients of this member publish, as of the time `updated_at`."""
        self.updated_at = 0.0

    def rate_at(self, now: float) -> float:
        """Returns the message rate at the time `now`. The rate decreases while there are no messages."""
        return self.rate * math.exp((self.updated_at - now) / RATE_PERIOD_S)

    def count(self, messages: int, now: float) -> None:
        """Counts messages that clients of this member have published."""
        self.rate = self.rate_at(now) + messages / RATE_PERIOD_S
        self.updated_at = now


class _Received:
    """Messages from another member."""

    __slots__ = ("member", "number", "runs", "size_bytes")

    def __init__(self, member: int, message: Published) -> None:
        self.member = member
        self.number = message.number
        self.runs = read_runs(message)
        self.size_bytes = sum(run.size_bytes for run in self.runs)


def _runs_of(entry: Publication | _Received) -> list[Run]:
    return [entry.run] if isinstance(entry, Publication) else entry.runs


def _end_defective(subscriber: Subscriber) -> None:
    """Logs the current exception and fails the subscriber that caused it, so that delivery to the others continues."""
    log.exception("a subscriber of channels failed", client=subscriber.peer)
    # `fail` calls `notify`, which may be the function that raised the exception.
    with contextlib.suppress(Exception):
        subscriber.fail(RequestError(Status.INTERNAL, "", INTERNAL_MESSAGE))


class _Lane:
    """The queue in which the messages of one user, or of one other member, wait for the lookup of their patterns."""

    __slots__ = ("entries", "steps")

    def __init__(self, match: Callable[[deque[Publication | _Received]], Iterator[int]]) -> None:
        self.entries: deque[Publication | _Received] = deque()
        self.steps = match(self.entries)


class ChannelHub:
    """Holds this member's subscribers of all channels, and the messages that the member has yet to deliver."""

    def __init__(
        self,
        consensus: Consensus,
        member_id: int,
        limits: Limits,
        measures: Measures,
        shares: Shares,
    ) -> None:
        self._pool = shares.pool(SUBSCRIPTIONS, limits.subscriptions_max)
        self._member_id = member_id
        self._limits = limits
        self._measures = measures
        self._loop = asyncio.get_running_loop()
        self.exchange = Exchange(consensus, member_id, limits, measures)
        self._channels: dict[bytes, _Channel] = {}
        self._silent: dict[bytes, None] = {}
        """The channels without subscribers, from the least to the most recently used."""
        self._patterns = Patterns()
        self._by_pattern: dict[bytes, dict[Subscriber, None]] = {}
        self._by_shard: dict[bytes, dict[Subscriber, None]] = {}
        self._subscribers: dict[Subscriber, None] = {}
        self._inbox: deque[Publication | _Received] = deque()
        """The inbox: the messages that are ready for delivery, because their matching patterns have been looked up."""
        self._unmatched: dict[str | int, _Lane] = {}
        """The messages that still wait for the lookup of their patterns, by the user or member that sent them."""
        self._newest: Publication | None = None
        """The open publication; None if there is none.

        A publication is a batch of one user's messages to one channel. While it is open, further such messages join it.
        """
        self._newest_user = ""
        self._waiting_bytes = 0
        """The total size of the messages whose publishers still wait for the delivery."""
        self._notified: deque[Subscriber] = deque()
        """The subscribers that have received new messages, and have yet to be notified of them."""
        self._unchecked: dict[Subscriber, None] = {}
        """Subscribers whose rights have to be checked before the next round of messages."""
        self._steps: Iterator[int] | None = None
        self._answering: set[asyncio.Task[None]] = set()

    # --- publishing -----------------------------------------------------------------------------------

    def publish(
        self, channel: bytes, payload: bytes, *, sharded: bool = False, user: str = ""
    ) -> asyncio.Future[int]:
        """Publishes a message. The result is how many subscribers it was delivered to. Raises RequestError."""
        self._check_name(channel)
        size = len(channel) + len(payload)
        if size > self._limits.request_size_bytes_max:
            raise RequestError(
                Status.RESOURCE_EXHAUSTED,
                "LIMIT_EXCEEDED",
                f"the message has {over_limit(size, self._limits.request_size_bytes_max)}",
                {"limit": str(self._limits.request_size_bytes_max), "applied": "no"},
            )
        if self._waiting_bytes >= self._limits.published_size_bytes_max:
            raise RequestError(
                Status.RESOURCE_EXHAUSTED,
                "TOO_MANY_MESSAGES",
                "messages are published faster than they can be delivered; try again",
                {"limit": str(self._limits.published_size_bytes_max), "applied": "no"},
            )
        newest = self._newest
        if (
            newest is None
            or self._newest_user != user
            or newest.run.channel != channel
            or newest.run.sharded != sharded
            or newest.run.size_bytes >= RUN_SIZE_BYTES
        ):
            newest = self._newest = Publication(
                Run(channel, sharded), self._member_id, self._delivered
            )
            self._newest_user = user
            self._enqueue(user, newest)
        before = newest.run.size_bytes
        future: asyncio.Future[int] = self._loop.create_future()
        newest.add(payload, future)
        self._waiting_bytes += newest.run.size_bytes - before
        self._measures.messages_published += 1
        return future

    def _delivered(self, publication: Publication) -> None:
        """Called when all members have delivered messages that were published here."""
        self._waiting_bytes -= publication.run.size_bytes - len(publication.run.channel)

    def received(self, member: int, message: Published) -> None:
        """Queues messages that were published on another member. Raises ValueError if they are not valid."""
        self._enqueue(member, _Received(member, message))
        # Close the open publication, so that later messages of this member's clients don't overtake the received
        # messages.
        self._newest = None

    def _enqueue(self, source: str | int, entry: Publication | _Received) -> None:
        if source not in self._unmatched and not self._by_pattern:
            self._inbox.append(entry)
        else:
            if source not in self._unmatched:
                self._unmatched[source] = _Lane(self._match)
            self._unmatched[source].entries.append(entry)
        self._work()

    # --- subscribing ----------------------------------------------------------------------------------

    def open_subscriber(
        self,
        notify: Callable[[], None],
        *,
        cost: int = 1,
        peer: str = "",
        refuses: Refuses | None = None,
        user: str,
    ) -> Subscriber:
        """Returns a new subscriber without subscriptions. `Node.open_subscriber` describes the arguments."""
        subscriber = Subscriber(self, notify, cost, peer, refuses, user)
        self._subscribers[subscriber] = None
        return subscriber

    def accounts_changed(self, users: Container[str]) -> None:
        """Ends the subscriptions to which these users lost the right, before any later message is delivered."""
        for subscriber in self._subscribers:
            if subscriber.user in users:
                self._unchecked[subscriber] = None
        if self._unchecked:
            self._work()

    def enter(self, subscriber: Subscriber, name: bytes, *, pattern: bool, sharded: bool) -> None:
        """Adds a subscription. Raises RequestError if that would exceed a limit."""
        self._check_name(name)
        limits = self._limits
        for count, limit, place in (
            (subscriber.count, limits.subscriptions_per_client_max, "client"),
            (self._measures.subscriptions, limits.subscriptions_max, "member"),
        ):
            if count >= limit:
                raise RequestError(
                    Status.RESOURCE_EXHAUSTED,
                    "LIMIT_EXCEEDED",
                    f"too many subscriptions of this {place}",
                    {"limit": str(limit)},
                )
        if subscriber.closed:
            raise subscriber.failure or RequestError(
                Status.CANCELLED, "CLOSED", "the subscriber is closed"
            )
        self._pool.take(subscriber.user)
        self._measures.subscriptions += 1
        if pattern:
            if name not in self._by_pattern:
                self._by_pattern[name] = {}
                self._patterns.add(name)
                # Close the open publication. Its matching patterns may have been looked up already, so later messages
                # that joined it would miss the new pattern.
                self._newest = None
            self._by_pattern[name][subscriber] = None
        elif sharded:
            self._by_shard.setdefault(name, {})[subscriber] = None
        else:
            self._channel(name).subscribers[subscriber] = None
            self._silent.pop(name, None)

    def leave(self, subscriber: Subscriber, name: bytes, *, pattern: bool, sharded: bool) -> None:
        """Removes a subscription."""
        self._pool.give_back(subscriber.user)
        self._measures.subscriptions -= 1
        if pattern:
            subscribers = self._by_pattern[name]
            del subscribers[subscriber]
            if not subscribers:
                del self._by_pattern[name]
                self._patterns.remove(name)
        elif sharded:
            del self._by_shard[name][subscriber]
            if not self._by_shard[name]:
                del self._by_shard[name]
        else:
            channel = self._channels[name]
            del channel.subscribers[subscriber]
            if not channel.subscribers:
                self._note_silent(name)

    def forget(self, subscriber: Subscriber) -> None:
        """Removes a subscriber that has closed."""
        del self._subscribers[subscriber]

    def _check_name(self, name: bytes) -> None:
        limit = self._limits.channel_size_bytes_max
        if len(name) > limit:
            raise RequestError(
                Status.INVALID_ARGUMENT,
                "INVALID_ARGUMENT",
                f"the name of the channel has {over_limit(len(name), limit)}",
                {"limit": str(limit), "applied": "no"},
            )

    def _channel(self, name: bytes) -> _Channel:
        channel = self._channels.get(name)
        if channel is None:
            channel = self._channels[name] = _Channel()
        return channel

    def _note_silent(self, name: bytes) -> None:
        """Marks a channel without subscribers as just used.

        If there are more than `SILENT_MAX` such channels, the least recently used channel is forgotten.
        """
        self._silent.pop(name, None)
        self._silent[name] = None
        if len(self._silent) > SILENT_MAX:
            oldest = next(iter(self._silent))
            del self._silent[oldest], self._channels[oldest]

    # --- delivering -----------------------------------------------------------------------------------

    def _work(self) -> None:
        """Starts the delivery of waiting messages, unless it is already running."""
        if self._steps is None:
            self._steps = self._deliver()
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Does up to `STEPS_PER_TURN` steps of delivery, and schedules itself again if work may be left."""
        assert self._steps is not None
        left = STEPS_PER_TURN
        for steps in self._steps:
            left -= steps
            if left <= 0:
                self._loop.call_soon(self._turn)
                return
        self._steps = None

    def _deliver(self) -> Iterator[int]:
        """Delivers all messages. Yields how many steps it has done."""
        while self._inbox or self._unmatched or self._unchecked:
            for source in list(self._unmatched):
                yield self._match_some(source)
            # Choose the round's messages before checking rights. A message that arrives during the checks may follow
            # another change of rights, so it must wait for the checks of the next round.
            entries = self._next_round()
            yield from self._check_rights()
            if not entries:
                continue
            now = self._loop.time()
            for entry in entries:
                if isinstance(entry, Publication):
                    self.exchange.send(entry)
                    run = entry.run
                    if run.sharded:
                        continue
                    self._channel(run.channel).count(len(run.payloads), now)
                    if not self._channels[run.channel].subscribers:
                        self._note_silent(run.channel)
            self.exchange.flush()
            counts = []
            for entry in entries:
                receivers = []
                for run in _runs_of(entry):
                    receivers.append((yield from self._distribute(run)))
                counts.append(receivers)
            while self._notified:
                subscriber = self._notified.popleft()
                subscriber.ready = False
                if not subscriber.closed:
                    try:
                        subscriber.notify()
                    except Exception:
                        _end_defective(subscriber)
                    yield subscriber.cost
            for entry, receivers in zip(entries, counts, strict=True):
                if isinstance(entry, Publication):
                    entry.answer(self._member_id, receivers[0])
                else:
                    self.exchange.acknowledge(entry.member, entry.number, receivers)
            # End this turn of the event loop, so that subscribers with their own tasks can take their messages.
            yield STEPS_PER_TURN

    def _check_rights(self) -> Iterator[int]:
        unchecked, self._unchecked = self._unchecked, {}
        for subscriber in unchecked:
            try:
                yield from subscriber.check_rights()
            except Exception:
                _end_defective(subscriber)
            yield 1

    def _match_some(self, source: str | int) -> int:
        """Looks up the matching patterns for the queued messages of one user or member. Returns the steps done.

        It stops after about `STEPS_PER_TURN` steps.
        """
        done = 0
        for steps in self._unmatched[source].steps:
            if (done := done + steps) >= STEPS_PER_TURN:
                return done
        del self._unmatched[source]
        return done

    def _match(self, entries: deque[Publication | _Received]) -> Iterator[int]:
        """Looks up the patterns that match each message, and moves the message to the inbox. Yields the steps done."""
        while entries:
            entry = entries.popleft()
            for run in _runs_of(entry):
                if not run.sharded:
                    run.patterns = yield from self._patterns.matching(run.channel)
                    # Count now the steps that the delivery will take later. That slows down the lookup, so that a round
                    # of delivery contains only a few messages that match very many patterns.
                    yield len(run.patterns) // PATTERNS_PER_STEP
            self._inbox.append(entry)

    def _next_round(self) -> list[Publication | _Received]:
        entries: list[Publication | _Received] = []
        size = 0
        while self._inbox and size < ROUND_SIZE_BYTES:
            entry = self._inbox.popleft()
            if entry is self._newest:
                self._newest = None
            size += entry.run.size_bytes if isinstance(entry, Publication) else entry.size_bytes
            entries.append(entry)
        return entries

    def _distribute(self, run: Run) -> Generator[int, None, int]:
        """Adds a run (consecutive messages to one channel) to the queues of the channel's subscribers.

        Returns the number of subscriptions that received the run.
        """
        receivers = 0
        channel = self._channels.get(run.channel)
        if run.sharded:
            receivers += yield from self._add(run, None, self._by_shard.get(run.channel, ()))
        elif channel is not None and channel.subscribers:
            receivers += yield from self._add(run, None, channel.subscribers)
        for count, pattern in enumerate(run.patterns, 1):
            receivers += yield from self._add(run, pattern, self._by_pattern.get(pattern, ()))
            if count % PATTERNS_PER_STEP == 0:
                yield 1
        self._measures.messages_delivered += receivers * len(run.payloads)
        return receivers

    def _add(
        self, run: Run, pattern: bytes | None, subscribers: Iterable[Subscriber]
    ) -> Generator[int, None, int]:
        limit = self._limits.subscriber_unread_bytes_max
        added = 0
        for subscriber in list(subscribers):
            if subscriber.closed:
                continue
            subscriber.add(run, pattern)
            if not subscriber.ready:
                subscriber.ready = True
                self._notified.append(subscriber)
            if subscriber.queued_bytes > limit and subscriber.queued_bytes > run.size_bytes:
                self._cut_off(subscriber)
                continue
            added += 1
            if added % ADDED_PER_STEP == 0:
                yield 1
        return added

    def _cut_off(self, subscriber: Subscriber) -> None:
        self._measures.subscribers_cut_off += 1
        size, most = subscriber.queued_bytes, self._limits.subscriber_unread_bytes_max
        excess = Excess("bytes of unread messages", size, most, "subscriber_unread_bytes_max")
        report_closed(subscriber.peer, excess)
        subscriber.fail(too_slow(most))

    # --- statistics -----------------------------------------------------------------------------------

    @property
    def subscriber_count(self) -> int:
        """The number of this member's clients that have at least one subscription."""
        return sum(1 for subscriber in self._subscribers if subscriber.count)

    def asked(self, member: int, question: ChannelQuestion) -> None:
        """Answers another member's question about channels."""

        async def answer() -> None:
            self.exchange.reply(member, await self._report(question))

        task = self._loop.create_task(answer())
        self._answering.add(task)
        task.add_done_callback(self._answering.discard)

    async def reports(
        self, question: ChannelQuestion, timeout_s: float
    ) -> dict[int, ChannelReport]:
        """Returns the reports of this member and of all others that answer in time, by id. Raises RequestError."""
        self._check_name(question.pattern or b"")
        others = self._loop.create_task(self.exchange.ask(question, timeout_s))
        try:
            own = await self._report(question)
            return {self._member_id: own, **await others}
        finally:
            others.cancel()

    async def _report(self, question: ChannelQuestion) -> ChannelReport:
        """Returns this member's report of the channels and patterns that a question asks for."""
        known = self._by_shard if question.sharded else self._channels
        names = list(known)
        if question.names is not None:
            names = [name for name in dict.fromkeys(question.names) if name in known]
        elif question.pattern is not None:
            names = await self._matching(question.pattern, names)
        now = self._loop.time()
        room = _Room()
        if question.sharded:
            shards = tuple(
                ChannelFigures(name, len(self._by_shard[name]), 0.0)
                for name in names
                if name in self._by_shard and room.take(name)
            )
            return ChannelReport(question.number, shards, (), more=room.full)
        channels = tuple(
            ChannelFigures(name, len(channel.subscribers), channel.rate_at(now))
            for name in names
            if (channel := self._channels.get(name)) is not None
            and (channel.subscribers or (channel.rate_at(now) >= RATE_MIN and not question.used))
            and room.take(name)
        )
        patterns = tuple(
            (text, len(subscribers))
            for text, subscribers in self._by_pattern.items()
            if question.names is None and room.take(text)
        )
        measures = self._measures
        return ChannelReport(
            question.number,
            channels,
            patterns,
            more=room.full,
            subscribers=self.subscriber_count,
            published=measures.messages_published,
            delivered=measures.messages_delivered,
            dropped=measures.messages_dropped,
            cut_off=measures.subscribers_cut_off,
        )

    async def _matching(self, text: bytes, names: list[bytes]) -> list[bytes]:
        """Returns the names that match a pattern. If there are many names, it yields to the event loop in between."""
        pattern, found, slicer = Pattern(text), [], TimeSlicer(SYSTEM)
        for name in names:
            if pattern.matches(name):
                found.append(name)
            if slicer.due:
                await slicer.pause()
        return found

    def close(self) -> None:
        """Stops waiting for other members, so that publishers get their replies. Cancels the reports in progress."""
        self.exchange.close()
        for task in self._answering:
            task.cancel()


class _Room:
    """The room that is left in a report, within `REPORTED_MAX` and `REPORTED_SIZE_BYTES`."""

    def __init__(self) -> None:
        self._count = REPORTED_MAX
        self._size_bytes = REPORTED_SIZE_BYTES
        self.full = False
        """Whether something had to be left out."""

    def take(self, name: bytes) -> bool:
        """Subtracts a name from the room that is left, and returns whether the name fits."""
        self._count -= 1
        self._size_bytes -= len(name)
        if self._count < 0 or self._size_bytes < 0:
            self.full = True
            return False
        return True
