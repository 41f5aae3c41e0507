# Generated from coordinator_client/_async/core/pacing.py by scripts/unasync.py; edit that file instead.
"""Lets many callers start a few at a time, so that other calls of the same client don't wait behind all of them.

The client uses this for new service registrations.
"""

import math

from coordinator_client._process import forks
from coordinator_client._transport import io_sync as io

AT_ONCE_MAX = 64
STALL_S = 1.0
"""How long waiting callers wait for any running caller to succeed. After this time, they all start.

So if no node is reachable, the callers fail together instead of one after the other.
"""


class Pacing:
    """Limits how many callers run at a time.

    Callers start in the order in which they call `begin`, and then have to call `finish`.
    """

    def __init__(self) -> None:
        self._mutex = io.Mutex()
        self._running = 0
        self._waiting: dict[io.Flag, None] = {}
        self._succeeded_s = io.now_s()
        """When a caller last succeeded, or when a caller began while no other was running, whichever is later."""
        forks.register(self)

    def restart_in_child(self) -> None:
        """Called in the child process after a fork. Forgets all callers, which exist only in the parent."""
        self._running, self._waiting = 0, {}

    def begin(self, limit_s: float = math.inf) -> None:
        """Waits until the caller may start, at most `limit_s` seconds."""
        until_s = io.now_s() + limit_s
        with self._mutex:
            if not self._running:
                self._succeeded_s = io.now_s()
            if self._running < AT_ONCE_MAX:
                self._running += 1
                return
            turn = io.Flag()
            self._waiting[turn] = None
        try:
            while (left_s := min(self._succeeded_s + STALL_S, until_s) - io.now_s()) > 0:
                if turn.wait(left_s):
                    return
        except BaseException:
            self._start(turn)
            self.finish(succeeded=False)
            raise
        self._start(turn)

    def _start(self, turn: io.Flag) -> None:
        """Counts a caller as running after it has stopped waiting, unless `finish` has just done so."""
        with self._mutex:
            if turn in self._waiting:
                del self._waiting[turn]
                self._running += 1

    def finish(self, *, succeeded: bool = True) -> None:
        """Lets the next caller start."""
        with self._mutex:
            if succeeded:
                self._succeeded_s = io.now_s()
            if self._waiting and self._running <= AT_ONCE_MAX:
                turn = next(iter(self._waiting))
                del self._waiting[turn]
                turn.set()
            else:
                self._running -= 1
