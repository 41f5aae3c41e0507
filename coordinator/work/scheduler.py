"""Gives the work for clients a time budget in each turn (iteration) of the event loop.

Work is done at once while the turn has time left. The remaining work waits in queues, one for each user and kind of
work, which are served round-robin. Consensus and keep-alives never wait here, so they run in every turn. A user whose
queues have grown too long is told to try again later.

Watches are counted apart from other requests. If too many new or resumed watches wait, only new streams of watches and
subscriptions are refused. If too many other requests wait, these streams are still accepted. A refusal over HTTP waits
for its turn, and the request is served after all if there is room by then.

    if not scheduler.has_time():
        await scheduler.turn(user, Kind.REQUESTS)

Long work uses the scheduler through `steps.TimeSlicer`.
"""

import asyncio
import enum
import math
from collections import OrderedDict, deque
from collections.abc import Callable
from contextvars import Context, copy_context
from time import perf_counter
from typing import Any, Self

from coordinator.errors import RequestError, Status
from coordinator.limit_log import report_shedding
from coordinator.thresholds import LAG_S

TURN_S = 0.004
"""The time budget for clients' work in one turn of the event loop. Work that has begun is not interrupted."""
BACKLOG_FACTOR = 3
"""Determines how far the time budget grows beyond `TURN_S` while the queues have a backlog.

The budget is then this multiple of the time that the loop has spent on other work since it last served the queues.
"""
TURN_S_MAX = 0.04
TURNS_PER_ELECTION = 15
"""The budget never exceeds `TURN_S_MAX`, or the shortest election timeout divided by `TURNS_PER_ELECTION`."""
SLICE_S = 0.002
"""The length of a slice, which is the time for which one queue is served before the next queue."""
OVERRUN_S = 0.016
"""Once a turn has exceeded its budget by this much, even small requests wait to be parsed.

Input that may be a keep-alive is still parsed at once.
"""

READ_WAIT_S_MAX = 1.0
"""A user's new reads and watches are refused while they would have to wait for longer than this."""
WAIT_S_MAX = 2.5
"""All new requests of a user are refused while they would have to wait for longer than this."""
EXCESS_PER_SLICE = 4
"""The maximum number of requests refused in one slice.

A time limit is not enough for refusals, because most of their cost arises later, when the clients retry.
"""

DELAY_S_MAX = 0.05
"""When a queue's speed is measured, a delay from other work or a process pause counts as at most this long."""
DECAY = 0.95
"""The weight of earlier slices in the moving average of a queue's speed."""
SLICES_MIN = 8
"""A queue's speed is only estimated after this many slices, so that a single slow slice causes no refusals."""


class Kind(enum.IntEnum):
    """Kinds of work. Each has its own queue, so that a backlog of one kind does not hold up the others."""

    HANDSHAKES = enum.auto()
    """Computing a step of a TLS handshake."""
    INPUT = enum.auto()
    """Parsing what a connection has received."""
    REQUESTS = enum.auto()
    """Beginning a request."""
    WATCHES = enum.auto()
    """Beginning a stream of watches or subscriptions, or a new watch."""
    RESUMED = enum.auto()
    """Resuming a watch that its client had open before."""
    READS = enum.auto()
    """Answering a read, once this member's state is recent enough for it."""
    EVENTS = enum.auto()
    """Sending new changes to a subscriber."""
    LONG = enum.auto()
    """Slices of listings, snapshots, replays and other long work."""
    LOCKED = enum.auto()
    """Continuing with a `TurnLock` that has become free."""
    EXCESS_READS = enum.auto()
    """Refusing a read; see `Scheduler.refuse_slowly`."""
    EXCESS_WRITES = enum.auto()
    """Refusing any other request, such as a write or a keep-alive."""


_EXCESS = (Kind.EXCESS_READS, Kind.EXCESS_WRITES)
_OF_READS = (Kind.READS, Kind.LONG)
_AHEAD = {
    Kind.REQUESTS: (Kind.REQUESTS, *_OF_READS),
    Kind.WATCHES: (Kind.WATCHES, Kind.RESUMED, *_OF_READS),
}
"""Maps the queue that a new request enters first to all queues in which that request may have to wait."""
_BACKLOG_S = {
    Kind.INPUT: READ_WAIT_S_MAX,
    Kind.REQUESTS: LAG_S,
    Kind.READS: LAG_S,
    Kind.LONG: READ_WAIT_S_MAX / 2,
}
"""The waiting times, by kind of work, above which the time budget grows.

A backlog of watches doesn't enlarge the budget. When many clients reconnect at once, the loop needs the time for their
keep-alives.
"""


