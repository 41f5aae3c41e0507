"""Watches of this member's clients, served from its own applied history.

A *batch* is all events of one revision. A *watcher* is the object that represents one watch.

A watcher is *synced* if its queue holds all events that it has not delivered: new batches are matched once for all
watchers with the same filter, and added to their queues. A watcher that starts at an old revision, or whose queue has
grown too long, is *unsynced*: it has no queue, and reads history in slices until it has caught up. So a slow client
takes a limited amount of memory, and does not delay others. If history that a watch needs is compacted, the watch ends
with an error that names the compacted revision.

A stream with something to deliver waits until the scheduler, which divides the member's time fairly among users, gives
it a turn.

After a change of rights, or a Raft snapshot that skips revisions, every watcher has to be *reviewed*: its user's rights
are checked again, and it continues from history if it has missed revisions. The watchers are reviewed a few at a time.
A watcher must not deliver before its review, so a watcher that has something to deliver is reviewed at once.
"""

import asyncio
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from operator import attrgetter

from coordinator.errors import RequestError
from coordinator.metrics.measures import Measures
from coordinator.node.reads import withholding
from coordinator.node.reads.selector_index import SelectorIndex
from coordinator.node.reads.snapshot_pages import Page, SnapshotPages
from coordinator.node.serving.refusals import lacking
from coordinator.settings.core import Limits
from coordinator.shares.fairness import WATCHES, Shares
from coordinator.state.accounts import Need
from coordinator.state.commands import Selector
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM, Access, Batch, Event, Stamp, ZnodeStep
from coordinator.state.results import Failure
from coordinator.state.view import bounds
from coordinator.work.jobs import Job, Jobs
from coordinator.work.scheduler import Kind, Turn, current_scheduler

REPLAY_BATCHES = 256
"""The number of batches that one watcher reads from history before other watchers get their turn."""
KEYS_PER_BATCH = 4
"""The number of keys whose revisions can be looked up in less time than it takes to read one batch from history."""
REVIEW_WORK = 2
"""The cost of reviewing one watcher, in the unit of `work/jobs.py`: the time that it takes to look at one session."""
_FIRST_KEY = attrgetter("key")


class Filter:
    """Selects the events of a watcher. Batches are matched once for all watchers with equal filters."""

    __slots__ = ("identity", "no_delete", "no_put", "parts", "reaches_secrets", "selector")

    def __init__(
        self,
        selector: Selector,
        no_put: bool = False,
        no_delete: bool = False,
        parts: tuple[Selector, ...] = (),
    ) -> None:
        """If `parts` is not empty, only the keys in these ranges match; see `WatchStream.readable_parts`."""
        self.selector = selector
        self.parts = parts
        self.no_put = no_put
        self.no_delete = no_delete
        self.reaches_secrets = withholding.reaches_secrets(selector)
        self.identity = (selector.key, selector.end, no_put, no_delete, parts)

    def refusal(self) -> RequestError:
        """Returns the error for a user who may not read the keys."""
        return lacking(Need(Access.READ, *bounds(self.selector)))

    def match(self, batch: Batch) -> tuple[Event, ...]:
        """Returns the events of a batch that match this filter, in order."""
        key, end = self.selector.key, self.selector.end
        events = batch.events
        if self.parts:
            events = tuple(event for event in events if self._in_parts(event.key))
        return tuple(
            event
            for event in events
            if (
                event.key == key
                if end is None
                else event.key >= key and (not end or event.key < end)
            )
            and not (self.no_put if event.kv is not None else self.no_delete)
        )

    def _in_parts(self, key: bytes) -> bool:
        place = bisect_right(self.parts, key, key=_FIRST_KEY) - 1
        if place < 0:
            return False
        end = self.parts[place].end
        return not end or key < end


