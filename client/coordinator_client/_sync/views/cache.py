# Generated from coordinator_client/_async/views/cache.py by scripts/unasync.py; edit that file instead.
"""A copy of all keys with a prefix, kept up to date."""

from collections.abc import Callable, Iterator
from typing import Self

from coordinator_client import errors
from coordinator_client._model.cached_keys import CacheChange, CacheChangeBuffer, SortedKeys
from coordinator_client._model.values import EventBatch, KeyValue
from coordinator_client._sync.core.cleanup import OnFailure
from coordinator_client._sync.core.watch import Watch
from coordinator_client._sync.views.live_view import LiveView, OnError, Reader
from coordinator_client._sync.views.progress import Progress
from coordinator_common import validation

FILL_TIMEOUT_S = 60.0


class CacheChanges(Reader[CacheChange]):
    """An iterator over the changes of a cache; made by `Cache.changes`.

    The iterator starts with one change for every existing key. If a reader falls behind, the changes that it missed are
    merged into one change for each key.
    """


class Cache(LiveView[CacheChange]):
    """A copy of all keys with a prefix, updated in the background; made by `Client.cache`.

    Use it as a context manager: when the block is entered, the copy is complete, and includes all earlier writes. The
    cache always shows the keys as of a single revision, and never goes back to an older revision. While no node can be
    reached, it shows the last known keys, and `stale` is True. Reads only use memory, and never wait for the network.
    They raise Closed if the cache was never opened.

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
        self._progress = Progress("the cache", [watch])

    def restart_in_child(self) -> None:
        """Restarts the cache in a forked child; see `LiveView.restart_in_child`."""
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
        """Whether the cache gets no updates now. True before `open`, after `close`, and while it reconnects."""
        return self._worker is None or self._ended or not self._following

    # --- reads ----------------------------------------------------------------------------------

    def get(self, key: str | bytes) -> KeyValue | None:
        """Returns a cached key with its value, or None if the key does not exist.

        Raises InvalidArgument if `key` does not start with the cache's prefix.
        """
        self._check_filled()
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
        """Returns cached keys in ascending order; by default all of them.

        With `prefix`, the call returns the keys that start with `key`. With `range_end`, it returns the keys from `key`
        up to, but not including, `range_end`.

        All keys are as of one revision. `limit` is the largest number of keys to return; 0 means no limit. Raises
        InvalidArgument for a range that is not completely in the cache.
        """
        self._check_filled()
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
        self._check_filled()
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
        self._check_filled()
        with self._mutex:
            start = self._keys.prefix
            known = self._keys.range(start, prefix=True, range_end=None, limit=0)
            return self._attach(CacheChanges(self, CacheChangeBuffer(known, self._keys.revision)))

    def wait_for_revision(self, revision: int, timeout_s: float | None = None) -> bool:
        """Waits until the cache contains all changes up to `revision`, and then returns True.

        By default the wait has no time limit. Pass the revision that a write returned to make sure that the cache
        contains that write. Raises DeadlineExceeded after `timeout_s` seconds, ClusterMismatch if the cluster was
        recreated or restored from a backup after the write, and Closed after `close`.
        """
        return self._progress.wait(revision, timeout_s, self.check_open)

    def request_progress(self) -> None:
        """Asks the node which revision it has reached. The property `revision` advances when the answer arrives."""
        self._progress.request()

    def _apply(self, batch: EventBatch) -> list[CacheChange]:
        changes = self._keys.apply(batch)
        self._progress.note(self.revision, self._watch.cluster_id if batch.snapshot else None)
        return changes

    def _report(self, changes: list[CacheChange]) -> None:
        for change in changes:
            self._notify("on_change", self._on_change, change)

    def _wake_all(self) -> None:
        super()._wake_all()
        self._progress.wake_all()
