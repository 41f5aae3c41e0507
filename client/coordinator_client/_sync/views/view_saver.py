# Generated from coordinator_client/_async/views/view_saver.py by scripts/unasync.py; edit that file instead.
"""Saves the keys of a view, such as a ServiceView or a LiveConfig, to a file whenever they change.

A view is a local copy of some of the cluster's keys. With the file, a program can start while no node can be reached.
"""

import functools
from collections.abc import Sequence
from pathlib import Path

from coordinator_client._model.values import EventBatch
from coordinator_client._process import forks, signals
from coordinator_client._services import stored_views
from coordinator_client._services.stored_views import KeyCopy, StoredView
from coordinator_client._transport import io_sync as io
from coordinator_common.logs import log as _log

SAVE_PAUSE_S = 1.0
"""The shortest time between two writes of the file."""
SAVE_SHARE_MAX = 0.05
"""The largest fraction of the time that is spent on writing the file. So a large view is written less often."""
JOIN_TIMEOUT_S = 10.0


class ViewSaver:
    """Writes the keys of a view to a file in the background, some time after they changed."""

    def __init__(self, path: Path, service: str, prefixes: Sequence[str] = ()) -> None:
        """Creates a saver that writes to `path`; see `stored_views` for the format.

        `service` is a name for the file's content, such as the name of a service. `prefixes` are the prefixes of the
        keys that the file contains.
        """
        self._path = path
        self._service = service
        self._prefixes = prefixes
        self._keys = KeyCopy(service)
        self._mutex = io.Mutex()
        self._changed = io.Flag()
        self._stop = io.Flag()
        self._failing = False
        self._version = 0
        """The version of the keys in memory, which increases with every batch."""
        self._saved_version = 0
        """The version that the file contains."""
        self._worker: io.Worker | None = None
        forks.register(self)

    def restart_in_child(self) -> None:
        """Restarts the background worker in a forked child; see `forks`."""
        if self._worker is not None and not self._stop.is_set():
            self._worker = io.resume_in_child(self._run, f"coordinator-keep-{self._service}")

    def load(self) -> StoredView | None:
        """Returns the content of the file; None if the file is missing or can't be used."""
        return io.run_blocking(
            functools.partial(stored_views.load, self._path, self._service, self._prefixes)
        )

    def note(self, batch: EventBatch) -> None:
        """Applies a batch of the watch to the keys, which are written to the file later."""
        with self._mutex:
            self._keys.apply(batch)
            self._version += 1
        self._changed.set()

    def start(self) -> None:
        """Starts to write in the background."""
        self._worker = io.Worker(self._run, f"coordinator-keep-{self._service}")

    def close(self) -> None:
        """Writes the last changes, and stops the background worker."""
        self._stop.set()
        self._changed.set()
        if self._worker is not None:
            self._worker.join(JOIN_TIMEOUT_S)

    def _run(self) -> None:
        while not self._stop.is_set():
            self._changed.wait()
            began_s = io.now_s()
            self._save()
            pause_s = (io.now_s() - began_s) / SAVE_SHARE_MAX
            self._stop.wait(max(SAVE_PAUSE_S, pause_s))
        self._save()

    def _save(self) -> None:
        with self._mutex:
            if not self._changed.is_set():
                return
            self._changed.clear()
            if self._version == self._saved_version:
                return
            view, version = self._keys.view(), self._version
        try:
            io.run_blocking(functools.partial(stored_views.save, self._path, view))
        except (OSError, stored_views.Unstorable) as error:
            signals.pass_on()
            if not self._failing:
                _log.warning(
                    "the view of %s can't be kept in %s: %s", self._service, self._path, error
                )
            self._failing = True
        else:
            self._failing = False
            self._saved_version = version
