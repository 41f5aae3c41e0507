"""Lets the leader remove ZooKeeper's container znodes that have become empty, and TTL znodes that have expired."""

from coordinator.consensus.interface import Consensus, Role
from coordinator.limit_log import report_sweep
from coordinator.node.health.ages import Ages
from coordinator.node.writes.internal_proposer import InternalProposer, Offer
from coordinator.settings.core import Timing
from coordinator.state.commands import RemoveZnodes
from coordinator.state.machine import StateMachine

PAGE_ZNODES = 250
"""The number of znodes that one check looks at."""


class ZnodeSweeps:
    """Scans container and TTL znodes regularly, a page at a time, and proposes to remove the empty or expired ones.

    The state machine checks each znode again before removing it.
    """

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        timing: Timing,
        offer: Offer,
        ages: Ages,
    ) -> None:
        self._ages = ages
        self._consensus = consensus
        self._state = state
        self._period_s = timing.znode_sweep_ms / 1000
        self._proposer = InternalProposer(offer, "remove znodes")
        self._next_at: float | None = None
        self._checked = b""

    @property
    def under_way(self) -> bool:
        """Whether a sweep has further pages."""
        return bool(self._checked)

    def check(self, now: float) -> None:
        """Looks at the next page if this member leads and a sweep is due."""
        if self._next_at is None:
            self._next_at = now + self._period_s
        if now < self._next_at or self._proposer.busy:
            return
        page = []
        if self._consensus.status.role is Role.LEADER:
            page = self._state.znodes.expiring(
                self._checked, PAGE_ZNODES, lambda _, revision: self._ages.age_ms(revision)
            )
        if due := tuple(path for path, is_due in page if is_due):
            report_sweep("znodes")
            self._proposer.propose(RemoveZnodes(due))
        if len(page) == PAGE_ZNODES:
            self._checked = page[-1][0]
        else:
            self._checked, self._next_at = b"", now + self._period_s