@dataclass(slots=True, eq=False, repr=False)
class MatchedBatch:
    """The events of one revision that pass a filter; shared by all watchers with that filter."""

    revision: int
    events: tuple[Event, ...]
    stamp: Stamp | None = None
    znode_steps: tuple[ZnodeStep, ...] | None = None
    rendered: dict[Hashable, object] = field(default_factory=dict)
    """A cache in which the APIs keep encoded responses, to reuse them for watchers that get the same bytes."""
    public: dict[int, Event] | None = None
    """A cache of the events that have secrets, without these, by their positions. None until a user needs it."""
    withheld: dict[tuple[int, ...], MatchedBatch] | None = None
    """A cache of the copies of this batch that lack secrets, by the positions of the events that lack them."""


def _matched(batch: Batch, events: tuple[Event, ...]) -> MatchedBatch:
    return MatchedBatch(batch.revision, events, batch.stamp, batch.znode_steps)


def _from(revision: int, matched: list[MatchedBatch]) -> list[MatchedBatch]:
    return [each for each in matched if each.revision >= revision]


class Snapshot:
    """One page of a watch's initial snapshot: some of the matching keys at one revision."""

    __slots__ = ("kvs", "last", "page", "revision")

    def __init__(self, page: Page, revision: int, last: bool) -> None:
        self.page = page
        self.kvs = page.kvs
        self.revision = revision
        self.last = last


class Compacted:
    """The watch has ended, as history up to `revision` was compacted."""

    __slots__ = ("revision",)

    def __init__(self, revision: int) -> None:
        self.revision = revision


class Revoked:
    """The watch has ended, as its user may not read the keys any more."""


Delivery = list[MatchedBatch] | Snapshot | Compacted | Revoked

Allows = Callable[[Selector], bool]
"""Returns whether the user of a stream may read all keys that a selector names."""


@dataclass(slots=True, eq=False, repr=False)
class Watcher:
    """One watch, with its position."""

    watch_id: int
    filter: Filter
    next_revision: int
    """The first revision that the watcher may still get. Unless it is `synced`, it reads history from here."""
    stream: WatchStream
    variant: Hashable = None
    synced: bool = False
    queue: list[MatchedBatch] = field(default_factory=list)
    ready: bool = False
    revoked: bool = False
    reviewed: int = 0
    """The value of `WatchHub.reviews` when this watcher was last reviewed."""
    gaps: int = 0
    """The length of `WatchHub.gaps` when this watcher was last reviewed."""
    snapshot_revision: int = 0
    """The revision of the snapshot that is still to be delivered; 0 if there is none."""
    snapshot_since: int = 0
    """The keys in the pending snapshot have been unchanged since this revision."""
    snapshot_after: bytes = b""
    snapshot_part: int = 0

    @property
    def idle(self) -> bool:
        """Whether everything up to the applied revision has been delivered."""
        current = self.synced and self.gaps == len(self.stream._hub.gaps)
        return current and not self.queue and not self.snapshot_revision


def _kind_of(watcher: Watcher) -> Kind:
    """Returns the kind of work, for the scheduler, that the watcher's next delivery counts as."""
    return Kind.EVENTS if watcher.synced and not watcher.snapshot_revision else Kind.LONG


class _Group:
    """Watchers with equal filters."""

    __slots__ = ("filter", "unchanged_since", "watchers")

    def __init__(self, filter_: Filter, revision: int) -> None:
        self.filter = filter_
        # No batch that was published after this revision has matched the filter.
        self.unchanged_since = revision
        # A dict instead of a set: the order of deliveries must not depend on memory addresses.
        self.watchers: dict[Watcher, None] = {}


