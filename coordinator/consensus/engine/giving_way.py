"""When a leader hands its leadership to a fitter member, and when a member does not stand for election.

A leader follows one entry at a time. It compares how long its own disk takes for it with how long the followers take to
commit it alone. So it only gives way if a quorum without it is much faster: not if all disks are slow, and not if the
cluster needs its disk anyway.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import Collection

from coordinator.consensus.engine.core import Core
from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.engine.leadership_transfer import GAVE_WAY_S, LeadershipTransfer
from coordinator.consensus.journal import Journal
from coordinator.consensus.settings import EngineSettings
from coordinator.errors import RequestError

SLOW_S = 0.05
SLOW_FACTOR = 5
"""A disk is slow for an entry if it takes longer than this, and this many times as long as the followers."""
SLOW_ENTRIES = 3
SLOW_ELECTIONS = 2
"""A leader gives way when its disk was slow for so many entries in a row, and for so many election timeouts."""
OVERTAKEN_ELECTIONS = 3
"""Its disk hangs if it lacks a committed entry for so many election timeouts, however long the followers took."""
RETRY_ELECTIONS = 5
"""Election timeouts between two attempts. Writes wait during each."""
RELUCTANT_ELECTIONS = 1.5
"""Election timeouts without a leader after which a member that gave way campaigns: it may have the longest log."""

_log = logging.getLogger(__name__)


class GivingWay:
    """Judges whether this member is fit to lead."""

    def __init__(
        self,
        settings: EngineSettings,
        core: Core,
        journal: Journal,
        durability: Durability,
        transfer: LeadershipTransfer,
    ) -> None:
        self._core = core
        self._journal = journal
        self._durability = durability
        self._transfer = transfer
        self._election_s = settings.election_timeout_ms_max / 1_000
        self.drop_out_wanted = False
        """See `interface.Consensus.drop_out`."""
        self._index = 0
        """The entry that is followed; 0: none."""
        self._appended_at = 0.0
        self._followers_s: float | None = None
        """How long the followers took to commit it; None: they have not."""
        self._slow_entries = 0
        self._slow_since = 0.0
        self._gave_way_at = -math.inf
        self._retry_at = -math.inf
        self._attempt: asyncio.Task[None] | None = None

    @property
    def dropped_out(self) -> bool:
        """Whether this member ignores the leader's entries."""
        return self.drop_out_wanted and not self._core.leading

    @property
    def disk_hangs(self) -> bool:
        """Whether a sync has been running for longer than an election timeout."""
        return self._durability.running_s > self._election_s

    def may_lead(self) -> bool:
        """Whether this member could lead now. With a disk that hangs, it would raise the term and ask for no votes."""
        return not (self.drop_out_wanted or self.disk_hangs)

    def leaves_election_to_others(self, leaderless_s: float) -> bool:
        """Whether this member has given way recently, and another one may still be elected."""
        return (
            self._core.now() - self._gave_way_at < GAVE_WAY_S
            and leaderless_s < RELUCTANT_ELECTIONS * self._election_s
        )

    def term_begins(self) -> None:
        self._index = self._slow_entries = 0

    def tick(self) -> None:
        """Called on the leader after commits and syncs, and regularly."""
        synced = self._journal.synced_index
        if self._index:
            if synced >= self._index:
                self._judge_entry()
            elif self._followers_s is not None:
                overtaken_s = self._core.now() - self._appended_at - self._followers_s
                if (
                    self._is_slow(self._election_s)
                    or overtaken_s > OVERTAKEN_ELECTIONS * self._election_s
                ):
                    self._give_way("its disk hangs", self._having_entry(), urgent=True)
            elif self._core.commit_index >= self._index:
                self._followers_s = self._core.now() - self._appended_at
        if not self._index and (last := self._journal.last_index) > synced:
            self._index, self._appended_at, self._followers_s = last, self._core.now(), None
        if self.drop_out_wanted:
            self._give_way("its disk is nearly full", self._core.others, urgent=True)

    def _is_slow(self, least_s: float) -> bool:
        if self._followers_s is None:
            return False
        return self._core.now() - self._appended_at > max(least_s, SLOW_FACTOR * self._followers_s)

    def _judge_entry(self) -> None:
        if self._is_slow(SLOW_S):
            if not self._slow_entries:
                self._slow_since = self._appended_at
            self._slow_entries += 1
            slow_s = self._core.now() - self._slow_since
            if self._slow_entries >= SLOW_ENTRIES and slow_s > SLOW_ELECTIONS * self._election_s:
                self.give_way("its disk is slow", self._having_entry())
        else:
            self._slow_entries = 0
        self._index = 0

    def _having_entry(self) -> list[int]:
        core = self._core
        return [member for member in core.others if core.match_index(member) >= self._index]

    def give_way(self, cause: str, fitter: Collection[int]) -> None:
        """See `interface.Consensus.give_way`."""
        self._give_way(cause, fitter, urgent=False)

    def _give_way(self, cause: str, fitter: Collection[int], *, urgent: bool) -> None:
        """`urgent`: even a member that gave way recently is better."""
        core, transfer = self._core, self._transfer
        if not core.leading or transfer.active or core.now() < self._retry_at:
            return
        target = transfer.best_of(
            member
            for member in fitter
            if transfer.answers(member) and (urgent or not transfer.gave_way_recently(member))
        )
        if target is not None:
            self._retry_at = core.now() + RETRY_ELECTIONS * self._election_s
            self._attempt = asyncio.get_running_loop().create_task(self._hand_over(cause, target))

    async def _hand_over(self, cause: str, target: int) -> None:
        _log.warning("this member gives up its leadership: %s", cause)
        with contextlib.suppress(RequestError):  # The target or an operator was quicker.
            if await self._transfer.run(target, self._election_s):
                self._gave_way_at = self._core.now()

    def stop(self) -> None:
        """Ends an attempt to give way."""
        if self._attempt is not None:
            self._attempt.cancel()
