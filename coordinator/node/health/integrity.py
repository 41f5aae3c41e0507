"""Compares the states of all members; a member that differs from a majority stops serving.

The leader regularly proposes a `DigestCheck`. Each member that applies it sends the digest (a hash) of its state at
that log index to all others. Once a majority of the voters has the same digest, all members know which states are
right. A member that restarts forgets its alarms, and raises them again at the next comparison.
"""

import asyncio
from collections import Counter
from collections.abc import Callable

import structlog

from coordinator.consensus.interface import Consensus, Role
from coordinator.errors import REPLACEMENT_STEPS, FatalError
from coordinator.node.broadcast import send_to_others
from coordinator.node.interface import Alarm, AlarmKind
from coordinator.node.messages import DigestReport, encode_message
from coordinator.node.writes.internal_proposer import InternalProposer, Offer
from coordinator.settings.core import Timing
from coordinator.state.commands import DigestCheck
from coordinator.state.digest import DIGEST_VERSION
from coordinator.state.machine import StateMachine

REPORTS_MAX = 16
"""The number of digest reports that are kept for each member. The reports with the highest indices are kept."""
GRACE_S = 5.0
"""How long a member waits for further digests, before it raises the alarm that no majority agrees."""
SKIPPED_MAX = 10
"""How often in a row the leader may skip the periodic comparison because its own state has not changed.

The leader still compares now and then, as another member's state may have been corrupted meanwhile.
"""
REPAIR_STEPS = f"It must not serve its data: {REPLACEMENT_STEPS}; see docs/operate/members.md"

log = structlog.get_logger()


