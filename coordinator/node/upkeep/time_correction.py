"""Lets the leader set the state's time back if it is ahead of the cluster's time.

The state's time gives changes their timestamps. The cluster's time is the median of the voters' wall clocks. Any write
also corrects the state's time, but an idle cluster has no writes.
"""

import structlog

from coordinator.consensus.interface import Consensus, Role
from coordinator.node.health.clock import ClusterClock
from coordinator.state.commands import encode_bundle
from coordinator.state.machine import StateMachine
from coordinator.state.model import SET_BACK_VERSION

PERIOD_S = 1.0

log = structlog.get_logger()


class TimeCorrection:
    """Appends an entry that contains only the current time, without commands."""

    def __init__(self, consensus: Consensus, state: StateMachine, clock: ClusterClock) -> None:
        self._consensus = consensus
        self._state = state
        self._clock = clock
        self._next_at = 0.0

    def check(self, now: float) -> None:
        """Proposes the entry if this member leads and the state's time is ahead. Must be called regularly."""
        version = self._state.version
        if now < self._next_at or version < SET_BACK_VERSION:
            return
        self._next_at = now + PERIOD_S
        if self._consensus.status.role is Role.LEADER and (ahead_s := self._clock.stamps_ahead_s):
            log.warning("the time of writes was ahead, and is set back", seconds=round(ahead_s))
            self._consensus.propose(encode_bundle([], self._clock.now_ms()), version)
