"""`Upkeep`, the interface of this package: one timer that runs a member's periodic work."""

import asyncio
from collections.abc import Callable

from coordinator.consensus.interface import Consensus
from coordinator.metrics.measures import Measures
from coordinator.node.health.monitor import HealthMonitor
from coordinator.node.interface import UncheckedNode
from coordinator.node.sessions.manager import SessionManager
from coordinator.node.upkeep import restored_start
from coordinator.node.upkeep.compaction import Compaction
from coordinator.node.upkeep.retention import Retention
from coordinator.node.upkeep.state_version import StateVersion
from coordinator.node.upkeep.tidying import Tidying
from coordinator.node.upkeep.time_correction import TimeCorrection
from coordinator.node.upkeep.unused_counters import UnusedCounters
from coordinator.node.upkeep.znode_sweeps import ZnodeSweeps
from coordinator.node.writes.internal_proposer import Offer
from coordinator.node.writes.proposals import Proposals
from coordinator.state.machine import StateMachine
from coordinator.work.lateness import Lateness

CHECKS_BEFORE_REST = 20
"""The number of checks in a row without work after which a member *rests*, which means that it checks rarely.

During a rest, the interval between checks is also multiplied by this number.
"""
RESTING_SHARE = 0.05
"""The share of a CPU core above which a member does not rest.

Such a member is probably busy with reads, and rare checks would miss the stalls of the event loop that reads cause.
"""


class Upkeep:
    """Runs the periodic checks of all parts of a member every `session_check_ms`, or less often while it is idle.

    To add periodic work, create its object in `__init__`, and call its `check` in `_check_regularly`. If the work needs
    the full rate of checks while the member is otherwise idle, also add it to `_has_work`.
    """

    def __init__(
        self,
        node: UncheckedNode,
        consensus: Consensus,
        state: StateMachine,
        measures: Measures,
        lateness: Lateness,
        proposals: Proposals,
        sessions: SessionManager,
        health: HealthMonitor,
        offer: Offer,
        draining: Callable[[], bool],
    ) -> None:
        """`offer` proposes a command. `draining` returns whether the member is shutting down."""
        self._node = node
        self._consensus = consensus
        self._state = state
        self._measures = measures
        self._lateness = lateness
        self._proposals = proposals
        self._sessions = sessions
        self._health = health
        self._draining = draining
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._idle_checks = 0
        self._checked_revision = 0
        self.resting = False
        """Whether the checks run only rarely, because there are no sessions and have been no writes for a while."""
        limits, timing = node.limits, node.timing
        self._time_correction = TimeCorrection(consensus, state, node.clock)
        self._clock_wait = restored_start.ClockWait(state, node.clock)
        self._compaction = Compaction(consensus, state, limits, timing, offer)
        self._retention = Retention(consensus, state, limits, timing, offer, node.ages)
        self._unused_counters = UnusedCounters(consensus, state, limits, offer)
        self._znode_sweeps = ZnodeSweeps(consensus, state, timing, offer, node.ages)
        self._tidying = Tidying(state)
        self.state_version = StateVersion(consensus, state, node.member.id, health.polls)
        """Switches to a newer data format after an upgrade. `MemberNode` passes events and requests on to it."""

    def start(self) -> None:
        """Runs the checks for the first time, and starts the timer."""
        self._check_regularly()

    def stop(self) -> None:
        """Stops the timer. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()
        self.resting = False

    def free_memory_soon(self) -> None:
        """Begins to free memory. Called after a compaction, and after a snapshot has replaced the state."""
        self._tidying.schedule()

    def waits_for_clocks(self) -> bool:
        """Returns whether the first leader after a restore from backup must wait, as the members' clocks differ."""
        return self._clock_wait.lasts()

    def restored_cluster_began(self, revision_before: int) -> None:
        """Logs the first revision of a restored cluster, and writes a snapshot."""
        restored_start.begin(self._consensus, revision_before, self._state.revision)

    def _check_regularly(self) -> None:
        """Runs all periodic work once, and sets the timer for the next run."""
        node, health = self._node, self._health
        period_s = node.timing.session_check_ms / 1000
        now = self._loop.time()
        delay_s = self._lateness.measure(now)
        self._measures.loop_delay.observe(delay_s)
        health.starvation.tick(now, delay_s)
        busy = delay_s > 2 * period_s or self._has_work()
        self._idle_checks = 0 if busy else self._idle_checks + 1
        self._checked_revision = self._state.revision
        self.resting = (
            self._idle_checks >= CHECKS_BEFORE_REST
            and health.starvation.running_share < RESTING_SHARE
        )
        self._set_timer(now)
        if self._draining() or node.freshness.stale.is_set():
            node.load.refusing(now)
        node.clock.check(now)
        node.ages.check(now)
        self._time_correction.check(now)
        self._proposals.expire(now)
        if not self._state.cluster_id or not node.clock.known:
            self._proposals.ready()
        self._sessions.check()
        self._compaction.check(now)
        self._retention.check(now)
        self._unused_counters.check(now)
        node.shares.quotas.measure()
        self._znode_sweeps.check(now)
        health.integrity.check(now)
        self.state_version.check(now)
        health.troubles.check(now)
        if self._state.untidy:
            # Memory can't be freed while a snapshot is written or the state is checked for corruption. That work may
            # have ended by now.
            self._tidying.schedule()
        if self.resting and self._has_work():
            self.wake()

    def _has_work(self) -> bool:
        """Returns whether any work needs frequent checks. Code that creates such work must call `wake`."""
        state = self._state
        return bool(
            state.session_count
            or state.revision != self._checked_revision
            or self._proposals.open_count
            or self._znode_sweeps.under_way
            or self._unused_counters.under_way
            or self._node.shares.quotas.measuring
        )

    def wake(self) -> None:
        """Ends a rest, so that the checks run at their full rate again."""
        if self.resting:
            assert self._timer is not None
            self._timer.cancel()
            self.resting, self._idle_checks = False, 0
            self._set_timer(self._loop.time())

    def _set_timer(self, now: float) -> None:
        due_at = now + self._node.timing.session_check_ms / 1000 * (
            CHECKS_BEFORE_REST if self.resting else 1
        )
        self._timer = self._loop.call_at(due_at, self._check_regularly)
        self._lateness.tick(now, due_at)
