"""Renews sessions on the leader.

A keep-alive is recorded when it arrives. Then a majority must confirm that this member still leads in the same term,
and only then is the keep-alive answered. So any later leader takes over after the keep-alive arrived, and the session
gets at least the TTL that the reply promises.

Work on many sessions runs as *jobs*: generators that are spread over turns of the event loop, with a budget of work for
each turn (`work/jobs.py`).
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence

from coordinator.consensus.interface import Consensus
from coordinator.node.health.load import Load
from coordinator.node.messages import ONLY_LOOK, Renewal
from coordinator.node.sessions.deadlines import Deadlines
from coordinator.node.sessions.disruptions import PUNCTUAL_SHARE
from coordinator.node.sessions.endings import Endings
from coordinator.node.sessions.silences import SilenceNotes
from coordinator.node.sessions.streams import Streams
from coordinator.state.machine import StateMachine
from coordinator.state.model import is_system
from coordinator.work.jobs import Job, Jobs

RENEWAL_SHARES = 3
"""The budget of keep-alives in one turn of the event loop, as a multiple of the budget of other jobs."""
RENEWAL_WAIT_S_MAX = 0.5
"""How long keep-alives may be queued. Older ones are refused, as their late answers would delay all later ones."""
STEADY_PER_SESSION = 8
"""How many keep-alives that only move a deadline count as one unit of a job's budget (the work for one session)."""

_ENDING = -1
"""Used instead of the number of a session's keep-alive stream if the session's expiry has already been proposed.

Such a session is not renewed.
"""


class Renewer:
    """Processes the keep-alives from all members, in a job queue that is separate from other work on sessions."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        member_id: int,
        load: Load,
        deadlines: Deadlines,
        streams: Streams,
        endings: Endings,
    ) -> None:
        self._consensus = consensus
        self._state = state
        self._member_id = member_id
        self._load = load
        self._deadlines = deadlines
        self._streams = streams
        self._endings = endings
        self._loop = asyncio.get_running_loop()
        self._renewals = Jobs(RENEWAL_SHARES)

    def then(self, call: Callable[[], object]) -> None:
        """Calls a function once all keep-alives that have arrived so far are recorded."""
        self._renewals.then(call)

    async def keep_alive(
        self,
        ids: Sequence[int],
        attachments: Sequence[int],
        timeout_s: float,
        member: int = 0,
        member_term: int = 0,
    ) -> tuple[Renewal, ...] | None:
        """Renews sessions, as the leader. `node.messages.KeepAlive` describes the `attachments`.

        `member` is the member that received the keep-alives, or 0 for this member. `member_term` is that member's term,
        which can count as a confirmation of this leader (`Consensus.confirm`). Returns None if this member does not
        lead, or could not confirm in time that it does.
        """
        term, notes = self._deadlines.term, self._deadlines.notes
        if notes is None:
            return None
        deadline = self._loop.time() + timeout_s
        member = member or self._member_id
        # Renew first. The call may have to wait for a session whose expiry was proposed, and its other sessions must
        # not expire meanwhile.
        numbers = await self._renew_in_turn(ids, attachments, member, notes)
        if _ENDING in numbers:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    while self._deadlines.notes is notes and self._endings.any_proposed(ids):
                        await self._endings.settled.wait()
            numbers = await self._renew_in_turn(ids, attachments, member, notes)
        if self._deadlines.notes is not notes or len(numbers) < len(ids) or _ENDING in numbers:
            return None
        if not await notes.retracted(ids, deadline):
            return None
        left = max(0.0, deadline - self._loop.time())
        confirmed = await self._consensus.confirm(left, member, member_term)
        if confirmed != term or self._deadlines.term != term:
            return None
        steady = self._streams.steady
        if any(self._state.session(i) is None for i in ids if i not in steady):
            # An unknown session may have been opened by an entry that another member has applied, but this member has
            # not applied yet.
            left = max(0.0, deadline - self._loop.time())
            if not await self._consensus.read_barrier(left) or self._deadlines.term != term:
                return None
        if self._endings.any_proposed(ids):
            return None
        return tuple(
            known.renewal
            if (known := steady.get(i)) is not None and known.renewal.attachment == number
            else self._renewal(i, number, asked == ONLY_LOOK)
            for i, number, asked in zip(ids, numbers, attachments, strict=True)
        )

    async def _renew_in_turn(
        self, ids: Sequence[int], attachments: Sequence[int], member: int, notes: SilenceNotes
    ) -> list[int]:
        numbers: list[int] = []
        renew = self._renew(ids, attachments, member, notes, numbers, self._loop.time())
        self._renewals.add(self._deadlines.while_leading(notes, renew))
        await self._renewals.finished()
        return numbers

    def _renewal(self, session_id: int, number: int, looked: bool) -> Renewal:
        session = (
            self._state.session(session_id) if looked else self._deadlines.renewable(session_id)
        )
        if session is None or session_id not in self._deadlines:
            return Renewal(0, number)
        left_s = max(self._deadlines.end_of(session_id) - self._loop.time(), 0.0)
        return Renewal(session.ttl_ms, number, round(1000 * left_s))

    def _renew(
        self,
        ids: Sequence[int],
        attachments: Sequence[int],
        member: int,
        notes: SilenceNotes,
        numbers: list[int],
        queued_at: float,
    ) -> Job:
        """A job that moves the deadlines of sessions, and appends the number of each session's stream to `numbers`.

        It renews nothing if it has been queued for longer than `RENEWAL_WAIT_S_MAX`.
        """
        now = self._loop.time()
        self._load.kept_waiting(queued_at, now)
        if now - queued_at > RENEWAL_WAIT_S_MAX:
            return
        for session_id, number in zip(ids, attachments, strict=True):
            known = self._streams.steady.get(session_id)
            if (
                known is not None
                and known.renewal.attachment == number
                and known.member == member
                and self._deadlines.ends[session_id] - now > (1 - PUNCTUAL_SHARE) * known.ttl_s
            ):
                self._deadlines.ends[session_id] = now + known.ttl_s
                numbers.append(number)
                continue
            yield 1
            now, session = self._loop.time(), self._deadlines.session(session_id)
            if session_id in self._endings.proposed:
                numbers.append(_ENDING)
                continue
            if session is None or is_system(session) or number == ONLY_LOOK:
                numbers.append(0)
                continue
            numbers.append(self._deadlines.renewed(session, number, member, now))
            if session_id in self._endings.due:
                self._endings.restore((session_id,))
            notes.heard(session_id)
        yield len(ids) // STEADY_PER_SESSION
