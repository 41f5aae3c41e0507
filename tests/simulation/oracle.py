"""Checks that all members apply the same entries, and computes the state that follows from them.

The first member that applies an entry determines the content at its index; every other member must apply the same. A
reference state machine, without crashes, snapshots and compaction, applies each entry once and keeps all history.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable

from coordinator.consensus.disk import Disk
from coordinator.consensus.interface import ConsensusStatus, Peer, Role
from coordinator.metrics.measures import Measures
from coordinator.node.member import MemberNode
from coordinator.node.sessions.policy import ExpiryPolicy
from coordinator.settings.core import Limits, Timing
from coordinator.state.archive import FLAGS
from coordinator.state.commands import (
    Range,
    SessionExpire,
    decode_command,
    decode_proposal,
    decode_timed_bundle,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Batch, KeyValue, is_system
from coordinator.state.results import Applied, Failure
from coordinator.state.view import with_prefix
from coordinator.ways_out.rules import Rules
from tests.simulation.history import SessionStory, Truth
from tests.simulation.loop import SimLoop

DIGEST_EVERY = 64
"""Members compare their whole state at each multiple of this index."""


class Oracle:
    """See the module. Violations are collected; the simulation continues."""

    def __init__(self, loop: SimLoop) -> None:
        self.machine = StateMachine()
        self.batches: list[Batch] = []
        """All revisions, from 2 on."""
        self.sessions: dict[int, SessionStory] = {}
        self.successors: dict[int, float] = {}
        """The cluster's own sessions, and their TTLs in seconds."""
        self.leaders: dict[int, int] = {}
        """The leader of each term."""
        self.violations: list[str] = []
        self.on_entry: Callable[[list[Batch]], None] = lambda _: None
        """Gets the revisions of each entry, when the first member has applied it."""
        self._loop = loop
        self._indexes: list[int] = []
        self._entries: dict[int, tuple[int, bytes]] = {}
        self._settled_at: dict[int, float] = {}
        """When the first member applied each entry."""
        self._revisions: list[int] = [1]
        """The revision before the first entry and after each entry."""
        self._digests: dict[int, str] = {}

    @property
    def last_index(self) -> int:
        return self._indexes[-1] if self._indexes else 0

    @property
    def truth(self) -> Truth:
        return Truth(self.batches, self.sessions)

    @property
    def entry_count(self) -> int:
        return len(self._indexes)

    def begin_with(self, machine: StateMachine) -> None:
        """Takes the first state of a restored cluster. It has only successor sessions, whose TTLs have not begun."""
        self.machine, self._revisions = machine, [machine.revision]
        for session in machine.sessions():
            self.sessions[session.id] = SessionStory(self._loop.now)
            self.successors[session.id] = session.ttl_ms / 1_000

    def applied(self, node: ObservedNode, index: int, term: int, entry: bytes) -> None:
        """Called when a member applied an entry; `node.previous` is the index of its previous one."""
        who = f"n{node.member.id}"
        expected = self._following(node.previous)
        if index > self.last_index and expected is None:
            self._settle(index, term, entry)
        elif expected != index:
            self.violations.append(
                f"{who} applied entry {index} after {node.previous}; others have {expected} there"
            )
            return
        elif self._entries[index] != (term, entry):
            self.violations.append(
                f"{who} applied another entry {index} (term {term}) than others (term {self._entries[index][0]})"
            )
            return
        if index in self._digests and node.state.digest() != self._digests[index]:
            self.violations.append(
                f"the state of {who} after entry {index} differs from that of the log"
            )

    def restored(self, node: ObservedNode, index: int) -> None:
        """Called when a member installed a snapshot at an index."""
        if index > self.last_index:
            # The last entry may be a configuration or a no-op, which does not change the state.
            pass
        revision = self._revisions[bisect_right(self._indexes, index)]
        if node.state.revision != revision:
            self.violations.append(
                f"n{node.member.id} restored revision {node.state.revision} as of entry {index}; it was {revision}"
            )

    def led(self, member: int, status: ConsensusStatus) -> None:
        """Called when a member reports its role, term and leader."""
        if status.role is Role.LEADER and self.leaders.setdefault(status.term, member) != member:
            self.violations.append(
                f"n{member} and n{self.leaders[status.term]} both lead term {status.term}"
            )

    def staleness_s(self, node: ObservedNode) -> float:
        """Returns for how long another member has had an entry applied that this one has not."""
        missing = self._following(node.previous)
        return 0.0 if missing is None else self._loop.now - self._settled_at[missing]

    def _following(self, index: int) -> int | None:
        position = bisect_right(self._indexes, index)
        return self._indexes[position] if position < len(self._indexes) else None

    def _settle(self, index: int, term: int, entry: bytes) -> None:
        applied = self.machine.apply(entry)
        self._indexes.append(index)
        self._entries[index] = (term, entry)
        self._settled_at[index] = self._loop.now
        self._revisions.append(self.machine.revision)
        self.batches += applied.batches
        self.on_entry(applied.batches)
        self._tell(applied, _expired_by(entry, term) if applied.ended else set())
        if index % DIGEST_EVERY == 0:
            self._digests[index] = self.machine.digest()
            self._check_archive()

    def _check_archive(self) -> None:
        """Compares what the archive says about earlier revisions with the complete history. It may refuse, not err."""
        flags: dict[bytes, KeyValue | None] = {}
        for batch in self.batches[: max(self.machine.compacted_revision - 1, 0)]:
            changed = {event.key: event.kv for event in batch.events if event.key.startswith(FLAGS)}
            if not changed:
                continue
            flags |= changed
            found = self.machine.range(Range(with_prefix(FLAGS), batch.revision), archived=True)
            if not isinstance(found, Failure) and {*found.kvs} != {*flags.values()} - {None}:
                self.violations.append(f"the archive is wrong about revision {batch.revision}")

    def _tell(self, applied: Applied, expired: set[int]) -> None:
        """Updates the records of sessions. One entry may end a session and open it again, or open and end it."""
        now = self._loop.now
        ended = Counter(applied.ended)
        for session in applied.opened:
            known = self.sessions.get(session.id)
            if known is not None and known.ended_at is None:
                known.ended_at, known.expired = now, session.id in expired
                ended[session.id] -= 1
            earlier = () if known is None else (*known.earlier, known)
            self.sessions[session.id] = SessionStory(now, earlier=earlier)
            if is_system(session):
                self.successors[session.id] = session.ttl_ms / 1_000
        for session_id in +ended:
            story = self.sessions[session_id]
            story.ended_at, story.expired = now, session_id in expired


