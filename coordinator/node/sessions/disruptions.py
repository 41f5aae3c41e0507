"""Makes the leader wait for the sessions of a fleet that is still returning.

A *disruption* is an event that may have disconnected many clients, such as an outage or the restart of a proxy. Their
return can take much longer than a TTL, for reasons that no member sees: DNS caches, load balancers, or too little CPU
time for TLS handshakes. The leader only sees that sessions keep *returning*: their first keep-alive after the
disruption comes on a new stream, or is overdue. While they do, it expires no session that has been silent since then.

For example, all TTLs are 10 s:

     0 s        A leader is elected after a restart of all members.
     0 to 40 s  Programs return. Those that are still missing would have expired at 10 s.
    20 s        A program that has returned crashes. Its session ends after its disconnect grace, as always.
    45 s        No session has returned for `GAP_S_MAX`, so the missing ones expire.

Each session returns at most once for each disruption, so a client that keeps reconnecting does not prolong the wait.
The rule only postpones expiries, and no reply to a client includes the extra time. So it can't give a lock two holders.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass

from coordinator.node.health.load import Period
from coordinator.node.sessions.extensions import Extension

WAIT_S_MAX = 120.0
"""How long after a disruption the leader waits at most."""
GAP_S_MIN = 1.0
GAP_S_MAX = 5.0
"""The leader waits for the next return for as long as the returns have taken so far, within these limits."""
MERGE_S = 1.0
"""Events within this time count as one disruption."""
FEW_RETURNS = 20
"""If an event may have disconnected nobody, like an election, the leader only waits after more returns than this."""


@dataclass(slots=True)
class _Disruption:
    began_at: float
    ended_at: float
    """The time of its last event."""
    ignored_returns: int
    """How many more sessions may return before the leader waits for the others."""
    returned_at: float = -math.inf
    """The time of the last return that was not ignored."""


class Disruptions:
    """The recent disruptions of one term. All times are in seconds of the event loop's clock.

    The methods take the end of a session's TTL and its length, as their difference is the time of its last keep-alive.
    """

    def __init__(self) -> None:
        self._recent: deque[_Disruption] = deque()

    @property
    def any_returns(self) -> bool:
        """Whether the leader may be waiting for any session."""
        return any(each.returned_at > -math.inf for each in self._recent)

    def add(self, now: float, *, certain: bool) -> None:
        """Records an event. `certain` is whether it is known to have disconnected all clients, or many."""
        self._forget_old(now)
        if not self._recent or now >= self._recent[-1].began_at + MERGE_S:
            self._recent.append(_Disruption(now, now, FEW_RETURNS))
        self._recent[-1].ended_at = now
        if certain:
            self._recent[-1].ignored_returns = 0

    def returned(self, end: float, ttl_s: float, now: float) -> bool:
        """Counts a session's return for all disruptions since its last keep-alive; returns whether there were any."""
        self._forget_old(now)
        found = self._since_keep_alive(end, ttl_s)
        for each in found:
            if each.ignored_returns:
                each.ignored_returns -= 1
            else:
                each.returned_at = now
        return bool(found)

    def awaited_until(self, end: float, ttl_s: float, due_at: float, extension: Extension) -> float:
        """Returns until when the leader waits for a session, or minus infinity if it does not wait.

        `due_at` is when the session would expire otherwise. Later disruptions don't count, as a series of them would
        keep the session for ever. The overload in `extension` extends the wait, as it keeps clients from returning.
        """
        until = -math.inf
        for each in self._since_keep_alive(end, ttl_s):
            if each.began_at <= min(due_at, each.returned_at):
                gap_s = min(max(each.returned_at - each.began_at, GAP_S_MIN), GAP_S_MAX)
                gap_s += extension.since(each.returned_at)
                until = max(until, min(each.returned_at + gap_s, each.began_at + WAIT_S_MAX))
        return until

    def periods(self, now: float) -> list[Period]:
        """Returns the recent periods in which sessions kept returning."""
        return [
            (each.began_at, min(each.returned_at + GAP_S_MIN, now))
            for each in self._recent
            if each.returned_at > each.began_at + GAP_S_MIN
        ]

    def drop(self) -> None:
        """Forgets all disruptions."""
        self._recent.clear()

    def _since_keep_alive(self, end: float, ttl_s: float) -> list[_Disruption]:
        # Subtracting the TTL could round the start of a term's TTLs to a time after the start of that term.
        return [each for each in self._recent if end <= each.ended_at + ttl_s]

    def _forget_old(self, now: float) -> None:
        while self._recent and now >= self._recent[0].began_at + WAIT_S_MAX:
            self._recent.popleft()
