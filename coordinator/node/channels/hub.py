"""Channels: messages for everyone who has subscribed at that moment, which are stored nowhere.

Every member delivers to its own subscribers. `Exchange` brings messages to the other members, at most once and in
order. So a publisher's messages reach each subscriber in the order in which they were published.

A message for thousands of subscribers takes longer than Raft may be delayed. So the work is done in steps, and after
some of them, everything else has its turn. Publishers learn how many subscribers got a message only after that, so they
can't publish faster than the members deliver.

Before that, the patterns that match a message are looked up, in a queue for each user and for each other member. These
queues take turns, so patterns that take long delay only those who publish to their channels.

Shard channels are Redis's second set of channels. They are delivered in the same way, but they are separate from
channels of the same name, and no pattern matches them.
"""

from __future__ import annotations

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
"""How much work is done in one turn of the event loop: some 2 milliseconds. A message to one connection is a step."""
ADDED_PER_STEP = 50
"""Subscribers whose queues get a message in one step."""
PATTERNS_PER_STEP = 10
"""Patterns whose subscribers are looked up in one step."""
ROUND_SIZE_BYTES = 1 << 20
"""Messages that are added to the queues of subscribers before these can take them."""
RUN_SIZE_BYTES = 64 << 10
RATE_PERIOD_S = 10.0
"""Rates are averages over about this time."""
RATE_MIN = 0.02
"""A channel without subscribers is not reported any more when its rate is lower."""
SILENT_MAX = 1_000
"""Channels without subscribers whose rates are known."""
REPORTED_MAX = 5_000
REPORTED_SIZE_BYTES = 2 << 20
"""How many channels and patterns a member reports, and the size of their names."""

log = structlog.get_logger()


class _Channel:
    """A channel that somebody uses."""

    __slots__ = ("rate", "subscribers", "updated_at")

    def __init__(self) -> None:
        self.subscribers: dict[Subscriber, None] = {}
        self.rate = 0.0
        """Messages per second that clients of this member publish, at `updated_at`."""
        self.updated_at = 0.0

    def rate_at(self, now: float) -> float:
        """Returns the rate, which decreases while there are no messages."""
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
    """Handles the exception of one subscriber, which must not end the work for all others."""
    log.exception("a subscriber of channels failed", client=subscriber.peer)
    with contextlib.suppress(Exception):  # The defect may be in `notify`.
        subscriber.fail(RequestError(Status.INTERNAL, "", INTERNAL_MESSAGE))


class _Lane:
    """The messages of one user or member, until their patterns are known."""

    __slots__ = ("entries", "steps")

    def __init__(self, match: Callable[[deque[Publication | _Received]], Iterator[int]]) -> None:
        self.entries: deque[Publication | _Received] = deque()
        self.steps = match(self.entries)


class ChannelHub:
    """The channels, as far as this member takes part in them."""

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
        """Channels without subscribers, the one that was used last at the end."""
        self._patterns = Patterns()
        self._by_pattern: dict[bytes, dict[Subscriber, None]] = {}
        self._by_shard: dict[bytes, dict[Subscriber, None]] = {}
        self._subscribers: dict[Subscriber, None] = {}
        self._inbox: deque[Publication | _Received] = deque()
        """Messages whose patterns are known."""
        self._unmatched: dict[str | int, _Lane] = {}
        """The others, by user or member."""
        self._newest: Publication | None = None
        """The publication that further messages of the same user to the same channel join."""
        self._newest_user = ""
        self._waiting_bytes = 0
        """The size of messages whose publishers wait."""
        self._notified: deque[Subscriber] = deque()
        """Subscribers to notify."""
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
        """Takes messages that were published on another member. Raises ValueError if they are not valid."""
        self._enqueue(member, _Received(member, message))
        # Later messages of this member's clients must not overtake these.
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
        """Returns a subscriber without subscriptions; see there for the arguments."""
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
        """Adds a subscription. Raises RequestError at a limit."""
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
                # Its patterns may be known already, and later messages must reach the new one.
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
        """Remembers a channel without subscribers, and forgets the one that was not used for the longest time."""
        self._silent.pop(name, None)
        self._silent[name] = None
        if len(self._silent) > SILENT_MAX:
            oldest = next(iter(self._silent))
            del self._silent[oldest], self._channels[oldest]

    # --- delivering -----------------------------------------------------------------------------------

    def _work(self) -> None:
        """Begins to work, unless it does already."""
        if self._steps is None:
            self._steps = self._deliver()
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Works for a moment."""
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
            # Taken first: a message that arrives during the checks may follow another change of rights.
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
            # Subscribers with a task of their own take their messages now.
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
        """Gives a queue its turn. Returns how many steps it has done."""
        done = 0
        for steps in self._unmatched[source].steps:
            if (done := done + steps) >= STEPS_PER_TURN:
                return done
        del self._unmatched[source]
        return done

    def _match(self, entries: deque[Publication | _Received]) -> Iterator[int]:
        """Looks up the patterns of messages, and passes these on for delivery. Yields how many steps it has done."""
        while entries:
            entry = entries.popleft()
            for run in _runs_of(entry):
                if not run.sharded:
                    run.patterns = yield from self._patterns.matching(run.channel)
                    # For their delivery, so that a round has only a few messages that match very many.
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
        """Adds messages to the queues of their subscribers; returns how often."""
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

    # --- figures --------------------------------------------------------------------------------------

    @property
    def subscriber_count(self) -> int:
        """Clients of this member that have subscribed to something."""
        return sum(1 for subscriber in self._subscribers if subscriber.count)

    def asked(self, member: int, question: ChannelQuestion) -> None:
        """Answers another member."""

        async def answer() -> None:
            self.exchange.reply(member, await self._report(question))

        task = self._loop.create_task(answer())
        self._answering.add(task)
        task.add_done_callback(self._answering.discard)

    async def reports(
        self, question: ChannelQuestion, timeout_s: float
    ) -> dict[int, ChannelReport]:
        """Returns what all members report that answer in time, by their ids. Raises RequestError."""
        self._check_name(question.pattern or b"")
        others = self._loop.create_task(self.exchange.ask(question, timeout_s))
        try:
            own = await self._report(question)
            return {self._member_id: own, **await others}
        finally:
            others.cancel()

    async def _report(self, question: ChannelQuestion) -> ChannelReport:
        """Returns the channels and patterns of this member that a question concerns."""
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
        """Returns the channels that match a pattern. With many channels, other tasks have their turn meanwhile."""
        pattern, found, slicer = Pattern(text), [], TimeSlicer(SYSTEM)
        for name in names:
            if pattern.matches(name):
                found.append(name)
            if slicer.due:
                await slicer.pause()
        return found

    def close(self) -> None:
        """Ends the work: publishers get their answers, and subscribers nothing more."""
        self.exchange.close()
        for task in self._answering:
            task.cancel()


class _Room:
    """Limits a report."""

    def __init__(self) -> None:
        self._count = REPORTED_MAX
        self._size_bytes = REPORTED_SIZE_BYTES
        self.full = False
        """Whether something had to be left out."""

    def take(self, name: bytes) -> bool:
        """Returns whether another name fits."""
        self._count -= 1
        self._size_bytes -= len(name)
        if self._count < 0 or self._size_bytes < 0:
            self.full = True
            return False
        return True
