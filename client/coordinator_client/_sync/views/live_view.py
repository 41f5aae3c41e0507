# Generated from coordinator_client/_async/views/live_view.py by scripts/unasync.py; edit that file instead.
"""The base classes of views such as `Cache` and `ServiceView`.

A view is a local copy of some keys. A watch keeps the copy up to date. A *reader* is an iterator that returns the
changes of the copy.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from coordinator_client import errors
from coordinator_client._model.values import EventBatch, Pending
from coordinator_client._process import forks, signals
from coordinator_client._sync.core import callbacks
from coordinator_client._sync.core.blocks import Iterating, Opening
from coordinator_client._sync.core.deadline import NEVER, Deadline
from coordinator_client._sync.core.watch import Watch, cleanup_of, defer_progress, next_batch
from coordinator_client._transport import io_sync as io
from coordinator_common import lazy
from coordinator_common.logs import log as _log

if TYPE_CHECKING:
    from coordinator_client._sync.views.view_saver import ViewSaver


JOIN_TIMEOUT_S = 10.0

OnError = Callable[[errors.CoordinatorError], object]


def saver_for(
    keep_in: str | os.PathLike[str] | None, title: str, prefixes: Sequence[str] = ()
) -> ViewSaver | None:
    """Returns a `ViewSaver` that stores a view in the file `keep_in`; None if `keep_in` is None."""
    if keep_in is None:
        return None
    with lazy.importing():
        from coordinator_client._services.stored_views import path_of
        from coordinator_client._sync.views.view_saver import ViewSaver
    return ViewSaver(path_of(keep_in), title, prefixes)


class Reader[Item](io.LoopBound, Iterating[Item]):
    """An iterator over the changes of a view.

    Each reader gets all changes. A reader must not be shared between threads or tasks.
    """

    def __init__(self, source: LiveView[Item], buffer: Pending[Item]) -> None:
        self._source = source
        self._buffer = buffer
        self._mutex = io.Mutex()
        self._changed = io.Flag()
        self._closed = io.Flag()

    def add(self, changes: Iterable[Item]) -> None:
        """Adds the changes of one revision."""
        with self._mutex:
            for change in changes:
                self._buffer.add(change)
        self._changed.set()

    def next(self, timeout_s: float | None = None) -> Item:
        """Returns the next change; waits for it at most `timeout_s` seconds, by default without limit.

        Raises DeadlineExceeded after `timeout_s`, and Closed once this iterator, its source (such as a `Cache`) or the
        client is closed. If the source can't be updated, this method keeps waiting, and does not raise the source's
        `error`.
        """
        deadline = NEVER if timeout_s is None else Deadline(timeout_s)
        while True:
            with self._mutex:
                self._changed.clear()
                change = self._buffer.take()
            if self._closed.is_set():
                raise errors.Closed("the iterator over changes is closed")
            if change is not None:
                return change
            self._source.check_open()
            if not self._changed.wait(deadline.left_s()):
                raise errors.DeadlineExceeded(f"nothing changed for {timeout_s} s")

    def wake(self) -> None:
        """Makes a waiting `next` check again whether it still has something to wait for."""
        self._changed.set()

    def close(self) -> None:
        """Ends the iteration."""
        self._closed.set()
        self._source.forget(self)


class LiveView[Item](Opening):
    """A copy of some keys that a watch keeps up to date in the background. Subclasses hold the copy.

    Once the view is open, the updates only end when the view or its client is closed. Until then, reading it raises
    Closed, because an empty copy would give wrong answers.
    """

    def __init__(
        self, watch: Watch, title: str, worker_name: str, on_error: OnError | None = None
    ) -> None:
        """`title` names the view in messages. `worker_name` names the thread or task that reads the watch."""
        self._watch = watch
        self._title = title
        self._worker_name = worker_name
        self._readers: weakref.WeakSet[Reader[Item]] = weakref.WeakSet()
        self._mutex = io.Mutex()
        self._closed = io.Flag()
        self._on_error = on_error
        self._error: errors.CoordinatorError | None = None
        self._filled = False
        """Whether the view has been opened, and so has a copy."""
        self._ended = False
        """Whether the watch has ended, because the view or its client was closed."""
        self._outdated = False
        """Whether the copy must be replaced by a new snapshot, because this program was forked or paused for long."""
        self._refills = 0
        """How often an outdated copy was replaced by a new snapshot."""
        defer_progress(watch)
        watch.on_served = self._note_served
        watch.on_outdated = self._note_outdated
        self._worker: io.Worker | None = None
        forks.register(self)

    def restart_in_child(self) -> None:
        """Restarts the view in a forked child (see `forks`).

        The child reads all keys again. Until they arrive, the view shows the copy that it inherited from the parent.
        """
        self._readers = weakref.WeakSet(self._readers)
        self._outdated = self._worker is not None
        if self._worker is not None and not self._ended and not self._closed.is_set():
            self._worker = io.resume_in_child(self._follow, self._worker_name)

    @property
    def stale(self) -> bool:
        """Whether the view may be missing newer changes, because no node sends changes now."""
        raise NotImplementedError

    @property
    def _following(self) -> bool:
        """Whether the copy gets updates now: a node serves the watch, and the copy is not waiting for a snapshot."""
        if not self._watch.served:
            return False
        if self._outdated:
            # Take the mutex in order to wait until a snapshot that is being applied is complete. Otherwise a caller
            # that has already seen a key of the new snapshot could be told that the copy is stale.
            with self._mutex:
                return not self._outdated
        return True

    @property
    def error(self) -> errors.CoordinatorError | None:
        """The error that currently prevents background updates; None if there is no such error.

        Examples are PermissionDenied, LoginFailed, and Unavailable if no node has answered within the client's timeout.
        A broken connection is not an error until that timeout has passed. The client keeps trying in the background,
        and catches up when the cause is gone.
        """
        return self._error

    @property
    def _state(self) -> str:
        """The state of the view in a few words, for `repr`."""
        if self._closed.is_set():
            return "closed"
        if self._ended:
            return "ended"
        if self._worker is None:
            return "not open yet"
        return "stale" if self.stale else f"at {self._watch.endpoint}"

    def _start(self) -> None:
        """Starts the background worker that reads the watch. The caller has applied the first snapshot."""
        self._watch.on_error = self._note_error
        self._filled = True
        self._worker = io.Worker(self._follow, self._worker_name)

    def _check_filled(self) -> None:
        """Raises Closed unless the view has been opened."""
        if self._filled:
            return
        self._cancel_reminder()
        raise errors.Closed(
            f"{self._title} was not opened, or could not be: use it as a context manager, or call its open()"
        )

    def close(self) -> None:
        """Stops receiving updates, and ends all iterators over changes. Reads keep returning the last known state."""
        if not self._closed.is_set():
            cleanup_of(self._watch).run(self._shut_down)

    def _shut_down(self) -> None:
        """Does the work of `close`. If this method is interrupted, it is called again in the background."""
        self._closed.set()
        self._watch.close()
        if self._worker is not None:
            self._worker.join(JOIN_TIMEOUT_S)
        self._wake_all()

    def check_open(self) -> None:
        """Raises Closed if the view was not opened, or if it or its client was closed."""
        if self._closed.is_set():
            raise errors.Closed(f"{self._title} is closed")
        if self._ended:
            raise errors.Closed(f"the client of {self._title} is closed")
        self._check_filled()

    def _attach[ReaderT: Reader[Any]](self, reader: ReaderT) -> ReaderT:
        """Sends all further changes to the reader, and returns it. The caller holds the mutex."""
        self._readers.add(reader)
        return reader

    def forget(self, reader: Reader[Item]) -> None:
        """Sends no more changes to the reader."""
        with self._mutex:
            self._readers.discard(reader)
        reader.wake()

    def _follow(self) -> None:
        try:
            while True:
                batch = next_batch(self._watch, NEVER)
                with self._mutex:
                    changes = self._apply(batch)
                    if self._outdated and batch.snapshot:
                        self._refills += 1
                        self._outdated = False
                    for reader in list(self._readers) if changes else ():
                        reader.add(changes)
                self._report(changes)
        except errors.Closed:
            signals.pass_on()
        finally:
            self._ended = True
            self._wake_all()

    def _note_error(self, error: errors.CoordinatorError) -> None:
        """Called after each failed attempt to resume the watch. Consecutive errors of one type are reported once."""
        if type(error) is not type(self._error):
            self._error = error
            _log.error("%s is not updated now, trying again: %s", self._title, error)
            self._notify("on_error", self._on_error, error)

    def _note_outdated(self) -> None:
        self._outdated = True
        self._note_served(False)

    def _note_served(self, served: bool) -> None:
        """Called with True when a node begins to send changes, and with False when that node is lost."""
        if served and self._error is not None:
            self._error = None
            _log.info("%s is updated again", self._title)

    def _notify(self, name: str, callback: Callable[[Any], object] | None, news: Any) -> None:
        """Calls one of the program's callbacks. An exception from the callback is logged, not raised."""
        if callback is not None:
            callbacks.notify(f"{name} of {self._title}", callback, news)

    def _apply(self, batch: EventBatch) -> list[Item]:
        """Applies a batch of the watch to the copy, and returns the changes. The caller holds the mutex."""
        raise NotImplementedError

    def _report(self, changes: list[Item]) -> None:
        """A hook for subclasses, which is called after every batch while the mutex is not held."""

    def _wake_all(self) -> None:
        """Wakes everything that waits for changes, so that it checks whether the view has ended."""
        with self._mutex:
            for reader in list(self._readers):
                reader.wake()