class WatchHub:
    """All watches of this member."""

    def __init__(
        self,
        state: StateMachine,
        limits: Limits,
        measures: Measures | None = None,
        shares: Shares | None = None,
    ) -> None:
        self._state = state
        self._limits = limits
        self.measures = measures or Measures()
        self._groups: dict[tuple[object, ...], _Group] = {}
        self._index = SelectorIndex[_Group]()
        self._revision = state.revision
        self.reviews = 0
        """How often all watchers have become due for a review."""
        self.gaps: list[int] = []
        """For each Raft snapshot that has replaced the state, the last revision that was published before it."""
        self._skipped_to = 0
        """The revision of the last Raft snapshot that replaced the state."""
        self._jobs = Jobs()
        self._review_waits = False
        self.pages = SnapshotPages(state, limits)
        self.scheduler = current_scheduler()
        self.pool = (shares or Shares()).pool(WATCHES, limits.watches_max)

    @property
    def state(self) -> StateMachine:
        """The state whose changes are watched."""
        return self._state

    def groups(self) -> Iterator[tuple[Filter, Iterable[Watcher]]]:
        """Yields each filter with its watchers.

        The caller may await between two filters, but not while it iterates over a filter's watchers.
        """
        return ((group.filter, group.watchers) for group in list(self._groups.values()))

    def publish(self, batches: Iterable[Batch]) -> None:
        """Delivers new batches, which the state already contains, to the watchers that they match.

        Batches that were published before are skipped.
        """
        # Each watcher is visited once, however many batches there are.
        found: dict[_Group, list[MatchedBatch]] = {}
        for batch in batches:
            if batch.revision <= self._revision:
                continue
            self._revision = batch.revision
            for group in self._concerned(batch):
                events = group.filter.match(batch)
                if events:
                    found.setdefault(group, []).append(_matched(batch, events))
        for group, matched in found.items():
            self._deliver(group, matched)

    def _concerned(self, batch: Batch) -> Iterable[_Group]:
        if len(batch.events) == 1:
            return self._index.find(batch.events[0].key)
        return dict.fromkeys(g for event in batch.events for g in self._index.find(event.key))

    def _deliver(self, group: _Group, matched: list[MatchedBatch]) -> None:
        backlog_max = self._limits.watch_backlog_batches_max
        first, last = matched[0].revision, matched[-1].revision
        group.unchanged_since = last
        gaps = len(self.gaps)
        for watcher in group.watchers:
            start = watcher.next_revision
            if not watcher.synced or last < start or watcher.gaps != gaps:
                continue
            watcher.queue += matched if first >= start else _from(start, matched)
            if len(watcher.queue) > backlog_max:
                watcher.next_revision = watcher.queue[0].revision
                watcher.queue.clear()
                watcher.synced = False
                self.measures.watches_overflowed += 1
                self.measures.watches_behind += 1
            watcher.stream.wake(watcher)

    def accounts_changed(self) -> None:
        """Ends the watches whose users may not read their keys any more."""
        self._review_all()

    def state_replaced(self) -> None:
        """Lets all watchers continue from history, as a snapshot has replaced the state and skipped revisions."""
        self.gaps.append(self._revision)
        self._revision = self._skipped_to = self._state.revision
        self.pages.clear()
        self._review_all()

    def _review_all(self) -> None:
        self.reviews += 1
        if not self._review_waits:
            self._review_waits = True
            self._jobs.add(self._review_in_steps())

    def _review_in_steps(self) -> Job:
        self._review_waits = False
        for group in list(self._groups.values()):
            for watcher in list(group.watchers):
                if watcher.reviewed != self.reviews and watcher in group.watchers:
                    self.review(watcher)
                yield REVIEW_WORK
            yield 1

    def review(self, watcher: Watcher) -> None:
        """Catches a watcher up with the changes of rights and the Raft snapshots since its last review."""
        gaps, watcher.gaps, watcher.reviewed = watcher.gaps, len(self.gaps), self.reviews
        if gaps < watcher.gaps and watcher.synced:
            if watcher.queue:
                watcher.next_revision = watcher.queue[0].revision
                watcher.queue.clear()
            else:
                watcher.next_revision = max(watcher.next_revision, self.gaps[gaps] + 1)
            watcher.synced = False
            self.measures.watches_behind += 1
        if not watcher.stream.allows_filter(watcher.filter):
            watcher.revoked = True
        if watcher.revoked or gaps < watcher.gaps:
            watcher.stream.wake(watcher)

    def add(self, watcher: Watcher) -> None:
        """Adds a watcher, for which new batches are matched from now on.

        Raises RequestError if the watcher's user has reached its fair-share limit of watches.
        """
        self.pool.take(watcher.stream.user)
        filter_ = watcher.filter
        group = self._groups.get(filter_.identity)
        if group is None:
            group = self._groups[filter_.identity] = _Group(filter_, self._state.revision)
            self._index.add(filter_.selector, group)
        group.watchers[watcher] = None
        group.unchanged_since = max(group.unchanged_since, self._skipped_to)
        watcher.reviewed, watcher.gaps = self.reviews, len(self.gaps)
        heard_all = self._revision == self._state.revision and not (
            filter_.no_put or filter_.no_delete
        )
        watcher.snapshot_since = group.unchanged_since if heard_all else self._state.revision
        self.measures.watches_behind += not watcher.synced

    def remove(self, watcher: Watcher) -> None:
        """Removes a watcher."""
        filter_ = watcher.filter
        group = self._groups[filter_.identity]
        del group.watchers[watcher]
        if not group.watchers:
            del self._groups[filter_.identity]
            self._index.remove(filter_.selector, group)
        self.pool.give_back(watcher.stream.user)
        self.measures.watches_behind -= not watcher.synced


