"""Measures how long ago this member last had applied everything that the cluster had committed.

Each message of the leader names its commit index. Once that is applied, this member is known to have been current when
the message arrived. A leader uses its own commit index, while a quorum answers it. So the measure costs no messages.

That only holds while messages arrive without delay. After a gap, they may have waited in a queue for any time, as when
this process was paused. They then don't count until a linearizable read has been confirmed quickly.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import NamedTuple

from coordinator.consensus.engine.core import Core
from coordinator.consensus.engine.reads import Reads, Waiter
from coordinator.consensus.settings import EngineSettings
from coordinator.thresholds import BEHIND_ELECTIONS

SAMPLES_MAX = 256
"""A member that lags by more of them looks staler than it is."""


class _Sample(NamedTuple):
    commit_index: int
    term: int
    at: float


class Staleness:
    """Knows when this member was last current."""

    def __init__(self, settings: EngineSettings, core: Core, reads: Reads) -> None:
        self._core = core
        self._reads = reads
        self._period_s = settings.heartbeat_ms / 2_000
        self._gap_s = settings.election_timeout_ms_min / 1_000
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES_MAX)
        """Those whose index is not applied yet."""
        self._sampled_at = core.now() - self._period_s
        self._verifying = False
        self._current_at: float | None = None
        self._leader_commit_index = 0
        self._lacking_since = 0.0
        """When it last learned of commits while it had applied all earlier ones."""
        self._behind_s = BEHIND_ELECTIONS * settings.election_timeout_ms_max / 1_000

    @property
    def current_at(self) -> float | None:
        """By `Core.now`; None: not since this member started."""
        self._take_applied()
        return self._current_at

    @property
    def behind(self) -> bool:
        """Whether the last leader has committed entries that are not applied here, and that has been so for a while."""
        return self._lacks_entries and self._core.now() - self._lacking_since >= self._behind_s

    @property
    def _lacks_entries(self) -> bool:
        return self._leader_commit_index > self._core.applied_index

    def _learn(self, commit_index: int, now: float) -> None:
        if not self._lacks_entries:
            self._lacking_since = now
        self._leader_commit_index = commit_index

    def note_commit(self, commit_index: int) -> None:
        """Records the commit index of this term's leader."""
        now = self._core.now()
        self._learn(commit_index, now)
        since_s = now - self._sampled_at
        if since_s < self._period_s:
            return
        self._sampled_at = now
        self._take_applied()
        if self._verifying:
            return
        if since_s > self._gap_s:
            self._verify()
        else:
            self._samples.append(_Sample(commit_index, self._core.term, now))

    def note_snapshot_needed(self) -> None:
        """Records that the leader no longer has the next entry of this member."""
        self._learn(self._core.applied_index + 1, self._core.now())

    def _take_applied(self) -> None:
        core, samples = self._core, self._samples
        while samples and samples[0].commit_index <= core.applied_index:
            sample = samples.popleft()
            # Until a leader has committed an entry of its own term, it may not know of all earlier commits.
            if core.term_at(core.applied_index) >= sample.term:
                self._current_at = sample.at

    def _verify(self) -> None:
        self._verifying = True
        self._reads.add_read().add_done_callback(partial(self._verified, self._core.now()))

    def _verified(self, asked_at: float, read: Waiter) -> None:
        self._verifying = False
        if read.result():
            self._samples.clear()
            self._current_at = asked_at
            if self._core.now() - asked_at > self._gap_s:
                self._verify()
