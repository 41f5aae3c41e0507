"""Names this member's *trouble*, its health condition, for the logs, the metrics and `coordctl doctor`."""

import asyncio

import structlog

from coordinator.consensus.interface import Consensus, Role
from coordinator.node.broadcast import send_to_others
from coordinator.node.health.disk_watch import DiskWatch
from coordinator.node.health.freshness import Freshness
from coordinator.node.health.polls import MemberPolls
from coordinator.node.health.starvation import Starvation
from coordinator.node.messages import ProgressQuestion
from coordinator.node.writes.space import Space
from coordinator.settings.core import Timing
from coordinator.thresholds import DISK_HANGS_ELECTIONS, FITTER_FACTOR, STARVED_WINDOW_S
from coordinator_common.diagnosis.facts import Vitals
from coordinator_common.diagnosis.troubles import TROUBLES, UNFIT, Trouble

PERIOD_S = 1.0

log = structlog.get_logger()


class Troubles:
    """Determines the trouble of this member, reacts to it, and logs changes in the troubles of all members."""

    def __init__(
        self,
        consensus: Consensus,
        member_id: int,
        freshness: Freshness,
        starvation: Starvation,
        progress: MemberPolls,
        disk: DiskWatch,
        space: Space,
        timing: Timing,
    ) -> None:
        self._election_s = timing.election_timeout_ms_max / 1000
        self._space = space
        self._consensus = consensus
        self._member_id = member_id
        self._freshness = freshness
        self._starvation = starvation
        self._progress = progress
        self._disk = disk
        self._logged: dict[int, str] = {}
        """The trouble that was last logged for each member, by id."""
        self._checked_at = 0.0
        self._asking: asyncio.Task[None] | None = None

    @property
    def current(self) -> Trouble | None:
        """This member's trouble; None if it is healthy.

        If several troubles apply, the cause is reported instead of its effects, such as "disk-hangs" instead of
        "behind".
        """
        condition, stale = self._consensus.condition, self._freshness.is_stale()
        running_s, latency = max(condition.sync_running_s, self._disk.probing_s), self._disk.latency
        if running_s > DISK_HANGS_ELECTIONS * self._election_s:
            return "disk-hangs"
        if condition.dropped_out:
            return "disk-low"
        if condition.catching_up:
            return "journal-lost"
        if self._starvation.starved:
            return "starved"
        if stale and self._consensus.status.leader is None:
            return "cut-off"
        if latency.slow or max(running_s, latency.last_s) > self._election_s:
            return "disk-slow"
        if stale:
            return "behind"
        return "snapshot-damaged" if condition.snapshot_damaged else None

    def check(self, now: float) -> None:
        """Announces a change of this member's trouble, and polls the others if necessary. Must be called regularly."""
        if now - self._checked_at < PERIOD_S / 2:
            return
        self._checked_at = now
        self._disk.check(now)
        trouble, status = self.current, self._consensus.status
        if self.note(self._member_id, trouble or ""):
            # Tell the other members, so that they log the trouble, too. This member's log file may be on the failing
            # disk.
            news = self._progress.own(ProgressQuestion(0, vitals=True))
            send_to_others(self._consensus, self._member_id, news)
        if self._asking is None or self._asking.done():
            if trouble == "starved" and status.role is Role.LEADER:
                self._asking = asyncio.create_task(self._resign())
            elif self._space.any_short:
                self._asking = asyncio.create_task(self._look_for_unfit())
            elif self._freshness.stale.is_set() and status.leader is None:
                self._asking = asyncio.create_task(self._look_for_progress())

    def stop(self) -> None:
        """Cancels a poll of the other members that is in progress. Idempotent."""
        if self._asking is not None:
            self._asking.cancel()

    def note(self, member: int, trouble: str) -> bool:
        """Logs a member's trouble if it has changed, and returns whether it has. An empty `trouble` means healthy."""
        name = next((each.name for each in self._consensus.members if each.id == member), None)
        before = self._logged.get(member, "")
        if name is None or trouble == before or (trouble and trouble not in TROUBLES):
            return False
        self._logged[member] = trouble
        if trouble:
            problem, advice = (text.format(name=name) for text in TROUBLES[trouble])
            log.warning(problem, member=name, trouble=trouble, advice=advice)
        else:
            log.info("a member is well again", member=name, before=before)
        return True

    async def _vitals_of(self, members: list[int], timeout_s: float) -> dict[int, Vitals]:
        """Asks members for their vitals (facts about their health). Returns the timely replies, by member id."""
        replies = await asyncio.gather(
            *(self._progress.ask_for_vitals(member, timeout_s) for member in members)
        )
        found = {}
        for member, reply in zip(members, replies, strict=True):
            if reply is not None:
                self._freshness.others_applied(reply.applied_index)
                if reply.vitals is not None:
                    found[member] = reply.vitals
        return found

    async def _resign(self) -> None:
        others = [p.id for p in self._consensus.members if p.voter and p.id != self._member_id]
        found = await self._vitals_of(others, STARVED_WINDOW_S)
        share_max = self._starvation.waiting_share / FITTER_FACTOR
        fitter = [
            member
            for member, vitals in found.items()
            if not vitals.trouble and vitals.waiting_share < share_max
        ]
        # Give up the leadership only if the members that are healthy and get clearly more CPU time are a majority.
        # Otherwise the next leader's writes would have to wait for a slow member, too.
        if 2 * len(fitter) > len(others) + 1:
            self._consensus.resign("it gets too little CPU time", fitter)

    async def _look_for_unfit(self) -> None:
        """Tells `Space` which voters are connected, but can't store entries.

        A member whose disk is nearly full must not stop storing entries if the others can't commit without it.
        """
        found = await self._vitals_of([p.id for p in self._consensus.members if p.voter], PERIOD_S)
        self._space.note_unfit([m for m, vitals in found.items() if vitals.trouble in UNFIT])

    async def _look_for_progress(self) -> None:
        """Asks the others for their applied indices, to find out whether they make progress without this member.

        This helps a member that is cut off from the leader, but still reaches other members.
        """
        self._freshness.others_applied(max((await self._progress.ask(PERIOD_S)).values()))
