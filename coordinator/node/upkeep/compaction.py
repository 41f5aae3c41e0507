"""Automatic compaction: the leader proposes to drop history that is too long, too large or too old.

History is compacted once it exceeds `history_revisions_max` or `history_size_bytes_max` by a tenth. The leader also
compacts when the state is above 90 % of `state_size_bytes_max`, until it is down to 80 %. It then still keeps history
of up to 5 % of that limit.

The state does not know the age of a revision, so the leader regularly notes the current revision with the time. A new
leader has no notes, so it may keep history for longer than configured, but never for less time.
"""

from collections import deque

from coordinator.consensus.interface import Consensus, Role
from coordinator.node.writes import space
from coordinator.node.writes.internal_proposer import InternalProposer, Offer
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import Compact
from coordinator.state.machine import StateMachine

SLACK = 10
"""History may exceed a limit by 1/SLACK of that limit before it is compacted, so that compactions are rare."""
NOTES_MAX = 100
"""How many times within `history_age_ms_max` the leader notes the current revision.

So history may exceed that age by 1/NOTES_MAX of it.
"""
FULL_SHARE, EASED_SHARE, LEAST_SHARE = 0.9, 0.8, 0.05
"""Shares of the state's quota, which determine the compaction of a nearly full state.

If the state is larger than `FULL_SHARE`, history is compacted until the state is down to `EASED_SHARE`. But the newest
revisions are kept, as far as they fit into `LEAST_SHARE`.
"""


class Compaction:
    """Decides when to compact, and to which revision."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        limits: Limits,
        timing: Timing,
        offer: Offer,
    ) -> None:
        self._consensus = consensus
        self._state = state
        self._limits = limits
        self._age_s_max = timing.history_age_ms_max / 1000
        self._proposer = InternalProposer(offer, "compact history")
        self._term = 0
        # Pairs of a time and the revision at that time, in ascending order.
        self._notes: deque[tuple[float, int]] = deque()

    def check(self, now: float) -> None:
        """Proposes a compaction if this member leads and history exceeds a limit."""
        status = self._consensus.status
        if status.role is not Role.LEADER:
            return
        if status.term != self._term:
            self._term = status.term
            self._notes.clear()
        too_old = self._note(now)
        if not self._proposer.busy:
            revision = max(too_old, self._beyond_limits() or 0)
            if revision == self._state.revision and not self._last_revision_blocks_writes():
                # The last revision is kept: etcd's clients start a watch at the revision that they have read.
                revision -= 1
            if revision > self._state.compacted_revision:
                self._proposer.propose(Compact(revision))

    def _last_revision_blocks_writes(self) -> bool:
        """Returns whether history holds only the last revision, and is still so large that it may block writes.

        The history of that revision holds all values that it deleted or replaced. The last revision is normally not
        compacted. But while the state is over its quota, writes are refused, so no newer revision would follow.
        """
        state, eased = self._state, space.EASED_SHARE * self._limits.state_size_bytes_max
        alone = state.compacted_revision == state.revision - 1
        return alone and state.size_bytes - state.history_size_bytes <= eased < state.size_bytes

    def _note(self, now: float) -> int:
        """Notes the current revision; returns the last one that is too old to keep, or 0."""
        if not self._age_s_max:
            return 0
        notes = self._notes
        if not notes or now - notes[-1][0] >= self._age_s_max / NOTES_MAX:
            notes.append((now, self._state.revision))
        while len(notes) > 1 and now - notes[1][0] >= self._age_s_max:
            notes.popleft()
        return notes[0][1] if now - notes[0][0] >= self._age_s_max else 0

    def _beyond_limits(self) -> int | None:
        state, limits = self._state, self._limits
        revisions_max = limits.history_revisions_max
        room = room_for(state, limits, state.size_bytes - state.history_size_bytes)
        size_max = min(limits.history_size_bytes_max, room)
        revisions = state.revision - state.compacted_revision
        if (
            revisions <= revisions_max + revisions_max // SLACK
            and state.history_size_bytes <= size_max + size_max // SLACK
        ):
            return None
        return state.revision_to_compact(revisions_max, size_max)


def room_for(state: StateMachine, limits: Limits, rest_size_bytes: int) -> int:
    """Returns how many bytes the quota leaves for history, or for the archive of old document and flag versions.

    `rest_size_bytes` is the size of the data that can't be dropped. While the state is not nearly full, the result is
    the whole quota.
    """
    quota = limits.state_size_bytes_max
    if state.size_bytes <= FULL_SHARE * quota:
        return quota
    return int(max(LEAST_SHARE * quota, EASED_SHARE * quota - rest_size_bytes))
