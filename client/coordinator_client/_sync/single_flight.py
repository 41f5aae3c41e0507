# Generated from coordinator_client/_async/single_flight.py by scripts/unasync.py; edit that file instead.
"""One caller does something that others want, too, and these wait until it is done."""

from __future__ import annotations

from coordinator_client._process import forks
from coordinator_client._transport import io_sync as io


class SingleFlight:
    """Lets one of its callers at a time do something.

    The one for which `begin` returns True does it, and then calls `finish`. The others `wait`, and then look whether
    there is still something to do.
    """

    def __init__(self) -> None:
        self._mutex = io.Mutex()
        self._running = False
        self._finished = io.Flag()
        forks.register(self)

    def restart_in_child(self) -> None:
        """See `forks`: the caller that was at it is in the parent."""
        self._running = False

    def begin(self) -> bool:
        """Returns whether the caller is the one to do it, which then has to call `finish`."""
        with self._mutex:
            if self._running:
                return False
            self._running = True
            self._finished.clear()
            return True

    def finish(self) -> None:
        """Wakes those who wait, and lets one of them begin."""
        # In one step: if another caller began in between, its `clear` would come before this `set`, and nobody would
        # wait for it.
        with self._mutex:
            self._running = False
            self._finished.set()

    def wait(self, timeout_s: float | None = None) -> bool:
        """Waits until the caller that began has finished, at most `timeout_s` seconds; returns whether it has."""
        return self._finished.wait(timeout_s)
