"""Measures how long ago this member was last current, which means that it had applied all committed entries.

Each message from the leader carries the leader's commit index. Once this member has applied that index, it counts as
having been current at the time when the message arrived. A leader uses its own commit index, as long as a quorum
answers it. So the measurement needs no extra messages.

This reasoning only holds while messages arrive without delay. After a gap in the messages, as when this process was
paused, the next messages may have waited in a queue for any length of time. Messages are then ignored for the
measurement until a linearizable read has completed within an election timeout, which shows that messages arrive
promptly again.
"""

from collections import deque
from functools import partial
from typing import NamedTuple

from coordinator.consensus.engine.core import Core
from coordinator.consensus.engine.reads import Reads, Waiter
from coordinator.consensus.settings import EngineSettings
from coordinator.thresholds import BEHIND_ELECTIONS

SAMPLES_MAX = 256
"""The largest number of samples that are kept. A sample is a commit index of the leader and its time of arrival.

If this member lags by more samples, the oldest are dropped, and the member looks staler than it is.
"""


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
        """The samples of the leader's commit index that this member has not applied yet, oldest first."""
        self._sampled_at = core.now() - self._period_s
        self._verifying = False
        self._current_at: float | None = None
        self._leader_commit_index = 0
        self._lacking_since = 0.0
        """When this member began to lag behind the leader's commit index. The value only matters while it lags."""
        self._behind_s = BEHIND_ELECTIONS * settings.election_timeout_ms_max / 1_000

    @property
    def current_at(self) -> float | None:
        """The time (`Core.now`) at which this member was last current; None if it has not been since its start."""
        self._take_applied()
        return self._current_at

    @property
    def behind(self) -> bool:
        """Whether this member has lagged behind the leader's commit index for `BEHIND_ELECTIONS` election timeouts."""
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
        """Records that the leader's log no longer has the next entry that this member needs."""
        self._learn(self._core.applied_index + 1, self._core.now())

    def _take_applied(self) -> None:
        core, samples = self._core, self._samples
        while samples and samples[0].commit_index <= core.applied_index:
            sample = samples.popleft()
            # A sample only counts once an entry of its term or a later term is applied. Until a leader has committed an
            # entry of its own term, its commit index may not cover all earlier commits.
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
