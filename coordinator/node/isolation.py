"""Notices that this member is cut off from a majority, as opposed to waiting for an election."""

from __future__ import annotations

import asyncio

ELECTIONS = 2
"""How many of the longest election timeouts a member may be without a leader."""


class Isolation:
    """`cut_off` is set while this member has known no leader for longer than elections take."""

    def __init__(self, election_timeout_ms_max: int) -> None:
        self.cut_off = asyncio.Event()
        self._delay_s = ELECTIONS * election_timeout_ms_max / 1000
        self._timer: asyncio.TimerHandle | None = None
        self._had_leader = False
        self._lost_at: float | None = None

    @property
    def leader_age_s(self) -> float | None:
        """How long ago this member last knew a leader; 0: it knows one; None: not since it started."""
        if not self._had_leader:
            return None
        return 0.0 if self._lost_at is None else asyncio.get_running_loop().time() - self._lost_at

    def leader_known(self, known: bool) -> None:
        """Called at the start, and when leadership changes."""
        if known:
            self.stop()
            self.cut_off.clear()
            self._had_leader, self._lost_at = True, None
        elif self._timer is None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self._delay_s, self.cut_off.set)
            self._lost_at = loop.time()

    def stop(self) -> None:
        """Cancels the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
