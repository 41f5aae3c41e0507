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

    def leader_known(self, known: bool) -> None:
        """Called at the start, and when leadership changes."""
        if known:
            self.stop()
            self.cut_off.clear()
        elif self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._delay_s, self.cut_off.set)

    def stop(self) -> None:
        """Cancels the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
