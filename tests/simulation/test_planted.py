"""Deliberate mistakes, each of which the simulation must detect; for most of them a few seeds are enough.

Each breaks one guarantee of the engine or the node, as a programming mistake would.
"""

import asyncio
import time
from collections.abc import Callable, Sequence

import pytest

from coordinator.consensus.codec import Message
from coordinator.consensus.engine.core import Core
from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.engine.engine import Engine
from coordinator.consensus.engine.replication import Replication
from coordinator.consensus.interface import ConsensusStatus, Role
from coordinator.consensus.journal import Journal
from coordinator.node.health.ages import Ages
from coordinator.node.health.clock import ClusterClock
from coordinator.node.reads.watches import WatchHub
from coordinator.node.sessions.expirer import SessionExpirer
from coordinator.node.writes.proposals import Proposals
from coordinator.state.commands import EntryPut, Verb
from coordinator.state.consul import entries
from coordinator.state.consul.entries import EntryTransaction
from coordinator.state.results import Problem
from coordinator.state.sessions import Sessions, StoredResult
from coordinator.state.stamp_time import StampTime
from tests.simulation.seeds import run_quietly

SEEDS = range(1, 501)

Plant = Callable[[pytest.MonkeyPatch], None]


def send_before_the_fsync(patch: pytest.MonkeyPatch) -> None:
    """Acknowledgements and votes are sent before the fsync."""

    def hold(self: Durability, member: int, message: Message) -> None:
        self._send(member, message)

    patch.setattr(Durability, "hold", hold)


def count_itself_before_the_fsync(patch: pytest.MonkeyPatch) -> None:
    """A leader counts entries that are not on its own disk yet, so that one follower's disk is enough."""

    def quorum_index(self: Replication) -> int:
        return self._core.last_index

    patch.setattr(Replication, "quorum_index", quorum_index)


def read_without_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """A leader reads without confirming its leadership."""
    barrier = Engine.read_barrier

    async def read_barrier(self: Engine, timeout_s: float) -> bool:
        if self.status.role is Role.LEADER:
            await asyncio.sleep(0)
            return True
        return await barrier(self, timeout_s)

    patch.setattr(Engine, "read_barrier", read_barrier)


def confirm_without_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """A leader confirms keep-alives without confirming its leadership."""

    async def confirm(self: Engine, timeout_s: float, *_: int) -> int | None:
        await asyncio.sleep(0)
        return self.status.term if self.status.role is Role.LEADER else None

    patch.setattr(Engine, "confirm", confirm)


def propose_again_too_early(patch: pytest.MonkeyPatch) -> None:
    """Any change of the leader is taken as proof that forwarded proposals are lost."""
    changed = Proposals.leadership_changed

    def leadership_changed(self: Proposals, status: ConsensusStatus) -> None:
        changed(self, status)
        self._again(lambda pending: 0 < pending.sent_term < status.term)

    patch.setattr(Proposals, "leadership_changed", leadership_changed)


def forget_results_of_numbered_writes(patch: pytest.MonkeyPatch) -> None:
    """Results of numbered writes are not stored."""

    def keep(*_: object) -> None:
        pass

    patch.setattr(Sessions, "keep", keep)


def take_the_write_of_a_copy_for_a_retry(patch: pytest.MonkeyPatch) -> None:
    """A numbered write gets the result of another one with the same number."""
    patch.setattr(StoredResult, "answer", lambda self, _: (self.revision, self.result))


def skip_history_after_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """Watches skip the changes that a snapshot contains."""

    def state_replaced(self: WatchHub) -> None:
        self._revision = self.state.revision

    patch.setattr(WatchHub, "state_replaced", state_replaced)


def keep_deadlines_of_an_old_term(patch: pytest.MonkeyPatch) -> None:
    """A new leader gives sessions only a tenth of their TTL."""
    start = SessionExpirer.term_opened

    def term_opened(self: SessionExpirer, term: int, silent_s: dict[int, float]) -> None:
        start(self, term, silent_s)
        for session_id in self._deadlines.ends:
            session = self._state.session(session_id)
            assert session is not None
            self._deadlines.ends[session_id] -= 0.9 * session.ttl_ms / 1_000
            self._deadlines.push(session_id)

    patch.setattr(SessionExpirer, "term_opened", term_opened)


