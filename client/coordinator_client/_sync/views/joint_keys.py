# Generated from coordinator_client/_async/views/joint_keys.py by scripts/unasync.py; edit that file instead.
"""Keeps a copy of the keys under several prefixes, and presents all of them as of one common revision.

So the reader (the caller of `JointKeys.next`) sees a transaction that writes under several prefixes as one change.

Each prefix has its own watch, because the user may have no right to read the keys between the prefixes. Suppose that
one watch reports revision 9 while another is at revision 7. The reader then still sees the keys of revision 7, and the
second watch asks its node which revision it has reached. The reader sees revision 9 once the second watch has reached
it too. The second watch learns that either from the node's answer, or from an event of revision 9.
"""

from collections import deque
from collections.abc import Callable, Mapping

from coordinator_client import errors
from coordinator_client._model.cached_keys import CacheChange
from coordinator_client._model.values import EventBatch, KeyValue
from coordinator_client._process import signals
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.watch import Watch, next_batch, updated_at_s
from coordinator_client._sync.views.cache import Cache
from coordinator_client._sync.views.live_view import OnError
from coordinator_client._sync.views.progress import Progress
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.failures import Backoff

STATES_MAX = 256
"""How many states (copies of the keys at a revision) of one prefix are kept while another prefix's watch lags."""

Keys = tuple[KeyValue, ...]


class _Part(Cache):
    """A cache of the keys under one prefix. It also keeps recent states, which are copies of the keys at a revision."""

    def __init__(
        self, watch: Watch, prefix: str, notify: Callable[[], None], on_error: OnError
    ) -> None:
        super().__init__(watch, prefix.encode(), None, on_error)
        self._tell_news = notify
        self._states: deque[tuple[int, Keys]] = deque(maxlen=STATES_MAX)
        """The recent states, oldest first. Each entry has the revision at which the state began, and its keys."""

    @property
    def updated_at_s(self) -> float | None:
        """The time (by `io.now_s`) at which a node last confirmed the keys; None if no node has."""
        return updated_at_s(self._watch)

    @property
    def refills(self) -> int:
        """How often the keys were read again, after a fork or a long pause of this program."""
        return self._refills

    @property
    def cluster_id(self) -> int:
        """The cluster that the keys are from."""
        return self._progress.cluster_id

    @property
    def changed_at(self) -> int:
        """The revision of the newest state."""
        with self._mutex:
            return self._states[-1][0] if self._states else 0

    def start(self, deadline: Deadline | None) -> None:
        """Opens the cache. With a deadline, the cache opens empty if no node sends the keys in time."""
        if deadline is None:
            self.open()
            return
        with signals.suppress(errors.DeadlineExceeded):
            if not deadline.passed:
                self._apply(next_batch(self._watch, deadline))
        self._start()

    def state_at(self, revision: int) -> Keys | None:
        """Returns the keys as of `revision`, and drops older states; returns None if these keys are not known."""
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
    """Watches several prefixes, and returns their keys at a common revision to a single reader."""

    def __init__(self, watches: Mapping[str, Watch], on_error: OnError) -> None:
        """`watches` has a watch for each prefix, made with the options `snapshot=True` and `progress=True`.

        `on_error` is called when a watch fails. If the watches of several prefixes fail with the same type of error,
        `on_error` is called only once.
        """
        self._news = io.Flag()
        self._parts = [
            _Part(watch, prefix, self._news.set, self._note_error)
            for prefix, watch in watches.items()
        ]
        self._on_error = on_error
        self._mutex = io.Mutex()
        self._reported: errors.CoordinatorError | None = None
        self._returned: list[Keys | None] = []
        """The keys that `next` returned last, with one entry for each prefix."""
        self._returned_at = (0, 0)
        """The newest revision at which the keys were still those of `_returned`, and the id of their cluster."""
        self.progress = Progress("the configuration", list(watches.values()))
        """How far the reader has come. The reader has processed the keys of one call of `next` when it calls again."""
        self._refills = 0
        """The sum of `refills` over the caches of all prefixes, at the time when the reader was last up to date.

        If the current sum differs, a cache has read its keys again since then, so the reader's keys count as stale.
        """

    @property
    def stale(self) -> bool:
        """Whether a prefix gets no updates now, or the reader has not yet received current keys of all prefixes."""
        if not self._returned or any(part.stale for part in self._parts):
            return True
        return self._refills != sum(part.refills for part in self._parts)

    @property
    def updated_at_s(self) -> float | None:
        """The oldest `updated_at_s` of the prefixes that get no updates now; None if there is none."""
        times = (part.updated_at_s for part in self._parts if part.stale)
        return min(filter(None, times), default=None)

    @property
    def error(self) -> errors.CoordinatorError | None:
        """The error that keeps one of the prefixes from being updated now; None if there is no such error."""
        return next(filter(None, (part.error for part in self._parts)), None)

    def _note_error(self, error: errors.CoordinatorError) -> None:
        with self._mutex:
            reported = self._reported
            if type(reported) is type(error) and any(p.error is reported for p in self._parts):
                return
            self._reported = error
        self._on_error(error)

    def open(self, deadline: Deadline | None) -> None:
        """Starts the watches. Raises an error if the cluster refuses, or if no node answers and `deadline` is None."""
        for part in self._parts:
            part.start(deadline)

    def close(self) -> None:
        """Ends the updates: `next` raises Closed."""
        for part in self._parts:
            part.close()
        self.progress.wake_all()

    def check_open(self) -> None:
        """Raises Closed if the updates have ended."""
        for part in self._parts:
            part.check_open()

    def next(self, timeout_s: float | None = None) -> list[KeyValue]:
        """Returns all keys as of one revision.

        The first call waits until the keys are known. Later calls wait until the keys have changed. Raises
        DeadlineExceeded after `timeout_s` seconds, and Closed after `close`.
        """
        deadline = Deadline(timeout_s)
        pauses, ask_at_s = Backoff(1), 0.0
        self.progress.note(*self._returned_at)
        while True:
            self._news.clear()
            self.check_open()
            refills = sum(part.refills for part in self._parts)
            if (keys := self._take()) is not None:
                return keys
            self.progress.note(*self._returned_at)
            if deadline.passed:
                raise errors.DeadlineExceeded(f"no node sent all keys within {timeout_s} s")
            newest = max(part.changed_at for part in self._parts)
            behind = [part for part in self._parts if part.revision < newest]
            if not behind:
                self._refills = refills
                pauses, ask_at_s = Backoff(1), 0.0
                self._news.wait(deadline.left_s())
                continue
            # Ask the lagging watches for their progress. Their nodes may not have applied the newest revision yet, so
            # ask again after each pause.
            if io.now_s() >= ask_at_s:
                ask_at_s = io.now_s() + pauses.next_s()
                for part in behind:
                    part.request_progress()
            self._news.wait(deadline.limit_s(max(0.0, ask_at_s - io.now_s())))

    def _take(self) -> list[KeyValue] | None:
        """Returns the keys at the newest revision that all watches have reached.

        Returns None if those keys are not known, or have not changed since they were last returned.
        """
        revision = min(part.revision for part in self._parts)
        states = [part.state_at(revision) for part in self._parts]
        clusters = {part.cluster_id for part in self._parts}
        if len(clusters) > 1 or None in states:
            return None
        self._returned_at = (revision, clusters.pop())
        if states == self._returned:
            return None
        self._returned = states
        return [kv for state in states for kv in state or ()]
