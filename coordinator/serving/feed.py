"""Delivers the changes of some keys as they happen, by wrapping a single watch on this member's history.

History may be compacted before the watch has read it. The function `follow` is for clients that need every change, and
treats that as an error. The function `follow_prefix` is for components of the server that only have to stay current,
and tells its caller to read the keys again.
"""

import asyncio
from collections.abc import Sequence
from contextlib import AbstractContextManager, closing

from coordinator.errors import RequestError, Status
from coordinator.node.interface import Node
from coordinator.node.reads.watches import Compacted, Filter, MatchedBatch, Revoked, Snapshot
from coordinator.node.serving.failures import error_of
from coordinator.state.commands import Selector
from coordinator.state.results import Code, Failure


class Feed:
    """A single watch on a stream of its own, from which the caller takes the changes."""

    def __init__(
        self,
        node: Node,
        selector: Selector,
        start: int,
        *,
        snapshot: bool = False,
        readable: bool = False,
        also: Sequence[Selector] = (),
    ) -> None:
        """Starts the watch; see `WatchStream.create`. The caller must `close` the feed.

        With `readable`, the watch is limited to the selected keys that the user may read. For `also`, see `follow`.
        """
        self._node = node
        self._watches = node.open_watch_stream()
        wanted = Filter(selector, parts=self._watches.readable_parts(selector) if readable else ())
        self._watcher = self._watches.create(1, wanted, start, snapshot=snapshot)
        try:
            for watch_id, further in enumerate(also, 2):
                self._watches.create(watch_id, Filter(further), start)
        except RequestError:
            self._watches.close()
            raise
        self._loop = asyncio.get_running_loop()
        self._ends_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._fires_at = 0.0

    @property
    def seen(self) -> int | None:
        """The revision up to which all changes have been taken; None while more are waiting, as during a replay."""
        return self._node.state.revision if self._watcher.idle else None

    async def take(self, timeout_s: float) -> list[MatchedBatch]:
        """Returns the next changes, or an empty list if there are none within `timeout_s`. Raises RequestError."""
        self._ends_at = self._loop.time() + timeout_s
        if self._timer is None or self._fires_at > self._ends_at:
            self._set_timer()
        while True:
            delivery = await self.receive()
            if isinstance(delivery, Compacted):
                raise compacted(delivery.revision)
            assert isinstance(delivery, list)
            if delivery:
                return delivery
            if self._loop.time() >= self._ends_at:
                return []

    async def receive(self) -> list[MatchedBatch] | Snapshot | Compacted:
        """Returns the next delivery, which may be empty. Raises RequestError if the right to read was revoked."""
        await self._watches.wait()
        taken = self._watches.take()
        if taken is None:
            return []
        watcher, delivery = taken
        if isinstance(delivery, Revoked):
            raise watcher.filter.refusal()
        return delivery

    def _set_timer(self) -> None:
        self._stop_timer()
        self._fires_at = self._ends_at
        self._timer = self._loop.call_at(self._fires_at, self._note_time)

    def _note_time(self) -> None:
        """Handles the timer: ends the waiting `take` if its timeout has passed, and otherwise sets the timer again.

        In this way, one timer serves many calls of `take`. An event may go to hundreds of clients, and setting a new
        timer for each client would take a fifth of the time of the delivery.
        """
        if self._loop.time() < self._ends_at:
            self._set_timer()
        else:
            self._timer = None
            self._watches.wake(self._watcher)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def close(self) -> None:
        """Ends the watch."""
        self._stop_timer()
        self._watches.close()


def follow(
    node: Node,
    selector: Selector,
    start: int,
    *,
    readable: bool = False,
    also: Sequence[Selector] = (),
) -> AbstractContextManager[Feed]:
    """Watches keys for a client, from revision `start` on.

    Each selector in `also` adds a watch that wakes the same feed. This is only for callers that read the state after
    each change: the changes of different watches arrive in any order, and `Feed.seen` covers only `selector`.

    The caller must not await between choosing `start` and this call. Raises RequestError.
    """
    if node.watches_full:
        raise RequestError(
            Status.RESOURCE_EXHAUSTED, "LIMIT_EXCEEDED", "too many watches on this member"
        )
    return closing(Feed(node, selector, start, readable=readable, also=also))


class Reload:
    """Tells the caller that the watch has started anew, at the current state.

    Whatever the caller knew about the keys before may be outdated.
    """


class Follower:
    """A watch that starts again at the current state when the history that it needs was compacted."""

    def __init__(self, node: Node, selector: Selector, snapshot: bool) -> None:
        self._node = node
        self._selector = selector
        self._snapshot = snapshot
        self._feed: Feed | None = None

    @property
    def seen(self) -> int | None:
        """The revision up to which everything was returned; None while more is waiting."""
        return None if self._feed is None else self._feed.seen

    async def next(self) -> Reload | Snapshot | list[MatchedBatch]:
        """Returns the next item: a `Reload`, a page of a snapshot of the keys, or a list of changes.

        A `Reload` comes first, and again whenever changes were lost. It is followed by the pages of a snapshot, if one
        was requested, and then by changes.

        A list of changes can be empty, in which case `seen` may still have advanced. Nothing is lost if the call is
        cancelled. Raises RequestError if the user on whose behalf the `Node` object acts may not read the keys.
        """
        if self._feed is not None:
            delivery = await self._feed.receive()
            if not isinstance(delivery, Compacted):
                return delivery
        self._start()
        return Reload()

    async def changed(self) -> None:
        """Waits until the keys may have changed since the previous call returned. The first call returns at once.

        This is for callers that read the keys from the state each time: one return covers all changes so far.
        """
        await self.next()
        if self.seen is None:
            self._start()

    def _start(self) -> None:
        self.close()
        start = self._node.state.revision + 1
        self._feed = Feed(self._node, self._selector, start, snapshot=self._snapshot)

    def close(self) -> None:
        """Ends the watch."""
        if self._feed is not None:
            self._feed.close()
            self._feed = None


def follow_prefix(
    node: Node, selector: Selector, *, snapshot: bool = False
) -> AbstractContextManager[Follower]:
    """Watches keys for a component of the server, and starts again if the history that the watch needs is compacted.

    The member's limit of watches does not apply.

    With `snapshot`, each `Reload` is followed by the current keys, in pages. That option is for callers that can't read
    all keys in one turn of the event loop.
    """
    return closing(Follower(node, selector, snapshot))


def compacted(revision: int) -> RequestError:
    """Returns the error for history that is gone."""
    message = f"history up to revision {revision} is compacted: read the keys again"
    return error_of(Failure(Code.COMPACTED, message, revision))


async def catch_up(node: Node) -> bool:
    """Waits until a member has applied all that is committed now; returns False if there was no quorum in time."""
    deadline = node.timing.deadline()
    try:
        await node.read(local=False, min_revision=0, deadline=deadline)
    except RequestError:
        return False
    return True
