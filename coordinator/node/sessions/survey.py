"""Counts the sessions whose expiry the leader postpones, for example due to overload, for metrics and diagnosis."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Collection, Iterator
from itertools import chain, islice

from coordinator.node.sessions.deadlines import Deadlines
from coordinator.node.sessions.endings import Endings
from coordinator.node.sessions.overload_poll import OverloadPoll
from coordinator.state.machine import StateMachine
from coordinator_common.diagnosis.facts import Postponement

SURVEY_S = 1.0
"""How long the list of postponements is cached."""
SURVEY_SESSIONS_MAX = 250
"""The most sessions that are examined for one kind of postponement. The count of a larger set is estimated."""


class Survey:
    """Counts the postponed sessions, by the cause of the postponement and the member that is responsible for it."""

    def __init__(
        self,
        state: StateMachine,
        overload_poll: OverloadPoll,
        deadlines: Deadlines,
        endings: Endings,
    ) -> None:
        self._state = state
        self._overload_poll = overload_poll
        self._deadlines = deadlines
        self._endings = endings
        self._loop = asyncio.get_running_loop()
        # The sessions whose deadline has passed, and which only remain until the members have told the leader when they
        # were overloaded (`overload_poll`).
        self.suspects: dict[int, None] = {}
        self._surveyed_at = -math.inf
        self._survey: tuple[Postponement, ...] = ()

    def drop(self) -> None:
        """Forgets all sessions."""
        self._surveyed_at, self.suspects = -math.inf, {}

    def postponements(self) -> tuple[Postponement, ...]:
        """Returns how many sessions have outlived their deadline because of problems in the cluster, by cause."""
        now = self._loop.time()
        if now - self._surveyed_at >= SURVEY_S:
            counts = defaultdict[tuple[str, int], float](float)
            delays_s = defaultdict[tuple[str, int], float](float)
            for cause, member, delay_s, count in self._postponed(now):
                counts[cause, member] += count
                delays_s[cause, member] = max(delays_s[cause, member], delay_s)
            self._surveyed_at = now
            self._survey = tuple(
                Postponement(
                    cause=cause,
                    member=member,
                    sessions=round(count),
                    delay_s=delays_s[cause, member],
                )
                for (cause, member), count in sorted(counts.items())
            )
        return self._survey

    def _postponed(self, now: float) -> Iterator[tuple[str, int, float, float]]:
        """Yields samples of postponed sessions: cause, member, delay, and how many sessions the sample stands for."""
        if self._deadlines.notes is None:
            return
        extensions, extended = self._overload_poll.extensions(), self._deadlines.extended
        suspects = self.suspects if self._overload_poll.under_way else {}
        waiting = (each for each in _sample(suspects) if each[0] not in extended)
        for session_id, count in chain(_sample(extended), waiting):
            session = self._state.session(session_id)
            if session is None or session_id in self._endings.due:
                continue
            if (delay_s := now - self._deadlines.end_of(session_id)) <= 0:
                continue
            if session_id not in extended:
                yield "silent_member", self._overload_poll.slowest(), delay_s, count
            elif self._deadlines.awaited_until(session_id, extensions) > now:
                yield "reconnects", 0, delay_s, count
            else:
                heard_at = self._deadlines.deadline_of(session) - session.ttl_ms / 1000
                member = extensions.cause(*self._deadlines.way_of(session, extensions), heard_at)
                yield "overload", member, delay_s, count
        # A new leader restarts all TTLs, so it does not know the original deadline of a session that it has never
        # renewed. Such a session counts as postponed after half its TTL, as a live client would have renewed it by
        # then.
        for session_id, count in _sample(self._deadlines.notes.all_unheard()):
            session = self._deadlines.renewable(session_id)
            if session is None or session_id in extended or session_id in suspects:
                continue
            if self._deadlines.deadline_of(session) - now < session.ttl_ms / 2000:
                yield self._deadlines.started_for, 0, 0.0, count


def _sample(ids: Collection[int]) -> Iterator[tuple[int, float]]:
    """Yields an evenly spaced sample of sessions, each with the number of sessions that it stands for."""
    some = list(islice(ids, 0, None, max(math.ceil(len(ids) / SURVEY_SESSIONS_MAX), 1)))
    return ((session_id, len(ids) / len(some)) for session_id in some)
