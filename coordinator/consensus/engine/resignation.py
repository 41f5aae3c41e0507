"""Decides when a leader resigns in favour of a healthier member, and when a member does not stand for election.

A leader resigns, by transferring its leadership, if its disk is slow, hangs or is nearly full. `DiskLatency` says
whether this member's disk is slow; the health problems that the member reports are based on the same measure. To find
out whether the followers' disks are faster, the leader times one entry at a time. It compares the duration of its own
sync with the time that the followers take to commit the entry without the leader's disk. So a leader does not resign if
all disks are slow, or if no quorum can commit without its disk.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Collection
from dataclasses import dataclass

from coordinator.consensus.engine.core import Core
from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.engine.leadership_transfer import RESIGNED_S, LeadershipTransfer
from coordinator.consensus.journal import Journal
from coordinator.consensus.settings import EngineSettings
from coordinator.errors import RequestError
from coordinator.metrics.measures import DiskLatency
from coordinator.thresholds import (
    DISK_HANGS_ELECTIONS,
    DISK_SLOW_S,
    DISK_SLOW_SYNCS,
    FITTER_FACTOR,
    RESIGN_ELECTIONS,
)

RETRY_ELECTIONS = 5
"""The number of election timeouts between two attempts to resign. Attempts are rare because each one delays writes."""
RELUCTANT_ELECTIONS = 1.5
"""The number of election timeouts without a leader after which a member that has resigned campaigns again.

The member can't abstain for ever: it may have the longest log, and then perhaps no other member can be elected.
"""

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Entry:
    """An entry that is not on the leader's disk yet."""

    index: int
    appended_at: float
    followers_s: float | None = None
    """How long the followers took to commit the entry without the leader's disk; None if they have not done so."""

    def followers_beat(self, sync_s: float) -> bool:
        return self.followers_s is not None and sync_s > FITTER_FACTOR * self.followers_s


class Resignation:
    """Judges whether this member is fit to lead."""

    def __init__(
        self,
        settings: EngineSettings,
        core: Core,
        journal: Journal,
        durability: Durability,
        transfer: LeadershipTransfer,
        latency: DiskLatency,
    ) -> None:
        self._latency = latency
        self._core = core
        self._journal = journal
        self._durability = durability
        self._transfer = transfer
        self._election_s = settings.election_timeout_ms_max / 1_000
        self.drop_out_wanted = False
        """See `interface.Consensus.drop_out`."""
        self._followed: _Entry | None = None
        self._newest = _Entry(0, 0.0)
        """The newest entry, which is the next one for which the leader's disk is compared with the followers' disks.

        It is timed from the moment it was appended. If timing began later, the followers would seem faster than they
        are.
        """
        self._slow_entries = 0
        self._slow_since = 0.0
        self._resigned_at = -math.inf
        self._retry_at = -math.inf
        self._attempt: asyncio.Task[None] | None = None

    @property
    def dropped_out(self) -> bool:
        """Whether this member ignores the leader's entries."""
        return self.drop_out_wanted and not self._core.leading

    @property
    def _sync_is_overdue(self) -> bool:
        """Whether a sync has been running for longer than an election timeout."""
        return self._durability.running_s > self._election_s

    def may_lead(self) -> bool:
        """Whether this member is fit to campaign now.

        A member whose disk hangs is not fit. As a candidate it would raise its term but could not ask for votes,
        because the requests are only sent once the new term is synced.
        """
        return not (self.drop_out_wanted or self._sync_is_overdue)

    def leaves_election_to_others(self, leaderless_s: float) -> bool:
        """Whether this member waits instead of campaigning, because it has resigned recently.

        `leaderless_s` is the time since this member last heard from a leader. The member stops waiting once that time
        reaches `RELUCTANT_ELECTIONS` election timeouts, because no other member seems able to win.
        """
        return (
            self._core.now() - self._resigned_at < RESIGNED_S
            and leaderless_s < RELUCTANT_ELECTIONS * self._election_s
        )

    def term_begins(self) -> None:
        self._followed, self._newest, self._slow_entries = None, _Entry(0, 0.0), 0

    def tick(self) -> None:
        """Called on the leader after commits and syncs, and regularly."""
        synced, now = self._journal.synced_index, self._core.now()
        if (last := self._journal.last_index) > max(synced, self._newest.index):
            self._newest = _Entry(last, now)
        for entry in (self._followed, self._newest):
            if (
                entry
                and entry.followers_s is None
                and synced < entry.index <= self._core.commit_index
            ):
                entry.followers_s = now - entry.appended_at
        if (entry := self._followed) is not None:
            (self._judge_entry if synced >= entry.index else self._judge_wait)(entry, now)
        if self._followed is None and self._newest.index > synced:
            self._followed = self._newest
        if self.drop_out_wanted:
            self._resign("its disk is nearly full", self._core.others, urgent=True)

    def _judge_wait(self, entry: _Entry, now: float) -> None:
        if entry.followers_s is None:
            return
        overtaken_s = now - entry.appended_at - entry.followers_s
        if overtaken_s > DISK_HANGS_ELECTIONS * self._election_s:
            self._resign("its disk hangs", self._having(entry), urgent=True)
        elif self._sync_is_overdue and entry.followers_beat(self._durability.running_s):
            self._resign("its disk is slow", self._having(entry), urgent=True)

    def _judge_entry(self, entry: _Entry, now: float) -> None:
        sync_s, self._followed = self._latency.last_s, None
        if sync_s > DISK_SLOW_S and entry.followers_beat(sync_s):
            if not self._slow_entries:
                self._slow_since = entry.appended_at
            self._slow_entries += 1
            lasts = now - self._slow_since > RESIGN_ELECTIONS * self._election_s
            if lasts and self._slow_entries >= DISK_SLOW_SYNCS and self._latency.slow:
                self.resign("its disk is slow", self._having(entry))
        else:
            self._slow_entries = 0

    def _having(self, entry: _Entry) -> list[int]:
        core = self._core
        return [member for member in core.others if core.match_index(member) >= entry.index]

    def resign(self, cause: str, fitter: Collection[int]) -> None:
        """See `interface.Consensus.resign`."""
        self._resign(cause, fitter, urgent=False)

    def _resign(self, cause: str, fitter: Collection[int], *, urgent: bool) -> None:
        """Begins a transfer to the best member in `fitter`, the members that are better suited to lead.

        Members that resigned recently are skipped, unless `urgent` is true.
        """
        core, transfer = self._core, self._transfer
        if not core.leading or transfer.active or core.now() < self._retry_at:
            return
        target = transfer.best_of(
            member
            for member in fitter
            if transfer.answers(member) and (urgent or not transfer.resigned_recently(member))
        )
        if target is not None:
            self._retry_at = core.now() + RETRY_ELECTIONS * self._election_s
            self._attempt = asyncio.get_running_loop().create_task(self._hand_over(cause, target))

    async def _hand_over(self, cause: str, target: int) -> None:
        _log.warning("this member gives up its leadership: %s", cause)
        # The transfer is refused if the target has become unavailable, or if an operator began a transfer first.
        with contextlib.suppress(RequestError):
            if await self._transfer.run(target, self._election_s):
                self._resigned_at = self._core.now()

    def stop(self) -> None:
        """Ends an attempt to resign."""
        if self._attempt is not None:
            self._attempt.cancel()