def _expired_by(entry: bytes, term: int) -> set[int]:
    """Returns the sessions that an entry expires. Expirations from an earlier term are ignored."""
    expired: set[int] = set()
    for raw in decode_timed_bundle(entry)[1]:
        command = decode_command(decode_proposal(raw).command)
        if isinstance(command, SessionExpire) and command.term == term:
            expired.update(command.ids)
    return expired


class ObservedNode(MemberNode):
    """A node that reports every step to the oracle."""

    def __init__(
        self,
        oracle: Oracle,
        member: Peer,
        client_address: str,
        limits: Limits,
        timing: Timing,
        expiry_policy: ExpiryPolicy,
        disk_free: Callable[[], int] | None = None,
        processor_s: Callable[[], float] | None = None,
        measures: Measures | None = None,
        disk: Disk | None = None,
    ) -> None:
        super().__init__(
            member,
            client_address,
            limits,
            timing,
            disk_free=disk_free,
            expiry_policy=expiry_policy,
            processor_s=processor_s,
            measures=measures,
            disk=disk,
            ways_out=Rules,
        )
        self.previous = 0
        """Index of the last applied entry."""
        self._oracle = oracle

    def apply(self, index: int, term: int, entry: bytes) -> None:
        super().apply(index, term, entry)
        self._oracle.applied(self, index, term, entry)
        self.previous = index

    def restore(self, index: int, term: int, prepared: object) -> None:
        super().restore(index, term, prepared)
        self.previous = index
        self._oracle.restored(self, index)

    def leadership_changed(self, status: ConsensusStatus) -> None:
        self._oracle.led(self.member.id, status)
        super().leadership_changed(status)
