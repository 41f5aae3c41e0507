"""Groups the components with which a member checks its own health, and asks the other members about theirs."""

from collections.abc import Callable

from coordinator.consensus.interface import Consensus
from coordinator.errors import FatalError
from coordinator.node.health.disk_watch import DiskWatch
from coordinator.node.health.integrity import Integrity
from coordinator.node.health.polls import MemberPolls
from coordinator.node.health.scrubbing import Scrubbing
from coordinator.node.health.starvation import Starvation
from coordinator.node.health.troubles import Troubles
from coordinator.node.interface import Node
from coordinator.node.writes.internal_proposer import Offer
from coordinator.node.writes.space import Space
from coordinator.state.machine import StateMachine


class HealthMonitor:
    """Owns a member's health checks, and starts and stops them together. `Upkeep` runs the periodic checks."""

    def __init__(
        self,
        node: Node,
        consensus: Consensus,
        state: StateMachine,
        polls: MemberPolls,
        space: Space,
        starvation: Starvation,
        disk_watch: DiskWatch,
        offer: Offer,
        fail: Callable[[FatalError], None],
    ) -> None:
        """`offer` proposes a command. `fail` takes the member out of service, if its state turns out to be damaged."""
        me, timing = node.member.id, node.timing
        self.polls = polls
        self.starvation = starvation
        self.integrity = Integrity(consensus, state, me, timing, offer, fail)
        self.troubles = Troubles(
            consensus, me, node.freshness, starvation, polls, disk_watch, space, timing
        )
        self._scrubbing = Scrubbing(state, node.limits, timing, fail)

    def start(self) -> None:
        """Starts the continuous check of the state in memory for corruption."""
        self._scrubbing.start()

    def stop(self) -> None:
        """Cancels all background work. Idempotent."""
        self.troubles.stop()
        self.polls.stop()
        self._scrubbing.stop()

    def state_replaced(self) -> None:
        """Called after a snapshot has replaced the state. Abandons the checks of the old state."""
        self.integrity.state_replaced()
        self._scrubbing.state_replaced()
