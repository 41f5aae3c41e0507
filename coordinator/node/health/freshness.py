"""Decides whether this member is current, for all interfaces, and ends what must not go on while it is not."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from types import TracebackType

from coordinator.consensus.interface import Consensus, Role
from coordinator.errors import ENDED_BY_SERVER, RequestError, Status
from coordinator.settings.core import Timing
from coordinator.thresholds import DISK_HANGS_ELECTIONS, STALE_ELECTIONS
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


class Freshness:
    """Whether the state of this member may be taken for that of the cluster."""

    def __init__(self, timing: Timing, lateness: Lateness) -> None:
        self.stale = asyncio.Event()
        """Set while this member has not been current for longer than elections take, or has dropped out."""
        self.behind = False
        """Whether it is stale although the others go on. Then its last state is not the best that clients can get."""
        self._election_s = timing.election_timeout_ms_max / 1000
        self._heartbeat_s = timing.heartbeat_ms / 1000
        self._limit_s = STALE_ELECTIONS * self._election_s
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
        self._others_index = 0
        self._problem = "it knows no leader"
        self._changed = asyncio.Event()
        self._callbacks: list[Callable[[], None]] = []
        self._requiring: dict[_Required, None] = {}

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

    def error(self) -> NotCurrent:
        """Returns the error for what a stale member refuses."""
        return NotCurrent(behind=self.behind)

    def require(self) -> None:
        """Raises NotCurrent while this member is stale."""
        if self.is_stale():
            raise self.error()

    def required(self, *, may_begin_stale: bool = False) -> _Required:
        """Returns a context that raises NotCurrent if this member is stale, or in its block when it becomes so."""
        if not may_begin_stale:
            self.require()
        return _Required(self._requiring)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Calls a function whenever `stale`, `behind` or `problem` has changed."""
        self._callbacks.append(callback)

    async def changed(self) -> None:
        """Waits for such a change."""
        await self._changed.wait()

    def others_applied(self, index: int) -> None:
        """Takes the applied index of another member."""
        self._others_index = max(self._others_index, index)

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
            recovered_s = self._limit_s
        recovered = condition.staleness_s is not None and age_s < recovered_s
        stale = out or (not recovered if was_stale else self._too_old(age_s))
        behind = out or (stale and (condition.behind or self._others_index > status.applied_index))
        problem = "" if status.leader is not None and not stale else "it knows no leader"
        if behind or (stale and status.leader is not None):
            problem = "it is behind the others"
        self._schedule(self._heartbeat_s if stale else min(self._limit_s - age_s, self._election_s))
        if (stale, behind, problem) != (was_stale, self.behind, self._problem):
            self.behind, self._problem = behind, problem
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
        return age_s >= self._limit_s and now >= (self._spared_until or now)

    def _schedule(self, delay_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(max(delay_s, self._heartbeat_s), self.update)

    def _announce(self, *, became_stale: bool) -> None:
        if became_stale:
            for block in list(self._requiring):
                block.end(self.error())
        for callback in self._callbacks:
            callback()
        self._changed.set()
        self._changed.clear()


class _Required:
    """A block that ends when its member becomes stale."""

    __slots__ = ("_all", "_cancelling", "_error", "_task")

    def __init__(self, blocks: dict[_Required, None]) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._all = task, blocks
        self._cancelling = task.cancelling()
        self._error: NotCurrent | None = None

    def __enter__(self) -> None:
        self._all[self] = None

    def end(self, error: NotCurrent) -> None:
        del self._all[self]
        # Later, as the task may be the running one, which could leave the block without awaiting anything.
        self._all = {self: None}
        self._task.get_loop().call_soon(self._cancel, error)

    def _cancel(self, error: NotCurrent) -> None:
        if self in self._all:
            self._error = error
            self._task.cancel(ENDED_BY_SERVER)

    def __exit__(
        self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None
    ) -> None:
        del self._all[self]
        if self._error is None:
            return
        if self._task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
            raise self._error from None
