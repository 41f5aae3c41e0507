"""Lets the callers of one client take turns at a counter or a queue, where they would only defeat each other."""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from coordinator_client._async.core.deadline import Deadline
from coordinator_client._process import forks
from coordinator_client._transport import io_async as io

PATIENCE_S = 0.1
"""How long other callers leave a write to the caller that has begun it. Then they regard that caller as stuck."""


class Line:
    """The callers that wait for their turn, and what they know together.

    The line only saves work. Each write has its condition, so a caller may go ahead out of turn at any time.
    """

    def __init__(self) -> None:
        self.seen: Any = None
        """What a caller has last learned from the cluster. It may be outdated."""
        self.restart_in_child()
        forks.register(self)

    def restart_in_child(self) -> None:
        """Forgets the parent's callers in a forked child; see `forks`."""
        self.trying: dict[str, float] = {}
        """The items that callers are trying to get, each with the time until which the others leave it to them."""
        self._mutex = io.Mutex()
        self._places: deque[io.Flag] = deque()
        self._moved_at_s = 0.0

    @contextmanager
    def place(self) -> Iterator[io.Flag]:
        """Holds a place at the end of the line. The flag is set when it is the caller's turn."""
        mine = io.Flag()
        if io.interruptible():
            # A signal handler can stop its thread for any time, or call the client itself. Nobody may wait for that.
            mine.set()
            yield mine
            return
        try:
            with self._mutex:
                self._places.append(mine)
                self._call_first()
            yield mine
        finally:
            with self._mutex:
                if mine in self._places:
                    self._places.remove(mine)
                self._call_first()

    async def wait_briefly(self, mine: io.Flag, deadline: Deadline) -> None:
        """Waits for the caller's turn, at most until the deadline. A turn that takes too long is ended."""
        while not (mine.is_set() or deadline.passed):
            await mine.wait(deadline.limit_s(PATIENCE_S))
            with self._mutex:
                if self._places and io.now_s() > self._moved_at_s + PATIENCE_S:
                    self._places.popleft()
                    self._call_first()

    def _call_first(self) -> None:
        if self._places and not self._places[0].is_set():
            self._moved_at_s = io.now_s()
            self._places[0].set()
