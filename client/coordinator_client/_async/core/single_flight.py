"""Lets one caller do work that several callers need, while the others wait until it is done."""

from coordinator_client._process import forks
from coordinator_client._transport import io_async as io


class SingleFlight:
    """Lets only one caller at a time do a piece of work.

    The caller for which `begin` returns True does the work, and then calls `finish`. The other callers `wait`, and then
    check whether the work is still needed.
    """

    def __init__(self) -> None:
        self._mutex = io.Mutex()
        self._running = False
        self._finished = io.Flag()
        forks.register(self)

    def restart_in_child(self) -> None:
        """Called in the child process after a fork. Forgets the work in progress, which stays with the parent."""
        self._running = False

    def begin(self) -> bool:
        """Returns whether this caller is to do the work. If so, it has to call `finish` afterwards."""
        with self._mutex:
            if self._running:
                return False
            self._running = True
            self._finished.clear()
            return True

    def finish(self) -> None:
        """Wakes the waiting callers, and lets one of them begin."""
        # Give up the work and set the flag in one step, under the mutex. If another caller began in between, its
        # `clear` would come before this `set`. The flag would then stay set, and nobody would wait for that caller.
        with self._mutex:
            self._running = False
            self._finished.set()

    async def wait(self, timeout_s: float | None = None) -> bool:
        """Waits until the caller that began has finished, at most `timeout_s` seconds; returns whether it has."""
        return await self._finished.wait(timeout_s)
