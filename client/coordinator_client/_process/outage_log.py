"""Logs when the library stops using a node or an instance, and when that ends, without repeating itself.

A thread of its own passes the lines to `logging`, which takes locks and runs code of the program. The code that notices
an outage can afford neither, because it often holds a lock or keeps sessions alive.
"""

import atexit
import contextlib
import logging
import math
import threading
from collections import deque
from collections.abc import Sequence

from coordinator_client._process import forks, greenlets, handover, signals

OUTAGES_MAX, PERIOD_S = 3, 300.0
"""At most `OUTAGES_MAX` outages of one node or instance are logged within `PERIOD_S`, so that flapping stays quiet."""
RESTART_S = 60.0
"""For this long after a node has announced its stop, its failures are expected."""

_log = logging.getLogger("coordinator_client.failover")


class _Writer:
    """The lines that wait to be logged, in their order."""

    def __init__(self) -> None:
        self._lines: deque[tuple[int, str]] = deque()
        self._mutex = signals.Mutex()
        self._waiter = threading.Lock()
        """A thread holds this lock while it waits for `_mutex`. That thread will also log the lines added meanwhile."""
        forks.register(self)
        atexit.register(self.flush)

    def restart_in_child(self) -> None:
        """Leaves the waiting lines to the parent; see `forks`."""
        self._lines.clear()
        self._waiter = threading.Lock()

    def add(self, level: int, text: str) -> None:
        """Logs a text as one line."""
        self._lines.append((level, " ".join(text.split())))
        # Under gevent or eventlet, `detach` starts a greenlet of the main thread, which signal handlers can interrupt.
        # An exception from one could leave `_waiter` locked for ever, so that lock is not used there.
        if greenlets.uses_greenlets():
            handover.detach(self.flush)
        elif not self._waiter.locked():
            handover.detach(self._flush_as_only_waiter)

    def _flush_as_only_waiter(self) -> None:
        """Calls `flush`, unless another thread is already waiting to call it.

        A slow log handler thus blocks at most two threads, however many lines there are: one logs, and one waits.
        """
        forks.check()
        waiter = self._waiter  # A fork replaces the attribute.
        if waiter.acquire(blocking=False):
            with self._mutex:
                waiter.release()
                self.flush()

    def flush(self) -> None:
        """Passes all waiting lines to the logger."""
        forks.check()
        with self._mutex:
            while self._lines:
                # The program's log filter or `LogRecord` factory may raise, for example if it expects a current web
                # request, and its log handler may call `sys.exit`. The remaining lines must still be logged.
                with contextlib.suppress(Exception, SystemExit):
                    _log.log(*self._lines.popleft())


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
            if self._is_frequent(now_s):
                return False
            self._began_s.append(now_s)
            if self._is_frequent(now_s):
                cause += f" (this keeps happening, and is logged only {OUTAGES_MAX} times in {PERIOD_S:.0f} s)"
        self._decisions.add(decision)
        writer.add(level, f"{decision}: {cause}")
        return True

    def _is_frequent(self, now_s: float) -> bool:
        return len(self._began_s) == OUTAGES_MAX and now_s < self._began_s[0] + PERIOD_S

    def end(self, now_s: float, news: str) -> None:
        """Logs the end of the outage, if its beginning was logged."""
        decisions, self._decisions = self._decisions, set()
        if decisions:
            writer.add(logging.INFO, f"{news}, as noticed after {now_s - self._began_s[-1]:.1f} s")


class NodeOutages:
    """The outages of one client's nodes. The caller holds the client's mutex."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._losses = {each: Outage() for each in endpoints}
        self._departures = {each: Outage() for each in endpoints}
        """The cases in which nothing is broken. They have a count of their own, so that they hide no loss."""
        self._left_s: dict[str, float] = {}
        """When the client left each node that has not answered since."""
        self.awaited: set[str] = set()
        """The endpoints whose next answer is logged: all after a logged outage, and then only those in `_left_s`."""

    def leave(self, endpoint: str, now_s: float, cause: str, *, harmless: bool) -> None:
        """Called when the client leaves a node. `harmless` means that the node is not broken."""
        if (
            endpoint not in self._losses
            or now_s < self._left_s.get(endpoint, -math.inf) + RESTART_S
        ):
            return
        if harmless:
            decision = f"the client leaves the node {endpoint}"
            logged = self._departures[endpoint].note(now_s, decision, cause, logging.INFO)
        else:
            logged = self._losses[endpoint].note(
                now_s, f"the client has lost the node {endpoint}", cause
            )
        if logged:
            self._left_s[endpoint] = now_s
            self.awaited = set(self._losses)

    def note_answer(self, endpoint: str, now_s: float) -> None:
        """Called when a node has served a call or a stream."""
        if endpoint not in self.awaited:
            return
        if self._left_s.pop(endpoint, None) is None:
            writer.add(logging.INFO, f"the client goes on with the node {endpoint}")
        for outages in (self._departures, self._losses):
            outages[endpoint].end(now_s, f"the node {endpoint} answers again")
        self.awaited = set(self._left_s)
