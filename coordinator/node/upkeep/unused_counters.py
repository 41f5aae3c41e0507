"""Lets the leader free the sequence counters of parents that have no keys, once many counters are in use."""

from __future__ import annotations

from coordinator.consensus.interface import Consensus, Role
from coordinator.node.writes.internal_proposer import InternalProposer, Offer
from coordinator.settings.core import Limits
from coordinator.state.commands import FreeCounters
from coordinator.state.machine import StateMachine
from coordinator.state.model import FREE_COUNTERS_VERSION

FULL_SHARE = 0.5
"""No counter is freed below this share of `sequence_parents_max`. Each parent then counts from 0, without gaps."""
PAGE_PARENTS = 200
"""The number of parents that one check looks at, which takes less than a millisecond."""
PAUSE_S = 5.0
"""The pause after a pass over all counters."""


class UnusedCounters:
    """Passes over the counters in pages; see `state/counters.py`."""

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
            self._proposer.propose(FreeCounters(unused))
