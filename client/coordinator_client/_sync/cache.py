# Generated from coordinator_client/_async/cache.py by scripts/unasync.py; edit that file instead.
"""A copy of all keys with a prefix, kept up to date."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Self

from coordinator_client import errors
from coordinator_client._model.cached_keys import CacheChange, CacheChangeBuffer, SortedKeys
from coordinator_client._model.values import EventBatch, KeyValue
from coordinator_client._sync.cleanup import OnFailure
from coordinator_client._sync.deadline import Deadline
from coordinator_client._sync.live_view import LiveView, OnError, Reader
from coordinator_client._sync.single_flight import SingleFlight
from coordinator_client._sync.watch import Watch
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.failures import Backoff
from coordinator_common import validation

FILL_TIMEOUT_S = 60.0


class CacheChanges(Reader[CacheChange]):
    """An iterator over the changes of a cache; made by `Cache.changes`.

    The iterator starts with one change for every existing key. If a reader falls behind, the changes that it missed are
    merged into one change for each key.
    """


class Cache(LiveView[CacheChange]):
    """A copy of all keys with a prefix, updated in the background; made by `Client.cache`.

    Use it as a context manager: when the block is entered, the copy is complete and not older than that moment. The
    cache always shows the keys as of a single revision, and never goes back to an older revision. While no node can be
    reached, it shows the last known keys, and `stale` is True. Reads only use memory, and never wait for the network.

    If the cluster is recreated or restored from a backup, the cache continues with the keys of the new cluster, and
    reports the differences as changes.
    """

    def __init__(
        self,
        watch: Watch,
        prefix: bytes,
        on_change: Callable[[CacheChange], object] | None,
        on_error: OnError | None = None,
    ) -> None:
        shown_prefix = prefix.decode(errors="backslashreplace")
        super().__init__(watch, f"the cache of {shown_prefix}*", "coordinator-cache", on_error)
        self._keys = SortedKeys(prefix)
        self._on_change = on_change
        self._waiting: dict[io.Flag, int] = {}
        """The waiting calls of `wait_for_revision`. Maps the flag that wakes a call to the revision that it needs."""
        self._origin = (0, 0)
        """The id of the cluster that the keys are from, and the number of times that the revision went backwards.

        A change of either number shows that the cluster was replaced, for example by a restore from a backup.
        """
        self._progress_request = SingleFlight()

    def restart_in_child(self) -> None:
        """Restarts the cache in a forked child; see `LiveView.restart_in_child`."""
        self._waiting = {}
        self._keys.restart_in_child()
        super().restart_in_child()

    def __repr__(self) -> str:
        prefix = self.prefix.decode(errors="backslashreplace")
        return (
            f"<{type(self).__name__} of {prefix}*: {self._state}, "
            f"{len(self._keys)} keys as of revision {self.revision}>"
        )

    @property
    def prefix(self) -> bytes:
        """The prefix of all keys of the cache."""
        return self._keys.prefix

    @property
    def revision(self) -> int:
        """The revision up to which the cache contains all changes; 0 before the cache was opened."""
        return self._keys.revision

    @property
    def stale(self) -> bool:
        """Whether the cache gets no updates now. True before `open`, after `close`, and while it looks for a node."""
        return self._worker is None or self._ended or not self._following

    # --- reads ----------------------------------------------------------------------------------

    def get(self, key: str | bytes) -> KeyValue | None:
        """Returns a key, or None if it does not exist; raises InvalidArgument for a key without the prefix."""
        self._warn_unless_opened()
        with self._mutex:
            return self._keys.get(key)

    def range(
        self,
        key: str | bytes | None = None,
        *,
        prefix: bool = False,
        range_end: str | bytes | None = None,
        limit: int = 0,
    ) -> tuple[KeyValue, ...]:
        """Returns all keys, those that start with `key` (`prefix`), or those in [key, range_end), in ascending order.

        All keys are as of one revision. `limit`: the largest number of keys to return; 0 means no limit. Raises
        InvalidArgument for a range that is not completely in the cache.
        """
        self._warn_unless_opened()
        limit = validation.whole(limit, "limit")
        prefix = validation.flag(prefix, "prefix")
        end = None if range_end is None else validation.to_bytes(range_end, "range_end")
        if prefix and end is not None:
            raise errors.InvalidArgument("give either prefix or range_end, not both")
        if key is None:
            start = self._keys.prefix
            prefix = end is None
        else:
            start = validation.to_bytes(key, "key")
        with self._mutex:
            return self._keys.range(start, prefix=prefix, range_end=end, limit=limit)

    def __iter__(self) -> Iterator[KeyValue]:
        """Iterates over all keys in ascending order, as of one revision."""
        return iter(self.range())

    def __len__(self) -> int:
        self._warn_unless_opened()
        return len(self._keys)

    def __contains__(self, key: str | bytes) -> bool:
        return self.get(key) is not None

    # --- updates --------------------------------------------------------------------------------

    def open(self, *, timeout_s: float = FILL_TIMEOUT_S) -> Self:
        """Waits until the cache contains all keys, at most `timeout_s` seconds, and returns the cache.

        Raises Unavailable if no node answers, and DeadlineExceeded after `timeout_s`. If the cluster refuses the watch,
        the call raises the cluster's error, such as PermissionDenied.
        """
        if self._worker is not None or self._closed.is_set():
            raise errors.Closed(
                "a cache can be opened only once: make another one with Client.cache"
            )
        validation.timeout(timeout_s)
        with OnFailure(self.close):
            self._watch.open()
            self._apply(self._watch.next(timeout_s))
            self._start()
        return self

    def changes(self) -> CacheChanges:
        """Returns a new iterator over changes, which starts with one change for every existing key."""
        with self._mutex:
            start = self._keys.prefix
            known = self._keys.range(start, prefix=True, range_end=None, limit=0)
            reader = CacheChanges(self, CacheChangeBuffer(known, self._keys.revision))
            self._readers.add(reader)
            return reader

    def wait_for_revision(self, revision: int, timeout_s: float | None = None) -> bool:
        """Waits until the cache contains all changes up to `revision`, and then returns True.

        By default the wait has no time limit. Pass the revision that a write returned to make sure that the cache
        contains that write. Raises DeadlineExceeded after `timeout_s` seconds, ClusterMismatch if another cluster
        replaces the cluster that was written to, and Closed after `close`.
        """
        validation.whole(revision, "revision")
        deadline = Deadline(timeout_s)
        reached = io.Flag()
        pauses = Backoff(1)
        with self._mutex:
            self._waiting[reached] = revision
            before, written_to = self._origin, self._watch.client_cluster_id
        try:
            while True:
                reached.clear()
                origin = self._origin
                if origin != before and (origin[0] == before[0] or origin[0] != written_to):
                    raise errors.ClusterMismatch(
                        f"revision {revision} belongs to the cluster before this one",
                        "CLUSTER_MISMATCH",
                    )
                # Revisions of different clusters can't be compared, so the cache must be watching the cluster that was
                # written to. If the write went to a new cluster that has replaced the old one, keep waiting: the cache
                # will switch to the new cluster soon.
                if self.revision >= revision and written_to in (0, origin[0]):
                    return True
                self.check_open()
                if deadline.passed:
                    raise errors.DeadlineExceeded(
                        f"the cache is at revision {self.revision} after {timeout_s} s, "
                        f"not at {revision}"
                    )
                # If the revision changed only keys outside the prefix, the watch gets no event for it. So ask the node
                # which revision the watch has reached. If the node has not applied the revision yet, the loop asks
                # again after a pause.
                self.request_progress()
                reached.wait(deadline.limit_s(pauses.next_s()))
        finally:
            with self._mutex:
                self._waiting.pop(reached, None)

    @io.shielded
    def request_progress(self) -> None:
        """Asks the node which revision it has reached. The property `revision` advances when the answer arrives."""
        if self._progress_request.begin():
            try:
                self._watch.request_progress()
            finally:
                self._progress_request.finish()

    def _apply(self, batch: EventBatch) -> list[CacheChange]:
        if batch.snapshot:
            went_back = batch.revision < self._keys.revision
            self._origin = (self._watch.cluster_id, self._origin[1] + went_back)
        changes = self._keys.apply(batch)
        for reached, revision in self._waiting.items():
            if batch.snapshot or revision <= self._keys.revision:
                reached.set()
        return changes

    def _report(self, changes: list[CacheChange]) -> None:
        for change in changes:
            self._notify("on_change", self._on_change, change)

    def _wake_all(self) -> None:
        super()._wake_all()
        with self._mutex:
            for reached in self._waiting:
                reached.set()