def vote_for_every_candidate(patch: pytest.MonkeyPatch) -> None:
    """A member forgets its vote immediately."""
    deliver = Core.handle_vote_request

    def handle_vote_request(self: Core, member: int, request: object) -> None:
        self._SyncObj__votedForNodeId = None
        deliver(self, member, request)  # type: ignore[arg-type]  # passed on unchanged

    patch.setattr(Core, "handle_vote_request", handle_vote_request)


def treat_the_last_frame_as_durable(patch: pytest.MonkeyPatch) -> None:
    """At its start, a member treats the last frame of the journal as durable, although its fsync may have failed."""

    def take_back_last_frame(self: Journal) -> None:
        self.synced_index = self.last_index

    patch.setattr(Journal, "_take_back_last_frame", take_back_last_frame)


def take_a_lock_that_is_held(patch: pytest.MonkeyPatch) -> None:
    """Consul's acquire does not look at the holder."""
    put = EntryTransaction._put_entry

    def put_entry(self: EntryTransaction, step: EntryPut) -> Problem | None:
        if step.verb is Verb.LOCK and (now := self.get(step.key)) is not None:
            put(self, EntryPut(step.key, b"", now.session, verb=Verb.UNLOCK))
        return put(self, step)

    patch.setattr(EntryTransaction, "_put_entry", put_entry)


def pass_every_check_of_a_transaction(patch: pytest.MonkeyPatch) -> None:
    """Consul's transactions write whatever their checks find."""
    patch.setattr(entries, "_check", lambda step, kv: None)


def trust_the_own_clock(patch: pytest.MonkeyPatch) -> None:
    """A member takes its machine's clock for the cluster's time."""
    patch.setattr(ClusterClock, "now_s", lambda _: time.time())


def never_set_the_time_back(patch: pytest.MonkeyPatch) -> None:
    """The time of the state only grows."""
    patch.setattr(StampTime, "is_ahead_of", lambda *_: False)


def count_downtime_by_the_wall_clock(patch: pytest.MonkeyPatch) -> None:
    """The time of day since the last entry is added to all ages."""
    measured = Ages.age_ms

    def age_ms(ages: Ages, revision: int) -> float:
        gap_ms = time.time() * 1000 - ages._state.time.time_ms
        return measured(ages, revision) + (gap_ms if gap_ms > 60_000 else 0)

    patch.setattr(Ages, "age_ms", age_ms)


PLANTS: Sequence[Plant] = (
    send_before_the_fsync,
    count_itself_before_the_fsync,
    read_without_a_quorum,
    confirm_without_a_quorum,
    propose_again_too_early,
    forget_results_of_numbered_writes,
    take_the_write_of_a_copy_for_a_retry,
    skip_history_after_a_snapshot,
    keep_deadlines_of_an_old_term,
    vote_for_every_candidate,
    treat_the_last_frame_as_durable,
    take_a_lock_that_is_held,
    pass_every_check_of_a_transaction,
    trust_the_own_clock,
    never_set_the_time_back,
    count_downtime_by_the_wall_clock,
)


RARE = {confirm_without_a_quorum: 11_425}
"""Seeds that detect a mistake which few others detect, so they are tried first."""


@pytest.mark.full
@pytest.mark.timeout(1_200)
@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_a_planted_mistake_is_detected(plant: Plant, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch)
    for seed in [RARE[plant], *SEEDS] if plant in RARE else SEEDS:
        report = run_quietly(seed)
        if report.violations:
            # A mistake that raises another exception would prove nothing.
            assert "TypeError" not in report.violations[0]
            assert "AttributeError" not in report.violations[0]
            print(f"{plant.__name__}: seed {seed}: {report.violations[0]}")
            return
    pytest.fail(f"{plant.__name__} was not detected by seeds {SEEDS[0]} to {SEEDS[-1]}")
