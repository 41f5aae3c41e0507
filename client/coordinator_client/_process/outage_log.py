"""Logs when the library stops using a node or an instance, and when that ends, without repeating itself.

A thread of its own passes the lines to the program's log handlers. These may block, or call the library, and the code
that notices an outage often holds a lock or keeps sessions alive.
"""

from __future__ import annotations

import atexit
import logging
from collections import deque
from collections.abc import Sequence

from coordinator_client._process import forks, handover, signals

OUTAGES_MAX, PERIOD_S = 3, 300.0
"""Of a node or instance that keeps failing and recovering, only this many outages are logged in this time."""

_log = logging.getLogger("coordinator_client.failover")


class _Writer:
    """The log records that wait for the handlers, in their order."""

    def __init__(self) -> None:
        self._records: deque[logging.LogRecord] = deque()
        self._mutex = signals.Mutex()
        forks.register(self)
        atexit.register(self.flush)

    def restart_in_child(self) -> None:
        """Leaves the waiting records to the parent; see `forks`."""
        self._records.clear()

    def add(self, level: int, text: str) -> None:
        """Logs a text as one line."""
        if _log.isEnabledFor(level):
            line = " ".join(text.split())
            self._records.append(_log.makeRecord(_log.name, level, __file__, 0, line, (), None))
            handover.detach(self.flush)

    def flush(self) -> None:
        """Returns when the handlers have got all records."""
        forks.check()
        with self._mutex:
            while self._records:
                _log.handle(self._records.popleft())


writer = _Writer()


class Outage:
    """Whether one node or instance is logged as failed."""

    def __init__(self) -> None:
        self._began_s: deque[float] = deque(maxlen=OUTAGES_MAX)
        self._decisions: set[str] = set()
        """What was logged about the present outage. It is empty if there is none."""

    def note(self, now_s: float, decision: str, cause: str, level: int = logging.WARNING) -> bool:
        """Logs a decision, unless this outage has already led to it; returns whether it was logged."""
        if decision in self._decisions:
            return False
        if not self._decisions:
            if len(self._began_s) == OUTAGES_MAX and now_s < self._began_s[0] + PERIOD_S:
                return False
            self._began_s.append(now_s)
        self._decisions.add(decision)
        writer.add(level, f"{decision}: {cause}")
        return True

    def end(self, now_s: float, news: str) -> bool:
        """Logs the end of the outage, if its beginning was logged; returns whether it was."""
        decisions, self._decisions = self._decisions, set()
        if decisions:
            writer.add(logging.INFO, f"{news}, after {now_s - self._began_s[-1]:.1f} s")
        return bool(decisions)


class NodeOutages:
    """The outages of one client's nodes. The caller holds the client's mutex."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._outages = {each: Outage() for each in endpoints}
        self._lost: set[str] = set()
        self.awaited: set[str] = set()
        """The endpoints whose next answer is logged: all after a loss, and from then on only the lost ones."""

    def lose(self, endpoint: str, now_s: float, cause: str, *, planned: bool) -> None:
        """Called when the client leaves a node. `planned` means that the node is being shut down."""
        level = logging.INFO if planned else logging.WARNING
        outage = self._outages.get(endpoint)
        if outage and outage.note(now_s, f"the client has lost the node {endpoint}", cause, level):
            self._lost.add(endpoint)
            self.awaited = set(self._outages)

    def note_answer(self, endpoint: str, now_s: float) -> None:
        """Called when a node has served a call or a stream."""
        if endpoint not in self.awaited:
            return
        if not self._outages[endpoint].end(now_s, f"the node {endpoint} answers again"):
            writer.add(logging.INFO, f"the client goes on with the node {endpoint}")
        self._lost.discard(endpoint)
        self.awaited = self._lost.copy()
