"""Decides whether this member is current, for all interfaces, and ends what must not go on while it is not.

A stale member that is *behind* ends everything at once, as the others can serve its clients. One that only lacks news
can't tell whether it is cut off alone or all are, so it is *patient* with the clients to whom an error would do harm.
"""

from __future__ import annotations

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
    """A deadline until which a write or a linearizable read also waits on a stale member, unless that is behind.

    A keep-alive waits as long as `Node.stale_wait_s` allows.
    """

    __slots__ = ()


StaleWait = Callable[[], float]
"""Returns the staleness, in seconds, up to which something may go on. It is only called on a stale member."""


class Freshness:
    """Whether the state of this member may be taken for that of the cluster."""

    def __init__(self, timing: Timing, lateness: Lateness) -> None:
        self.stale = asyncio.Event()
        """Set while this member has not been current for longer than elections take, or has dropped out."""
        self.behind = False
        """Whether it is stale although the others go on. Then its last state is not the best that clients can get."""
        self.stale_wait_over = False
        """Whether it is behind, or has been stale for `STALE_WAIT_S`."""
        self.known_current = False
        """Rules out `may_have_missed_changes` without a call. After the start, it may be set a little late."""
        self._election_s = timing.election_timeout_ms_max / 1000
        self._heartbeat_s = timing.heartbeat_ms / 1000
        self.limit_s = STALE_ELECTIONS * self._election_s
        """The staleness from which it is stale."""
        self._hang_s = DISK_HANGS_ELECTIONS * self._election_s
        self._loop = asyncio.get_running_loop()
        self._consensus: Consensus | None = None
        self._started_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._lateness = lateness
        lateness.on_lag(self._lagged)
        self._paused_at = -math.inf
        """When the last pause ended that was longer than an election timeout."""
        self._spared_until: float | None = None
        """After a pause of this process, it has until then to become current again; None: there was no pause."""
        self._others_index, self._others_at = 0, 0.0
        """An index that another member has applied, and since when that is known."""
        self._problem = "it knows no leader"
        self._changed = asyncio.Event()
        self._callbacks: list[Callable[[], None]] = []
        self._requiring: dict[_Required, None] = {}
        self._kept: dict[_Required, asyncio.TimerHandle] = {}
        """The blocks that go on although this member is stale, and when they are judged again."""

    def start(self, consensus: Consensus) -> None:
        """Begins to follow a consensus that has started."""
        self._consensus, self._started_at = consensus, self._loop.time()
        self.update()

    def stop(self) -> None:
        """Keeps the last verdict from now on. Idempotent."""
        self._consensus = None
        if self._timer is not None:
            self._timer.cancel()

    @property
    def age_s(self) -> float | None:
        """How long ago this member last had applied everything that was committed; None: not since it started."""
        return None if self._consensus is None else self._consensus.condition.staleness_s

    @property
    def age_s_min(self) -> float:
        """Like `age_s`, but the time since the start if that is not known."""
        age_s = self.age_s
        return self._loop.time() - self._started_at if age_s is None else age_s

    @property
    def problem(self) -> str:
        """Why clients should not choose this member now; empty: they may. Unlike `stale`, it includes elections."""
        self.is_stale()
        return self._problem

    def is_stale(self) -> bool:
        """Like `stale.is_set`, but it notices at once that this member has recovered."""
        if self.stale.is_set():
            self.update()
        return self.stale.is_set()

    def is_behind(self) -> bool:
        """The same for `behind`."""
        return self.behind and self.is_stale() and self.behind

    def offers_last_state(self) -> bool:
        """Whether it is stale, but its state may be the best that clients can get.

        A member that has not been current since its start may have applied only a part of its journal.
        """
        return self.is_stale() and not self.behind and self.age_s is not None

    def error(self) -> NotCurrent:
        """Returns the error for what a stale member refuses."""
        return NotCurrent(behind=self.behind)

    def require(self) -> None:
        """Raises NotCurrent while this member is stale."""
        if self.is_stale():
            raise self.error()

    def may_have_missed_changes(self) -> bool:
        """Returns whether this member is stale, or has not caught up since its start."""
        if (consensus := self._consensus) is None:
            return False
        # After a start, the age is only known a heartbeat after this member has begun to serve.
        unsure = consensus.status.leader is None or consensus.condition.behind
        return self.is_stale() or (self.age_s is None and unsure)

    def stale_wait_s(self) -> float:
        """The `StaleWait` for clients whose protocol promises nothing that ends earlier."""
        return self.limit_s + STALE_WAIT_S

    def _left_s(self, stale_wait: StaleWait | None) -> float:
        """Returns for how long something may still go on, while this member is stale."""
        # A member that has not been current since its start can't know how old its state is.
        if stale_wait is None or self.stale_wait_over or (age_s := self.age_s) is None:
            return 0.0
        left_s = min(stale_wait(), self.stale_wait_s()) - age_s
        return left_s if left_s >= self._heartbeat_s else 0.0

    def stale_wait_deadline(self, deadline: float) -> float:
        """Returns the deadline as a `StaleWaitDeadline` one. On a stale member, that ends with its patience."""
        if not self.is_stale():
            return StaleWaitDeadline(deadline)
        left_s = self._left_s(self.stale_wait_s)
        return StaleWaitDeadline(min(deadline, self._loop.time() + left_s)) if left_s else deadline

    def required(
        self, stale_wait: StaleWait | None = None, *, may_begin_stale: bool = False
    ) -> _Required:
        """Returns a context that raises NotCurrent if this member is stale, or in its block when it becomes so.

        With `stale_wait`, that happens later, unless this member is behind.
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
        """Waits for such a change."""
        await self._changed.wait()

    def others_applied(self, index: int) -> None:
        """Takes the applied index of another member."""
        if (
            self._consensus is not None
            and self._others_index <= self._consensus.status.applied_index
        ):
            self._others_index, self._others_at = index, self._loop.time()

    def update(self) -> None:
        """Judges this member again. Must be called when its leader changes, and when it drops out."""
        if (consensus := self._consensus) is None:
            return
        condition, status, age_s = consensus.condition, consensus.status, self.age_s_min
        was_stale = self.stale.is_set()
        # Its memory may be current for a while longer, but soon the leader sends it nothing more.
        out = condition.dropped_out or (
            condition.overtaken and condition.sync_running_s > self._hang_s
        )
        # A member that lags by about the limit must not take clients in and send them away in turn. If it has applied
        # all that it knows of, most of its age is the time that measuring takes on a slow cluster.
        recovered_s = self._election_s * (1 if condition.behind else 2)
        if status.role is Role.LEADER:
            # No member is more current, so its clients have nowhere to go.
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
        """Allows for a pause: if all members were paused, they are current again before a client could move."""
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
    """A block that ends when its member becomes stale."""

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
        # Later, as the task may be the running one, which could leave the block without awaiting anything.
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