class Turn[ValueT](asyncio.Future[ValueT]):
    """A future whose first callback runs within the scheduler, so that the scheduler can measure its duration.

    If a task awaits the future, that callback is the task's next step. Cancel the future to leave the queue.
    """

    value: ValueT
    """The result that `give` will set."""
    _first: tuple[Callable[[Any], object], Context] | None = None

    def add_done_callback(
        self, fn: Callable[[Self], object], /, *, context: Context | None = None
    ) -> None:
        context = copy_context() if context is None else context
        # The callback is also registered in the usual way, in case the future is cancelled or gets an exception.
        super().add_done_callback(fn, context=context)
        if self._first is None:
            self._first = fn, context

    def cancel(self, msg: Any | None = None) -> bool:
        # Drop the callback, which would form a reference cycle through the traceback of its task.
        self._first = None
        return super().cancel(msg)

    def give(self) -> None:
        """Sets the result, and calls the callback. Must not be called by a task."""
        first, self._first = self._first, None
        if self.done():
            return
        waits = first is not None and self.remove_done_callback(first[0])
        self.set_result(self.value)
        if first is not None and waits:
            first[1].run(first[0], self)


class _Queue:
    """The waiting work of one user and kind."""

    __slots__ = ("_passed_s", "_pieces", "_served_at", "_slices", "turns")

    def __init__(self) -> None:
        self.turns: deque[Turn[Any]] = deque()
        self._slices = 0
        self._passed_s = self._pieces = self._served_at = 0.0

    @property
    def wait_s(self) -> float:
        """How long new work would wait, at the recent speed."""
        return len(self.turns) * self._passed_s / self._pieces if self._slices > SLICES_MIN else 0.0

    def served(self, pieces: int, now: float, passed_s_max: float) -> None:
        """Updates the queue's speed after a slice. The measured time includes the loop's other work between slices."""
        if self._slices:
            self._passed_s = self._passed_s * DECAY + min(now - self._served_at, passed_s_max)
            self._pieces = self._pieces * DECAY + pieces
        self._slices, self._served_at = self._slices + 1, now


