"""Lets other members probe a target that this node can't reach, and probes targets for them.

The membership protocol SWIM calls these indirect probes. They keep one broken link from making instances unhealthy.
A question only names a check, so a member connects to nothing but what its own catalog and settings allow.
"""

import asyncio
from collections.abc import Callable

from coordinator.catalog.interface import CheckedServices
from coordinator.checks.http_probe import Warned
from coordinator.checks.probes import Forbidden, NotRun, Prober, Unreached, one_line
from coordinator.checks.scheduled_check import ScheduledCheck
from coordinator.checks.scheduling import ConcurrencyLimit, SharedRate
from coordinator.checks.startup import PROBE_INTERVAL_S
from coordinator.node.interface import Node
from coordinator.node.messages import DelegatedReport, ProbeQuestion, ProbeReport
from coordinator_common.services.check_definitions import Check
from coordinator_common.services.service_rules import HEALTHY

SEARCHES_PER_S = 4.0
"""The sustained rate of searches. A *search* asks one other member whether it reaches an unhealthy target.

Most such targets are dead, so the rate does not grow with their number.
"""
SEARCH_BURST_S = 10.0
"""Searches may run this far ahead of their rate."""
CONFIRM_S = 2.0
"""How long this node waits for other members' probes after its own has failed, unless the timeout is shorter.

The wait is short because a dead instance stays healthy until it ends, and a member may be silent. A firewall on this
node's link can refuse a connection to a slow instance, so the wait lasts at least until one member has failed too.
"""


class IndirectProbes:
    """Runs this node's probes, with the help of other members if it can't connect to a target."""

    def __init__(self, node: Node, prober: Prober, warn: Callable[..., None]) -> None:
        self._node = node
        self._prober = prober
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._searches = SharedRate(SEARCHES_PER_S)

    async def probe(
        self, scheduled: ScheduledCheck, check: Check, began: float, probed: Callable[[bool], None]
    ) -> str | None:
        """Like `Prober.probe`. Calls `probed` when this node's own probe is over, with whether that probe failed."""
        # The other members get more than `CONFIRM_S` if the instance is unhealthy already, so that waiting hides
        # nothing, or if one of them reached it in the last run.
        patient = scheduled.counter.status not in HEALTHY or scheduled.reached_by is not None
        # If the last run could not connect, the others probe at the same time as this node, which saves a timeout.
        asked = self._ask(scheduled, check, began) if scheduled.unreached else {}
        try:
            failure = await self._prober.probe(check)
            probed(failure is not None and not isinstance(failure, Warned))
            scheduled.unreached, scheduled.reached_by = isinstance(failure, Unreached), None
            if scheduled.unreached and not asked and scheduled.failure_decides(began):
                asked = self._ask(scheduled, check, began)
            until, confirmed = self._loop.time() + CONFIRM_S, False
            while scheduled.unreached and asked:
                wait_s = until - self._loop.time() if confirmed and not patient else None
                done, _ = await asyncio.wait(
                    asked, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED
                )
                if not done:
                    break
                for task in done:
                    member = asked.pop(task)
                    if isinstance(report := task.result(), ProbeReport):
                        scheduled.reached_by = member
                        self._warn(
                            "this node can't reach an instance that another member reaches",
                            service=scheduled.service,
                            id=scheduled.id,
                            member=member,
                            reason=str(failure),
                        )
                        note = report.note and one_line(report.note)
                        return Warned(note) if report.warned else note
                confirmed = True
            return failure
        finally:
            for task in asked:
                task.cancel()

    def _ask(
        self, scheduled: ScheduledCheck, check: Check, began: float
    ) -> dict[asyncio.Task[DelegatedReport | None], str]:
        """Asks as many members as the run needs; returns the awaited reports, each with the name of its member."""
        node, timeout_s, decisive = self._node, check.timeout_s, scheduled.failure_decides(began)
        timeout_s = min(timeout_s, max(began + timeout_s - self._loop.time(), CONFIRM_S))
        peers = [m.peer for m in node.members() if m.connected and m.peer.id != node.member.id]
        # A decisive run asks all members, because any of them may be behind the same broken link.
        chosen = [peer for peer in peers if decisive or peer.name == scheduled.reached_by]
        if peers and not chosen and self._may_search(scheduled):
            scheduled.searches += 1
            chosen = [peers[scheduled.searches % len(peers)]]
            if not scheduled.unresponsive:
                # This node's own probe fails quickly, so a silent member must not hold up the next startup probe.
                timeout_s = min(timeout_s, PROBE_INTERVAL_S)
        question = ProbeQuestion(*scheduled.pair, scheduled.name, scheduled.first_revision)
        return {
            self._loop.create_task(node.delegate(peer.id, question, timeout_s)): peer.name
            for peer in chosen
        }

    def _may_search(self, scheduled: ScheduledCheck) -> bool:
        now = self._loop.time()
        due = max(now, self._searches.earliest(scheduled.service, now))
        if scheduled.counter.status in HEALTHY or due > now + SEARCH_BURST_S:
            return False
        self._searches.book(scheduled.service, due)
        return True


class ProbesForOthers:
    """Answers the questions of other members. Its probes have their own places, so they delay no check of this node."""

    def __init__(self, node: Node, catalog: CheckedServices, prober: Prober, places: int) -> None:
        self._node = node
        self._catalog = catalog
        self._prober = prober
        self._loop = asyncio.get_running_loop()
        self._turns: ConcurrencyLimit[asyncio.Future[None]] = ConcurrencyLimit(places)

    async def run(self) -> None:
        """Answers until it is cancelled. A clone does not start this task, and so probes nothing."""
        await self._node.serve_delegated(ProbeQuestion, self._answer)

    async def _answer(self, question: ProbeQuestion) -> ProbeReport | None:
        asked_at, turn = self._loop.time(), self._loop.create_future()
        self._turns.add(turn, question.service, unresponsive=False)
        self._give_turns()
        try:
            await turn
            check = self._check(question)
            # The member that asked waits for at most one timeout, so a late probe would take a place in vain.
            if check is None or self._loop.time() > asked_at + check.timeout_s / 2:
                return None
            failure = await self._prober.probe(check)
        except NotRun:
            return None
        finally:
            if not turn.cancelled():
                self._turns.done(turn)
                self._give_turns()
        if isinstance(failure, Unreached | Forbidden):
            return None
        return ProbeReport(failure and str(failure), isinstance(failure, Warned))

    def _give_turns(self) -> None:
        while (turn := self._turns.start_next()) is not None:
            if turn.cancelled():
                self._turns.done(turn)
            else:
                turn.set_result(None)

    def _check(self, question: ProbeQuestion) -> Check | None:
        """Returns the check that a question names, if this node knows it and it has a target."""
        instance = self._catalog.instance(question.service, question.id)
        if (
            instance is None
            or instance.mod_revision < question.revision
            or question.check not in instance.check_definitions
        ):
            return None
        check = ScheduledCheck.of(instance, question.check, None, self._node.limits).check
        return check if check and check.target else None
