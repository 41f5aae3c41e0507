"""Decides whether this member is current or stale, and fails the requests that need a current member.

A member is *current* at a moment when it has applied everything that is committed. It becomes *stale* when it has not
been current for longer than elections take.

A stale member is *behind* if it knows that the other members make progress without it. It then immediately fails all
requests that need a current member, because the others can serve its clients.

A stale member that merely hears nothing from the others can't tell whether it alone is cut off, or all members are. So
it holds a request for a while if an error would harm the client, for example by costing it a lock. This is the *stale
wait*.
"""

import asyncio
import math
from collections.abc import Callable
from types import TracebackType

from coordinator.consensus.interface import Consensus, Role
from coordinator.errors import ENDED_BY_SERVER, RequestError, Status
from coordinator.settings.core import Timing
from coordinator.thresholds import (
    BEHIND_ELECTIONS,
    DISK_HANGS_ELECTIONS,
    STALE_ELECTIONS,
    STALE_WAIT_S,
)
from coordinator.work.lateness import Lateness


class NotCurrent(RequestError):
    """This member is stale, so the client should use another one."""

    def __init__(self, *, behind: bool) -> None:
        message = (
            "this member can't keep up with its cluster: use another one"
            if behind
            else "this member is cut off from a majority of its cluster"
        )
        reason = "BEHIND" if behind else "NO_LEADER"
        super().__init__(Status.UNAVAILABLE, reason, message, {"applied": "no"})


class StaleWaitDeadline(float):
    """A deadline that asks for the stale wait.

    A write or linearizable read with such a deadline waits even on a stale member, unless the member is behind.

    A keep-alive with such a deadline waits as long as `Node.stale_wait_s` allows.
    """

    __slots__ = ()


StaleWait = Callable[[], float]
"""A function that returns how stale the member may become, in seconds, before a waiting request must fail.

It is only called while the member is stale.
"""


