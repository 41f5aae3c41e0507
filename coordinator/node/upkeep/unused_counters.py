"""Lets the leader free unused sequence counters, once many counters exist.

A sequence counter provides the numbers that are appended to sequential keys. There is one counter for each *parent*,
which is a key prefix up to the last slash. A counter is unused if its parent has no keys.
"""

from coordinator.consensus.interface import Consensus, Role
from coordinator.limit_log import report_sweep
from coordinator.node.writes.internal_proposer import InternalProposer, Offer
from coordinator.settings.core import Limits
from coordinator.state.commands import FreeCounters
from coordinator.state.machine import StateMachine
from coordinator.state.model import FREE_COUNTERS_VERSION

FULL_SHARE = 0.5
"""The share of the limit `sequence_parents_max` up to which no counter is freed.

As long as no counter was freed, the numbers of each parent start at 0 and have no gaps.
"""
PAGE_PARENTS = 200
"""The number of parents that one check looks at, which takes less than a millisecond."""
PAUSE_S = 5.0
"""The pause after a pass over all counters."""


class UnusedCounters:
    """Scans the counters a page at a time, and proposes to free the unused ones; see `state/counters.py`."""

    def __init__(
        self, consensus: Consensus, state: StateMachine, limits: Limits, offer: Offer
    ) -> None:
        self._consensus = consensus
        self._state = state
        self._parents_threshold = FULL_SHARE * limits.sequence_parents_max
        self._proposer = InternalProposer(offer, "free sequence counters")
        self._after: bytes | None = None
        self._next_at = 0.0

    @property
    def under_way(self) -> bool:
        """Whether this member leads, and a pass has further pages."""
        return (
            self._after is not None
            and self._state.sequence_parent_count > self._parents_threshold
            and self._consensus.status.role is Role.LEADER
        )

    def check(self, now: float) -> None:
        """Proposes to free the unused counters of the next page, if this member leads and that is due."""
        state = self._state
        if now < self._next_at or self._proposer.busy or state.version < FREE_COUNTERS_VERSION:
            return
        if state.sequence_parent_count <= self._parents_threshold:
            return
        if self._consensus.status.role is not Role.LEADER:
            return
        unused, self._after = state.unused_sequence_parents(self._after, PAGE_PARENTS)
        if self._after is None:
            self._next_at = now + PAUSE_S
        if unused:
            report_sweep("sequence counters")
            self._proposer.propose(FreeCounters(unused))
