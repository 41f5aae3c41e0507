# Generated from coordinator_client/_async/joint_keys.py by scripts/unasync.py; edit that file instead.
"""The keys under several prefixes, as of one revision, so that a transaction across them is one change.

Each prefix has its own watch, as a user may have no right to the keys between them. When one watch reports revision 9
while another is at 7, the keys are still those of 7, and the other watch is asked for its progress. Its answer, or its
part of the transaction, makes 9 the revision that all have reached.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping

from coordinator_client import errors
from coordinator_client._model.cached_keys import CacheChange
from coordinator_client._model.values import EventBatch, KeyValue
from coordinator_client._process import signals
from coordinator_client._sync.cache import Cache
from coordinator_client._sync.deadline import Deadline
from coordinator_client._sync.live_view import OnError
from coordinator_client._sync.watch import Watch
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.failures import Backoff

STATES_MAX = 256
"""How many states of a prefix are kept while the watch of another one is behind."""

Keys = tuple[KeyValue, ...]


class _Part(Cache):
    """The keys under one prefix, with their recent states."""

    def __init__(
        self, watch: Watch, prefix: str, notify: Callable[[], None], on_error: OnError
    ) -> None:
        super().__init__(watch, prefix.encode(), None, on_error)
        self._tell_news = notify
        self._states: deque[tuple[int, Keys]] = deque(maxlen=STATES_MAX)
        """Each with the revision from which it holds, the oldest first."""

    @property
    def lost_at_s(self) -> float | None:
        """When the last node was lost that sent changes, as of `now_s`; None: none ever did."""
        return self._watch.lost_at_s

    @property
    def refills(self) -> int:
        """How often the keys were read again, after a fork or a long pause of this program."""
        return self._refills

    @property
    def cluster_id(self) -> int:
        """The cluster that the keys are from."""
        return self._origin[0]

    @property
    def changed_at(self) -> int:
        """The revision of the newest state."""
        with self._mutex:
            return self._states[-1][0] if self._states else 0

    def start(self, wait_s: float | None) -> None:
        """Opens; with `wait_s`, also without keys, if no node sends them in this time."""
        if wait_s is None:
            self.open()
            return
        with signals.suppress(errors.DeadlineExceeded):
            self._apply(self._watch.next(wait_s))
        self._start()

    def state_at(self, revision: int) -> Keys | None:
        """Returns the keys as of a revision that was reached, and drops older states; None: they are not known."""
        with self._mutex:
            states = self._states
            while len(states) > 1 and states[1][0] <= revision:
                states.popleft()
            return states[0][1] if states and states[0][0] <= revision <= self.revision else None

    def _apply(self, batch: EventBatch) -> list[CacheChange]:
        changes = super()._apply(batch)
        if batch.snapshot:
            self._states.clear()
        if batch.snapshot or changes:
            keys = self._keys.range(self.prefix, prefix=True, range_end=None, limit=0)
            self._states.append((batch.revision, keys))
        return changes

    def _report(self, changes: list[CacheChange]) -> None:
        self._tell_news()

    def _wake_all(self) -> None:
        super()._wake_all()
        self._tell_news()


class JointKeys:
    """Follows several prefixes, for one reader."""

    def __init__(self, watches: Mapping[str, Watch], on_error: OnError) -> None:
        """`watches`: by prefix, each with a snapshot and progress. `on_error`: as for a view, once for all."""
        self._news = io.Flag()
        self._parts = [
            _Part(watch, prefix, self._news.set, self._note_error)
            for prefix, watch in watches.items()
        ]
        self._on_error = on_error
        self._mutex = io.Mutex()
        self._reported: errors.CoordinatorError | None = None
        self._returned: list[Keys | None] = []
        """What `next` returned last, by part."""
        self._refills = 0
        """The sum of the `refills` whose keys the reader has dealt with."""

    @property
    def stale(self) -> bool:
        """Whether a prefix gets no changes now, or there was no revision yet that all have reached."""
        if not self._returned or any(part.stale for part in self._parts):
            return True
        return self._refills != sum(part.refills for part in self._parts)

    @property
    def lost_at_s(self) -> list[float | None]:
        """For each prefix that gets no changes, since when, as of `now_s`; None: it never got any."""
        if not self._returned:
            return [None]
        return [part.lost_at_s for part in self._parts if part.stale]

    @property
    def error(self) -> errors.CoordinatorError | None:
        """Why a prefix can't be followed now; None: all can."""
        return next(filter(None, (part.error for part in self._parts)), None)

    def _note_error(self, error: errors.CoordinatorError) -> None:
        with self._mutex:
            reported = self._reported
            if type(reported) is type(error) and any(p.error is reported for p in self._parts):
                return
            self._reported = error
        self._on_error(error)

    def open(self, wait_s: float | None) -> None:
        """Starts to follow. Raises the error for a refusal, and without `wait_s` also if no node answers."""
        deadline = Deadline(wait_s)
        for part in self._parts:
            part.start(deadline.left_s())

    def close(self) -> None:
        """Ends the updates: `next` raises Closed."""
        for part in self._parts:
            part.close()

    def next(self, timeout_s: float | None = None) -> list[KeyValue]:
        """Returns all keys as of one revision: at first when they are known, later when they have changed.

        Raises DeadlineExceeded after `timeout_s` seconds, and Closed.
        """
        deadline = Deadline(timeout_s)
        pauses, ask_at_s = Backoff(1), 0.0
        while True:
            self._news.clear()
            for part in self._parts:
                part.check_open()
            refills = sum(part.refills for part in self._parts)
            if (keys := self._take()) is not None:
                return keys
            if deadline.passed:
                raise errors.DeadlineExceeded(f"no node sent all keys within {timeout_s} s")
            newest = max(part.changed_at for part in self._parts)
            behind = [part for part in self._parts if part.revision < newest]
            if not behind:
                self._refills = refills
                pauses, ask_at_s = Backoff(1), 0.0
                self._news.wait(deadline.left_s())
                continue
            # A node that has not applied the revision yet is asked again after a pause.
            if io.now_s() >= ask_at_s:
                ask_at_s = io.now_s() + pauses.next_s()
                for part in behind:
                    part.request_progress()
            self._news.wait(deadline.limit_s(max(0.0, ask_at_s - io.now_s())))

    def _take(self) -> list[KeyValue] | None:
        """Returns the keys as of the revision that all parts have reached, if they are known and new."""
        revision = min(part.revision for part in self._parts)
        states = [part.state_at(revision) for part in self._parts]
        clusters = {part.cluster_id for part in self._parts}
        if len(clusters) > 1 or None in states or states == self._returned:
            return None
        self._returned = states
        return [kv for state in states for kv in state or ()]