class Integrity:
    """Collects the digests of all members, and decides which members differ."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        member_id: int,
        timing: Timing,
        offer: Offer,
        fail: Callable[[FatalError], None],
    ) -> None:
        self._consensus = consensus
        self._state = state
        self._member_id = member_id
        self._period_s = timing.digest_check_ms / 1000
        self._proposer = InternalProposer(offer, "compare digests")
        self._fail = fail
        self._loop = asyncio.get_running_loop()
        self._next_at = self._loop.time() + self._period_s
        self._checked_digest = ""
        self._skipped = 0
        # The reported digests, by member id and then by log index.
        self._reports: dict[int, dict[int, str]] = {}
        # For each log index at which this member has reported a digest and no majority has agreed yet: the time until
        # which this member waits for the reports of the others.
        self._undecided: dict[int, float] = {}
        # For each member, the highest log index at which its digest differed from the digest of a majority.
        self._diverged: dict[int, int] = {}
        # For each member, the highest log index at which its digest was compared with the digest of a majority.
        self._judged: dict[int, int] = {}
        self._agreed_at = 0
        self._disagreed_at = 0

    def check(self, now: float) -> None:
        """Stops waiting for overdue reports. As leader, also proposes the next comparison if one is due and needed."""
        for index in [index for index, until in self._undecided.items() if now >= until]:
            del self._undecided[index]
            self._judge(index, late=True)
        if not self._period_s or now < self._next_at or self._proposer.busy:
            return
        alone = len(self._consensus.members) == 1
        if not alone and self._consensus.status.role is Role.LEADER:
            self._next_at = now + self._period_s
            self._skipped += 1
            changed = self._state.digest() != self._checked_digest
            if changed or self._differences() or self._skipped > SKIPPED_MAX:
                self._proposer.propose(DigestCheck(DIGEST_VERSION))

    def checked(self, index: int, digest_version: int) -> None:
        """Reports the digest of the state. Called when the entry at `index`, with a `DigestCheck`, was applied."""
        self._next_at = self._loop.time() + self._period_s
        self._skipped = 0
        if digest_version != DIGEST_VERSION:
            return
        digest = self._checked_digest = self._state.digest()
        self._note(self._member_id, index, digest)
        self._undecided[index] = self._loop.time() + GRACE_S
        for forgotten in self._undecided.keys() - self._reports[self._member_id].keys():
            del self._undecided[forgotten]
        send_to_others(self._consensus, self._member_id, DigestReport(index, digest))
        self._judge(index)

    def received(self, member: int, message: DigestReport) -> None:
        """Records the digest that another member reported, and compares it with the other digests at that index."""
        if any(peer.id == member for peer in self._consensus.members):
            self._note(member, message.index, message.digest)
            self._judge(message.index)

    def _note(self, member: int, index: int, digest: str) -> None:
        reports = self._reports.setdefault(member, {})
        reports[index] = digest
        if len(reports) > REPORTS_MAX:
            del reports[min(reports)]

    def peer_connected(self, member: int) -> None:
        """Sends the newest report again to a member that may have missed it."""
        own = self._reports.get(self._member_id)
        if own:
            index = max(own)
            self._consensus.send(member, encode_message(DigestReport(index, own[index])))

    def state_replaced(self) -> None:
        """Drops the reports of this member, as a snapshot has replaced the state that they describe."""
        self._reports.pop(self._member_id, None)
        self._undecided.clear()

    # --- comparing ----------------------------------------------------------------------------------

    def _judge(self, index: int, *, late: bool = False) -> None:
        voters = {peer.id for peer in self._consensus.members if peer.voter}
        self._forget_except({peer.id for peer in self._consensus.members})
        found = {m: reports[index] for m, reports in self._reports.items() if index in reports}
        votes = Counter(digest for member, digest in found.items() if member in voters)
        for digest, count in votes.most_common(1):
            if 2 * count > len(voters):
                self._decide(index, found, digest)
                return
        if len(set(found.values())) > 1 and (late or votes.total() == len(voters)):
            self._disagree(index)

    def _forget_except(self, members: set[int]) -> None:
        for known in (self._reports, self._diverged, self._judged):
            for member in known.keys() - members:
                del known[member]

    def _decide(self, index: int, found: dict[int, str], digest: str) -> None:
        self._undecided.pop(index, None)
        self._agreed_at = max(self._agreed_at, index)
        if found.get(self._member_id, digest) != digest:
            self._fail(
                FatalError(
                    f"the state of this member differs from that of a majority at index {index} of the log. "
                    f"{REPAIR_STEPS}"
                )
            )
            return
        for member, reported in found.items():
            if index < self._judged.get(member, 0):
                continue
            self._judged[member] = index
            if reported == digest:
                if self._diverged.pop(member, None) is not None:
                    log.info(
                        "the state of a member agrees again", member=self._name(member), index=index
                    )
            else:
                if member not in self._diverged:
                    log.error(
                        "the state of a member differs from a majority",
                        member=self._name(member),
                        index=index,
                    )
                self._diverged[member] = index

    def _disagree(self, index: int) -> None:
        if index > self._agreed_at:
            if not self._disagreement:
                log.error("states of members differ, and no majority agrees", index=index)
            self._disagreed_at = max(self._disagreed_at, index)

    @property
    def _disagreement(self) -> bool:
        return self._disagreed_at > self._agreed_at

    def _name(self, member: int) -> str:
        return next((p.name for p in self._consensus.members if p.id == member), str(member))

    def alarms(self) -> list[Alarm]:
        """Returns the alarms about differing digests, and about faults that consensus has detected (`Incident`)."""
        incidents = self._consensus.condition.incidents
        found = [Alarm(AlarmKind(each.kind), each.member, each.message) for each in incidents]
        return [*self._differences(), *found]

    def _differences(self) -> list[Alarm]:
        members = {peer.id: peer.name for peer in self._consensus.members}
        found = [
            Alarm(
                AlarmKind.DIVERGED,
                member,
                f"the state of {members[member]} differs from that of a majority since index {index}: "
                "move its data folder aside, and replace it",
            )
            for member, index in sorted(self._diverged.items())
            if member in members
        ]
        if self._disagreement:
            message = (
                f"states of members differ at index {self._disagreed_at}, and no majority agrees"
            )
            found.append(Alarm(AlarmKind.DISAGREEMENT, 0, message))
        return found
