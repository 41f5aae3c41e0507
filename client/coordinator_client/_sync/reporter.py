# Generated from coordinator_client/_async/reporter.py by scripts/unasync.py; edit that file instead.
"""Reports to the cluster how a program fares with its configuration, so that operators see it."""

from __future__ import annotations

import random
import secrets
from collections.abc import Callable

from coordinator_client import errors
from coordinator_client._process import forks, signals
from coordinator_client._sync.session import Session
from coordinator_client._transport import io_sync as io
from coordinator_common.logs import log as _log

RETRY_S = 10.0
JOIN_TIMEOUT_S = 10.0
ROUTINE_DELAY_S = 3.0
"""The longest wait before a routine report, so that programs don't all write while a change reaches them."""
ROUTINE_JOIN_TIMEOUT_S = 1.0


class Reporter:
    """Writes a key while there is something to report. It belongs to a session, so it ends with the program."""

    def __init__(
        self,
        prefix: str,
        make_session: Callable[[Callable[[Session], None]], Session],
        *,
        routine: bool = False,
    ) -> None:
        """`prefix`: that of the key. `make_session` takes a function that is called when the session is lost.

        `routine`: reports are written a little later, and not at all if the user lacks the right.
        """
        self._prefix = prefix
        self._key = prefix + secrets.token_hex(8)
        self._routine = routine
        self._make_session = make_session
        self._session: Session | None = None
        self._report: bytes | None = None
        self._changed = io.Flag()
        self._stop = io.Flag()
        self._refused = False
        self._worker: io.Worker | None = None
        forks.register(self)

    def restart_in_child(self) -> None:
        """See `forks`: the session is that of the parent, and so is its report."""
        self._key = self._prefix + secrets.token_hex(8)
        self._session = None
        self._worker = None
        self._changed.clear()

    def note(self, report: bytes | None) -> None:
        """Reports something, or nothing any more."""
        if report is None and self._worker is None:
            return
        self._report = report
        self._changed.set()
        if self._worker is None and not self._stop.is_set():
            self._worker = io.Worker(self._run, "coordinator-config-report")

    def close(self) -> None:
        """Removes the report."""
        self._stop.set()
        self._changed.set()
        if self._worker is not None:
            self._worker.join(ROUTINE_JOIN_TIMEOUT_S if self._routine else JOIN_TIMEOUT_S)

    def _run(self) -> None:
        try:
            self._keep_written()
        finally:  # `close` cancels it if a write takes too long.
            self._end()

    def _keep_written(self) -> None:
        while not self._stop.is_set():
            if self._routine and self._stop.wait(random.uniform(0.3, 1) * ROUTINE_DELAY_S):
                break
            self._changed.clear()
            try:
                self._write(self._report)
                pause_s = None
            except errors.CoordinatorError as error:
                signals.pass_on()
                if isinstance(error, errors.Closed):
                    break
                if self._routine:
                    _log.info("the version of the configuration can't be reported: %s", error)
                    if isinstance(error, errors.PermissionDenied):
                        break
                elif not self._refused:
                    _log.warning("a fault of the configuration can't be reported: %s", error)
                self._refused = True
                pause_s = RETRY_S
            if not self._stop.is_set():
                self._changed.wait(pause_s)

    def _write(self, report: bytes | None) -> None:
        if report is None:
            self._end()
            return
        if self._session is None or self._session.lost.is_set():
            self._session = self._make_session(lambda session: self._changed.set()).open()
        self._session.put(self._key, report)
        self._refused = False

    def _end(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            session.close(timeout_s=1.0)