class Scheduler:
    """The scheduler of one event loop; see `current_scheduler`."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._context = copy_context()
        self.queues: OrderedDict[tuple[str, Kind], _Queue] = OrderedDict()
        """The queues in the order in which they are served. Other classes may only test whether there are any."""
        self._later: list[tuple[str, Kind, Turn[Any], Any]] | None = None
        """The work added while the queues are being served, which waits for the next turn. None at other times."""
        self._scheduled = False
        self._ends_at = self._slice_ends_at = 0.0
        self._budget_given = False
        """Whether this turn of the loop may already have had its time budget, so `has_time` must not start another."""
        self._budget_s_max = TURN_S_MAX
        self._left_at = 0.0
        """When the queues were last served."""
        self.worked_s = 0.0
        """The total seconds spent running queued work. Each slice counts as at most `DELAY_S_MAX`."""

    def fit_to_elections(self, timeout_s: float) -> None:
        """Keeps the budget far below the shortest election timeout."""
        self._budget_s_max = min(timeout_s / TURNS_PER_ELECTION, TURN_S_MAX)

    def has_time(self) -> bool:
        """Returns whether a piece of work may begin at once."""
        now = perf_counter()
        if now < self._ends_at:
            return True
        if self._budget_given:
            return False
        # Start the budget when it is first needed. Starting it at the beginning of every turn would cost one callback
        # per turn. As a result, a turn may also use time that is left over from an earlier turn's budget.
        self._ends_at, self._budget_given = now + TURN_S, True
        self._schedule()
        return True

    def may_go_on(self) -> bool:
        """Returns whether work that has several pieces may begin the next one. Queued work has only its slice."""
        return self.has_time() if self._later is None else perf_counter() < self._slice_ends_at

    def is_overrun(self) -> bool:
        """Returns whether this turn is far beyond its budget, as when thousands of clients arrive at once."""
        return not self.has_time() and perf_counter() > self._ends_at + OVERRUN_S

    def turn(self, user: str, kind: Kind, value: Any = None) -> Turn[Any]:
        """Returns a future that gets the result `value` when the caller may run, in a later turn of the loop."""
        turn: Turn[Any] = Turn(loop=self._loop)
        self.release(user, kind, turn, value)
        return turn

    def release[ValueT](self, user: str, kind: Kind, turn: Turn[ValueT], value: ValueT) -> None:
        """Queues an existing future, whose work has become ready to run. At its turn, it gets the result `value`."""
        if self._later is not None:
            self._later.append((user, kind, turn, value))
        else:
            self._add(user, kind, turn, value)

    def hand_over(self, turn: Turn[None], user: str) -> None:
        """Queues the next holder of a lock, which may still run in this turn of the loop."""
        self._add(user, Kind.LOCKED, turn, None)

    def _add[ValueT](self, user: str, kind: Kind, turn: Turn[ValueT], value: ValueT) -> None:
        turn.value = value
        queue = self.queues.get((user, kind))
        if queue is None:
            queue = self.queues[user, kind] = _Queue()
            self._schedule()
        queue.turns.append(turn)

    # --- too much work ------------------------------------------------------------------------------

    def admit(self, user: str, *, reads: bool = False) -> None:
        """Raises RequestError if a new request would wait for too long. Call it before the request has any effect."""
        if wait_ms := self.retry_after_ms(user, reads=reads):
            report_shedding("requests", user)
            raise overloaded(wait_ms)

    async def refuse_slowly(self, user: str, *, reads: bool) -> None:
        """Refuses a request as `admit` does, but first makes the refusal wait in a queue.

        Without the wait, clients that retry at once would use up the loop's time. Use this method for a request that
        blocks its connection and has not passed the `REQUESTS` queue yet.
        """
        if self.retry_after_ms(user, reads=reads) or self.retry_after_ms(user):
            await self.turn(user, Kind.EXCESS_READS if reads else Kind.EXCESS_WRITES)
            self.admit(user, reads=reads)
            self.admit(user)

    def retry_after_ms(self, user: str, start: Kind = Kind.REQUESTS, *, reads: bool = False) -> int:
        """Returns after how many milliseconds a new request should be retried, or 0 if it may be queued now.

        `start` is the first queue in which the request would wait.
        """
        if not self.queues:
            return 0
        kinds, most_s = (_OF_READS, READ_WAIT_S_MAX) if reads else (_AHEAD[start], WAIT_S_MAX)
        for kind in kinds:
            if (wait_s := self.wait_s(user, kind)) > most_s:
                return round(1000 * wait_s)
        return 0

    def wait_s(self, user: str, kind: Kind) -> float:
        """Returns how long new work would wait in a queue."""
        queue = self.queues.get((user, kind))
        return 0.0 if queue is None else queue.wait_s

    @property
    def delays_requests(self) -> bool:
        """Whether the backlog may delay or refuse keep-alives that use HTTP or share a busy connection."""
        return any(
            kind is Kind.INPUT
            or (kind in (Kind.REQUESTS, Kind.WATCHES, Kind.EXCESS_WRITES) and queue.wait_s > LAG_S)
            or (kind in _OF_READS and queue.wait_s > WAIT_S_MAX)
            for (_, kind), queue in self.queues.items()
        )

    # --- serving the queues -------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._serve, context=self._context)

    def _serve(self) -> None:
        self._scheduled = False
        queues = self.queues
        if queues:
            now = perf_counter()
            self._ends_at, self._budget_given = now + self._budget_s(now), True
            later = self._later = []
            try:
                while queues and now < self._ends_at:
                    now = self._serve_next(now)
            finally:
                self._later, self._left_at = None, now
                for each in later:
                    self._add(*each)
                if queues:
                    self._schedule()
            # Work that now starts without queueing gets at most `TURN_S`, even if more of an enlarged budget is left.
            self._ends_at = min(self._ends_at, now + TURN_S)
        self._budget_given = bool(queues)

    def _budget_s(self, now: float) -> float:
        """Returns this turn's budget, which grows while the queues have a backlog.

        Connections are accepted, and requests are parsed and refused, outside the queues. With a fixed budget, that
        work would leave little time for the queued requests.
        """
        grown_s = min(BACKLOG_FACTOR * (now - self._left_at), self._budget_s_max)
        grows = grown_s > TURN_S and any(
            queue.wait_s > _BACKLOG_S.get(kind, math.inf)
            for (_, kind), queue in self.queues.items()
        )
        return grown_s if grows else TURN_S

    def _serve_next(self, began: float) -> float:
        """Runs work from the next queue for one slice, and returns the time at which it stopped."""
        key, queue = next(iter(self.queues.items()))
        turns, pieces = queue.turns, 0
        now = began
        ends_at = self._slice_ends_at = min(began + SLICE_S, self._ends_at)
        pieces_max = EXCESS_PER_SLICE if key[1] in _EXCESS else math.inf
        while turns and now < ends_at and pieces < pieces_max:
            try:
                turns.popleft().give()
            except Exception as error:
                self._loop.call_exception_handler(
                    {"message": "scheduled work failed", "exception": error}
                )
            now, pieces = perf_counter(), pieces + 1
        self.worked_s += min(now - began, DELAY_S_MAX)
        if turns:
            queue.served(pieces, now, len(self.queues) * SLICE_S + DELAY_S_MAX)
            self.queues.move_to_end(key)
        else:
            del self.queues[key]
        return now


_schedulers: dict[asyncio.AbstractEventLoop, Scheduler] = {}


def current_scheduler() -> Scheduler:
    """Returns the scheduler of the running event loop."""
    loop = asyncio.get_running_loop()
    scheduler = _schedulers.get(loop)
    if scheduler is None:
        for closed in [each for each in list(_schedulers) if each.is_closed()]:
            _schedulers.pop(closed, None)
        scheduler = _schedulers[loop] = Scheduler(loop)
    return scheduler


def overloaded(retry_after_ms: int) -> RequestError:
    """Returns the error for a request that is refused because too much work waits."""
    return RequestError(
        Status.UNAVAILABLE,
        "OVERLOADED",
        "this member is overloaded; try again later, or on another one",
        {"applied": "no", "retry_after_ms": str(retry_after_ms)},
    )