class WatchStream:
    """The watches of one client stream. Watches with something to deliver take turns."""

    def __init__(self, hub: WatchHub, allows: Allows | None = None, user: str = SYSTEM) -> None:
        """`allows` is None for a stream that the member uses internally, which may read everything.

        The watches count against the limits of `user`.
        """
        self.user = user
        self.interface = self.peer = ""
        """The API's name and the client's address. Only set by APIs whose clients are listed as watching a service."""
        self._hub = hub
        self._allows = allows
        self._loop = asyncio.get_running_loop()
        self._watchers: dict[int, Watcher] = {}
        self._ready: deque[Watcher] = deque()
        self._waiter: Turn[None] | None = None

    def allows(self, selector: Selector) -> bool:
        """Returns whether the user may read these keys now."""
        return self._allows is None or self._allows(selector)

    def allows_filter(self, filter_: Filter) -> bool:
        """Returns whether the user may read the keys of a filter now.

        If the filter is limited to some ranges (`parts`), these must still be exactly the ranges of its selector that
        the user may read.
        """
        if filter_.parts and filter_.parts != self.readable_parts(filter_.selector):
            return False
        return all(map(self.allows, filter_.parts or (filter_.selector,)))

    def readable_parts(self, selector: Selector) -> tuple[Selector, ...]:
        """Returns the ranges within a selector that the user may read.

        The result is empty if the user may read all of the selected keys, or none of them.
        """
        parts = self._hub.state.accounts.rights(self.user).within(Access.READ, selector)
        return () if parts == (selector,) else parts

    @property
    def watchers(self) -> dict[int, Watcher]:
        """The watches by their id."""
        return self._watchers

    @property
    def ready_count(self) -> int:
        """The number of watches with something to deliver; may include cancelled ones."""
        return len(self._ready)

    def create(
        self,
        watch_id: int,
        filter_: Filter,
        start_revision: int,
        *,
        snapshot: bool = False,
        variant: Hashable = None,
    ) -> Watcher:
        """Begins a watch at `start_revision`, or with a snapshot of the current state.

        `variant` identifies the options that affect the encoding of responses, so that watches with the same `variant`
        can share encoded responses; see `take_alike`. Must be called in the same turn of the event loop in which the
        caller chose the revision. Raises RequestError if the user may not read the keys, or has reached its fair-share
        limit or quota of watches.
        """
        if not self.allows_filter(filter_):
            raise filter_.refusal()
        watcher = Watcher(watch_id, filter_, start_revision, self, variant)
        if snapshot:
            watcher.snapshot_revision = self._hub.state.revision
            watcher.next_revision = watcher.snapshot_revision + 1
        watcher.synced = watcher.next_revision > self._hub.state.revision
        self._hub.add(watcher)
        self._watchers[watch_id] = watcher
        if snapshot or not watcher.synced:
            self.wake(watcher)
        return watcher

    def cancel(self, watch_id: int) -> bool:
        """Ends a watch; returns False if there is none with this id."""
        watcher = self._watchers.pop(watch_id, None)
        if watcher is None:
            return False
        self._hub.remove(watcher)
        # This keeps `wake` from queuing the watcher again. `_ready` may still contain the watcher.
        watcher.ready = True
        return True

    def close(self) -> None:
        """Ends all watches of the stream."""
        for watch_id in list(self._watchers):
            self.cancel(watch_id)

    def revoke(self) -> None:
        """Ends all watches of the stream as if its user had lost the right to them."""
        for watcher in self._watchers.values():
            watcher.revoked = True
            self.wake(watcher)

    def wake(self, watcher: Watcher) -> None:
        """Queues a watcher that has something to deliver."""
        if not watcher.ready:
            watcher.ready = True
            self._ready.append(watcher)
            self._release(_kind_of(watcher))

    async def wait(self) -> None:
        """Waits until a watcher has something to deliver, or until `interrupt` is called.

        It then also waits until the scheduler gives the stream's user a turn.

        Only one task may wait at a time.
        """
        if self._ready:
            await self._hub.scheduler.turn(self.user, _kind_of(self._ready[0]))
        else:
            self._waiter = Turn(loop=self._loop)
            await self._waiter

    def interrupt(self) -> None:
        """Ends a `wait` that is in progress."""
        self._release(Kind.EVENTS)

    def _release(self, kind: Kind) -> None:
        waiter, self._waiter = self._waiter, None
        if waiter is not None:
            self._hub.scheduler.release(self.user, kind, waiter, None)

    def take_sole(self) -> tuple[Watcher, MatchedBatch] | None:
        """A fast path for the usual case that exactly one new batch waits, for one watch: takes and returns that batch.

        Returns None in all other cases.
        """
        if len(self._ready) != 1:
            return None
        watcher = self._ready[0]
        if (
            len(watcher.queue) != 1
            or watcher.revoked
            or watcher.reviewed != self._hub.reviews
            or watcher.snapshot_revision
            or self._watchers.get(watcher.watch_id) is not watcher
        ):
            return None
        self._ready.clear()
        watcher.ready = False
        matched = watcher.queue.pop()
        return watcher, self._shown(matched) if watcher.filter.reaches_secrets else matched

    def take_alike(self) -> list[tuple[Hashable, list[MatchedBatch], list[int]]]:
        """Takes the new events of all synced watches, and groups the watches that get the same delivery.

        Returns for each group the variant, the batches and the ids of the watches. Each watch is in one group at most.
        All other watches, such as unsynced ones, are left for `take`.
        """
        alike: dict[Hashable, tuple[Hashable, list[MatchedBatch], list[int]]] = {}
        ready, behind = self._ready, deque[Watcher]()
        watchers, reviews = self._watchers, self._hub.reviews
        for watcher in ready:
            watch_id, queue = watcher.watch_id, watcher.queue
            if watchers.get(watch_id) is not watcher:
                continue
            if (
                watcher.revoked
                or watcher.reviewed != reviews
                or not watcher.synced
                or watcher.snapshot_revision
                or not 0 < len(queue) <= REPLAY_BATCHES
            ):
                behind.append(watcher)
                continue
            if watcher.filter.reaches_secrets:
                queue[:] = map(self._shown, queue)
            identity = (watcher.variant, *map(id, queue))
            entry = alike.get(identity)
            if entry is None:
                alike[identity] = (watcher.variant, list(queue), [watch_id])
            else:
                entry[2].append(watch_id)
            watcher.ready = False
            queue.clear()
        self._ready = behind
        return list(alike.values())

    def take(self) -> tuple[Watcher, Delivery] | None:
        """Returns the next delivery for the client; None if there is none now.

        The delivery is an empty list of batches if a slice of history had no event for the watcher. The caller must
        then `wait` before the next call.
        """
        while self._ready:
            watcher = self._ready.popleft()
            if self._watchers.get(watcher.watch_id) is not watcher:
                continue
            if watcher.reviewed != self._hub.reviews:
                self._hub.review(watcher)
            watcher.ready, replays = False, not watcher.synced
            delivery = self._next(watcher)
            if watcher.filter.reaches_secrets and isinstance(delivery, list):
                delivery = [*map(self._shown, delivery)]
            ended = isinstance(delivery, (Compacted, Revoked))
            if ended:
                self.cancel(watcher.watch_id)
            elif not watcher.idle:
                self.wake(watcher)
            if ended or delivery or not watcher.synced:
                return watcher, delivery
            if replays and self._ready and not self._hub.scheduler.has_time():
                return watcher, delivery
        return None

    def _shown(self, matched: MatchedBatch) -> MatchedBatch:
        """Returns a batch without the secrets that the user may not see. Users who see the same share one object."""
        accounts, events = self._hub.state.accounts, matched.events
        if matched.public == {} or accounts.rights(self.user).root:
            return matched
        if (public := matched.public) is None:
            found = enumerate(map(withholding.event_without_secrets, events))
            public = matched.public = {place: event for place, event in found if event is not None}
        if not (places := withholding.hidden_places(accounts, self.user, public)):
            return matched
        copies = matched.withheld = matched.withheld or {}
        if places not in copies:
            shown = withholding.replaced(events, public, places)
            copies[places] = MatchedBatch(
                matched.revision, shown, matched.stamp, matched.znode_steps
            )
        return copies[places]

    def _shown_page(self, page: Page) -> Page:
        """Like `_shown`, for a page of a snapshot."""
        accounts = self._hub.state.accounts
        if accounts.rights(self.user).root:
            return page
        if page.public is None:
            page.public = withholding.public_versions(page.kvs)
        if not (places := withholding.hidden_places(accounts, self.user, page.public)):
            return page
        if page.withheld is None or page.withheld[0] != places:
            kvs = withholding.replaced(page.kvs, page.public, places)
            page.withheld = places, Page(kvs, page.more, page.size_bytes)
        return page.withheld[1]

    def _next(self, watcher: Watcher) -> Delivery:
        if watcher.revoked:
            return Revoked()
        if watcher.snapshot_revision:
            return self._read_snapshot(watcher)
        if not watcher.synced:
            return self._replay(watcher)
        taken = watcher.queue[:REPLAY_BATCHES]
        del watcher.queue[:REPLAY_BATCHES]
        return taken

    def _read_snapshot(self, watcher: Watcher) -> Snapshot | Compacted:
        revision = watcher.snapshot_revision
        parts = watcher.filter.parts or (watcher.filter.selector,)
        page = self._hub.pages.read(
            parts[watcher.snapshot_part], watcher.snapshot_after, revision, watcher.snapshot_since
        )
        if page is None:
            return Compacted(self._hub.state.compacted_revision)
        if page.more:
            watcher.snapshot_after = page.kvs[-1].key
        elif watcher.snapshot_part + 1 < len(parts):
            watcher.snapshot_part += 1
        else:
            watcher.snapshot_revision = 0
        if watcher.filter.reaches_secrets:
            page = self._shown_page(page)
        return Snapshot(page, revision, not watcher.snapshot_revision)

    def _skip_unchanged(self, watcher: Watcher) -> None:
        """Skips the replay of history if the watch covers only a few keys, and none has changed since its position.

        Most watches meet this condition when many clients reconnect at once.
        """
        state, start = self._hub.state, watcher.next_revision
        keys_max = KEYS_PER_BATCH * min(state.revision + 1 - start, REPLAY_BATCHES)
        if keys_max > 0 and state.is_unchanged(watcher.filter.selector, start, keys_max):
            watcher.next_revision = state.revision + 1

    def _replay(self, watcher: Watcher) -> Delivery:
        self._skip_unchanged(watcher)
        batches = self._hub.state.batches(watcher.next_revision, REPLAY_BATCHES)
        if isinstance(batches, Failure):
            return Compacted(self._hub.state.compacted_revision)
        found: list[MatchedBatch] = []
        for batch in batches:
            events = watcher.filter.match(batch)
            if events:
                found.append(_matched(batch, events))
            watcher.next_revision = batch.revision + 1
        # If there are no batches, the store is empty, so there is no history to read.
        watcher.synced = not batches or watcher.next_revision > self._hub.state.revision
        self._hub.measures.watches_behind -= watcher.synced
        return found