class Freshness:
    """Tracks whether this member's state is recent enough to answer clients on behalf of the cluster."""

    def __init__(self, timing: Timing, lateness: Lateness) -> None:
        self.stale = asyncio.Event()
        """Set while this member is stale: it has not been current for longer than elections take, or has dropped out.

        A member drops out of replication when its disk is nearly full; see `Consensus.drop_out`.
        """
        self.behind = False
        """Whether this member is stale while the others make progress, so that they can offer a newer state."""
        self.stale_wait_over = False
        """Whether the stale wait has ended for all requests.

        It ends when this member is behind, or has been stale for `STALE_WAIT_S`.
        """
        self.known_current = False
        """If True, `may_have_missed_changes` would return False, so callers can save that call.

        After a start, this flag may stay False for a moment although the member is already current.
        """
        self._election_s = timing.election_timeout_ms_max / 1000
        self._heartbeat_s = timing.heartbeat_ms / 1000
        self.limit_s = STALE_ELECTIONS * self._election_s
        """The staleness (`age_s`), in seconds, at which this member becomes stale."""
        self._hang_s = DISK_HANGS_ELECTIONS * self._election_s
        self._loop = asyncio.get_running_loop()
        self._consensus: Consensus | None = None
        self._started_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._lateness = lateness
        lateness.on_lag(self._lagged)
        self._paused_at = -math.inf
        """When this process last resumed from a pause that was longer than an election timeout."""
        self._spared_until: float | None = None
        """The time until which this member may catch up after a pause without counting as stale.

        None if it has not been paused since it was last current.
        """
        self._others_index, self._others_at = 0, 0.0
        """A log index that another member has applied, and the time at which this member learned of it."""
        self._problem = "it knows no leader"
        self._changed = asyncio.Event()
        self._callbacks: list[Callable[[], None]] = []
        self._requiring: dict[_Required, None] = {}
        self._kept: dict[_Required, asyncio.TimerHandle] = {}
        """The blocks of code under `required` that are in their stale wait, each with the timer for its next check."""

    def start(self, consensus: Consensus) -> None:
        """Begins to track the staleness that `consensus` reports. The consensus engine must have started."""
        self._consensus, self._started_at = consensus, self._loop.time()
        self.update()

    def stop(self) -> None:
        """Stops tracking, so that `stale` and `behind` keep their last values. Idempotent."""
        self._consensus = None
        if self._timer is not None:
            self._timer.cancel()

    @property
    def age_s(self) -> float | None:
        """The staleness: how many seconds ago this member was last known to be current.

        None if the member has not been current since it started.
        """
        return None if self._consensus is None else self._consensus.condition.staleness_s

    @property
    def age_s_min(self) -> float:
        """Like `age_s`, but if the staleness is unknown, the time since this member started."""
        age_s = self.age_s
        return self._loop.time() - self._started_at if age_s is None else age_s

    @property
    def problem(self) -> str:
        """The reason why clients should not choose this member now; empty if there is none.

        Unlike `stale`, this also reports a short time without a leader, such as an election.
        """
        self.is_stale()
        return self._problem

    def is_stale(self) -> bool:
        """Returns whether this member is stale. Unlike `stale.is_set`, it notices a recovery at once."""
        if self.stale.is_set():
            self.update()
        return self.stale.is_set()

    def is_behind(self) -> bool:
        """Returns whether this member is behind. Unlike the attribute `behind`, it notices a recovery at once."""
        return self.behind and self.is_stale() and self.behind

    def offers_last_state(self) -> bool:
        """Returns whether this member is stale, but its state may still be the best that clients can get.

        This is never true of a member that has not been current since its start, as that member may have applied only a
        part of its journal.
        """
        return self.is_stale() and not self.behind and self.age_s is not None

    def error(self) -> NotCurrent:
        """Returns the error with which this member refuses requests while it is stale."""
        return NotCurrent(behind=self.behind)

    def require(self) -> None:
        """Raises NotCurrent while this member is stale."""
        if self.is_stale():
            raise self.error()

    def may_have_missed_changes(self) -> bool:
        """Returns whether this member is stale, or has not caught up since its start."""
        if (consensus := self._consensus) is None:
            return False
        # After a start, the staleness only becomes known one heartbeat after this member has begun to serve. Until
        # then, assume that the member is current if it has a leader and is not known to lack entries.
        unsure = consensus.status.leader is None or consensus.condition.behind
        return self.is_stale() or (self.age_s is None and unsure)

    def stale_wait_s(self) -> float:
        """Returns the staleness at which the stale wait ends at the latest.

        This method is the `StaleWait` of requests whose wait is not limited further by a TTL or a lock delay.
        """
        return self.limit_s + STALE_WAIT_S

    def _left_s(self, stale_wait: StaleWait | None) -> float:
        """Returns how many seconds of a request's stale wait are left; 0 if the request must fail now."""
        # A member that has not been current since its start can't know how old its state is.
        if stale_wait is None or self.stale_wait_over or (age_s := self.age_s) is None:
            return 0.0
        left_s = min(stale_wait(), self.stale_wait_s()) - age_s
        return left_s if left_s >= self._heartbeat_s else 0.0

    def stale_wait_deadline(self, deadline: float) -> float:
        """Returns `deadline` as a `StaleWaitDeadline`.

        On a stale member, the deadline is shortened to the end of the stale wait. If the stale wait is already over,
        the plain deadline is returned.
        """
        if not self.is_stale():
            return StaleWaitDeadline(deadline)
        left_s = self._left_s(self.stale_wait_s)
        return StaleWaitDeadline(min(deadline, self._loop.time() + left_s)) if left_s else deadline

    def required(
        self, stale_wait: StaleWait | None = None, *, may_begin_stale: bool = False
    ) -> _Required:
        """Returns a context manager for a block of code that needs a current member.

        Raises NotCurrent if this member is already stale, unless `may_begin_stale` is set. If the member becomes stale
        while the block runs, the block is interrupted with NotCurrent.

        With `stale_wait`, NotCurrent is in both cases postponed until the stale wait ends, unless this member is
        behind.
        """
        block = _Required(self, stale_wait)
        if not may_begin_stale and self.is_stale():
            if not (left_s := self._left_s(stale_wait)):
                raise self.error()
            self._keep(block, left_s)
        return block

    def _keep(self, block: _Required, left_s: float) -> None:
        self._kept[block] = self._loop.call_later(left_s, self._judge, block)

    def _release(self, block: _Required) -> None:
        if (timer := self._kept.pop(block, None)) is not None:
            timer.cancel()

    def _judge(self, block: _Required) -> None:
        self._release(block)
        if not self.stale.is_set():
            return
        if left_s := self._left_s(block.stale_wait):
            self._keep(block, left_s)
        else:
            del self._requiring[block]
            block.end(self.error())

    def on_change(self, callback: Callable[[], None]) -> None:
        """Calls a function whenever `stale`, `behind`, `stale_wait_over` or `problem` has changed."""
        self._callbacks.append(callback)

    async def changed(self) -> None:
        """Waits until `stale`, `behind`, `stale_wait_over` or `problem` changes."""
        await self._changed.wait()

    def others_applied(self, index: int) -> None:
        """Records the applied index of another member, which can show that this member is behind."""
        if (
            self._consensus is not None
            and self._others_index <= self._consensus.status.applied_index
        ):
            self._others_index, self._others_at = index, self._loop.time()

    def update(self) -> None:
        """Recomputes whether this member is stale or behind.

        Must be called when the leader changes, and when this member drops out.
        """
        if (consensus := self._consensus) is None:
            return
        condition, status, age_s = consensus.condition, consensus.status, self.age_s_min
        was_stale = self.stale.is_set()
        # A member that has dropped out, or whose disk hangs while the others commit without it, is stale at once. Its
        # state in memory may be current for a while longer, but the leader will soon stop sending it entries.
        out = condition.dropped_out or (
            condition.overtaken and condition.sync_running_s > self._hang_s
        )
        # A stale member only counts as current again once its staleness is well below the limit. Otherwise a member
        # that lags by about the limit would alternately accept clients and send them away. The threshold is more
        # lenient if the member has applied all entries that it knows of: on a slow cluster, most of its staleness is
        # then only the time that it takes to measure the staleness.
        recovered_s = self._election_s * (1 if condition.behind else 2)
        if status.role is Role.LEADER:
            # No member is more current than the leader, so its clients have nowhere better to go.
            recovered_s = self.limit_s
        recovered = condition.staleness_s is not None and age_s < recovered_s
        stale = out or (not recovered if was_stale else self._too_old(age_s))
        self.known_current = not stale and condition.staleness_s is not None
        others_ahead = (
            self._others_index > status.applied_index
            and self._loop.time() - self._others_at >= BEHIND_ELECTIONS * self._election_s
        )
        behind = out or (stale and (condition.behind or others_ahead))
        stale_wait_over = behind or (stale and age_s >= self.stale_wait_s())
        problem = "" if status.leader is not None and not stale else "it knows no leader"
        if behind or (stale and status.leader is not None):
            problem = "it is behind the others"
        self._schedule(self._heartbeat_s if stale else min(self.limit_s - age_s, self._election_s))
        before = was_stale, self.behind, self.stale_wait_over, self._problem
        if (stale, behind, stale_wait_over, problem) != before:
            self.behind, self.stale_wait_over, self._problem = behind, stale_wait_over, problem
            (self.stale.set if stale else self.stale.clear)()
            self._announce(became_stale=stale and not was_stale)

    def _lagged(self, start: float, end: float) -> None:
        if end - start > self._election_s:
            self._paused_at = end

    def _too_old(self, age_s: float) -> bool:
        """Returns whether a staleness of `age_s` makes this member stale.

        After a pause of this process, the member gets one election timeout to catch up. If all members were paused,
        they are current again before a client could move to another one.
        """
        now = self._loop.time()
        self._lateness.measure(now)
        if age_s <= self._election_s:
            self._spared_until = None
        elif self._spared_until is None and now - self._paused_at < self._election_s:
            self._spared_until = self._paused_at + self._election_s
        return age_s >= self.limit_s and now >= (self._spared_until or now)

    def _schedule(self, delay_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(max(delay_s, self._heartbeat_s), self.update)

    def _announce(self, *, became_stale: bool) -> None:
        if became_stale:
            for block in list(self._requiring):
                self._judge(block)
        elif self.stale_wait_over or not self.stale.is_set():
            for block in list(self._kept):
                self._judge(block)
        for callback in self._callbacks:
            callback()
        self._changed.set()
        self._changed.clear()


class _Required:
    """The context manager of `Freshness.required`: it interrupts its block when the member becomes stale."""

    __slots__ = ("_cancelling", "_error", "_freshness", "_left", "_task", "stale_wait")

    def __init__(self, freshness: Freshness, stale_wait: StaleWait | None) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._freshness, self.stale_wait = task, freshness, stale_wait
        self._cancelling = task.cancelling()
        self._error: NotCurrent | None = None
        self._left = False

    def __enter__(self) -> None:
        self._freshness._requiring[self] = None

    def end(self, error: NotCurrent) -> None:
        # Cancel from a callback, not at once. The task may be the one that is running now, and could then leave the
        # block without an await, so that the cancellation would hit code outside the block.
        self._task.get_loop().call_soon(self._cancel, error)

    def _cancel(self, error: NotCurrent) -> None:
        if not self._left:
            self._error = error
            self._task.cancel(ENDED_BY_SERVER)

    def __exit__(
        self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None
    ) -> None:
        self._left = True
        self._freshness._requiring.pop(self, None)
        self._freshness._release(self)
        if self._error is None:
            return
        if self._task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
            raise self._error from None
