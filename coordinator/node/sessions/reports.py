"""Takes what members tell the leader about their clients (`attachments`), and starts the disconnect grace."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence

from coordinator.node.sessions.deadlines import Deadlines
from coordinator.node.sessions.endings import Endings
from coordinator.node.sessions.excuses import NO_ROUTE, Route
from coordinator.node.sessions.silences import SilenceNotes
from coordinator.node.sessions.streams import RETURN_S, RETURNS_S_MAX, Streams
from coordinator.work.jobs import Job


class Reports:
    """Applies reports as jobs, in the order of their arrival. A member that does not lead ignores them."""

    def __init__(self, deadlines: Deadlines, streams: Streams, endings: Endings) -> None:
        self._deadlines = deadlines
        self._streams = streams
        self._endings = endings
        self._loop = asyncio.get_running_loop()

    def renewed_before(self, member: int, ids: Sequence[int]) -> None:
        """Takes the sessions that an earlier leader renewed through a member."""
        if ids and self._deadlines.notes is not None:
            self._deadlines.run(self._take_routes(member, ids, self._deadlines.notes))

    def _take_routes(self, member: int, ids: Sequence[int], notes: SilenceNotes) -> Job:
        only, several = Route(member, False), Route(member, False, math.inf)
        for session_id in ids:
            # All sessions were adopted by an earlier job.
            if notes.unheard(session_id):
                other = self._deadlines.routes.get(session_id, NO_ROUTE).member not in (0, member)
                self._deadlines.routes[session_id] = several if other else only
            yield 1

    def still_attached(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Takes open streams that an earlier leader numbered, so that the end of older ones has no effect."""
        if attachments:
            self._deadlines.run(self._take_open(attachments))

    def _take_open(self, attachments: Sequence[tuple[int, int]]) -> Job:
        for session_id, number in attachments:
            yield 1
            if number <= self._streams.attachments.get(session_id, 0):
                continue
            if (session := self._deadlines.session(session_id)) is None:
                continue
            self._streams.attachments[session_id] = number
            self._streams.steady.pop(session_id, None)
            if session_id in self._streams.lost and session_id not in self._endings.due:
                del self._streams.lost[session_id]
                self._deadlines.start(session, self._loop.time())

    def connection_lost(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Applies the disconnect grace of sessions whose stream broke, if they have one and no newer stream."""
        if attachments:
            self._deadlines.run(self._take_broken(attachments, self._loop.time()))

    def _take_broken(self, attachments: Sequence[tuple[int, int]], now: float) -> Job:
        """`now`: when the report arrived."""
        any_lost = False
        for session_id, number in attachments:
            yield 2
            session = self._deadlines.session(session_id)
            if (
                session is None
                or number < self._streams.attachments.get(session_id, 1)
                or session_id in self._endings.due
                or self._deadlines.ends[session_id] > now + session.ttl_ms / 1000  # Renewed since.
            ):
                continue
            self._streams.steady.pop(session_id, None)
            self._deadlines.routes[session_id] = self._deadlines.routes.get(
                session_id, NO_ROUTE
            ).unsure()
            if session.disconnect_grace_ms is None:
                continue
            self._streams.attachments[session_id] = number
            deadline = now + session.disconnect_grace_ms / 1000
            if deadline < self._deadlines.end_of(session_id):
                any_lost = any_lost or session_id not in self._streams.lost
                self._streams.lost[session_id] = now
                self._deadlines.push(session_id)
        if any_lost:
            returning_until = max(self._streams.returning_until, now) + RETURN_S
            self._streams.returning_until = min(returning_until, now + RETURNS_S_MAX)
            if self._streams.returned_at > now:
                self._streams.scattered_at, self._streams.scattered_until = (
                    now,
                    self._streams.returned_at,
                )
