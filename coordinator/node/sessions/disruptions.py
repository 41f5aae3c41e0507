"""Makes the leader wait for the sessions of a fleet that is still returning.

A *disruption* is an event that has disconnected many clients, such as an outage or the restart of a proxy. Their return
can take much longer than a TTL, for reasons that no member sees: DNS caches, load balancers, or too little CPU time for
TLS handshakes. The leader only sees that sessions keep *returning*: their first keep-alive after the disruption is
late, or shows that the client has reconnected. While they do, it expires no session that has been silent since then.

For example, all TTLs are 10 s:

     0 s        A leader is elected after a restart of all members.
     0 to 40 s  Programs return. Those that are still missing would have expired at 10 s.
    20 s        A program that has returned crashes. Its session ends after its disconnect grace, as always.
    45 s        No session has returned for `GAP_S_MAX`, so the missing ones expire.

The leader knows of outages, and of streams that break together. It infers all other disruptions, such as a failed
member or a proxy that hangs, from the late keep-alives themselves. That works for the clients of all protocols. A
healthy client can be late too, but it does not miss its deadline. So lateness alone keeps a session for only one gap.

Each session returns at most once for each disruption, so a client that keeps reconnecting does not prolong the wait.
The rule only postpones expiries, and no reply to a client includes the extra time. So it can't give a lock two holders.
"""

import math
from collections import deque
from dataclasses import dataclass

import structlog

from coordinator.node.health.load import Period
from coordinator.node.sessions.extensions import Extension
from coordinator.node.sessions.streams import Streams

WAIT_S_MAX = 120.0
"""How long after a disruption the leader waits at most."""
GAP_S_MIN = 1.0
GAP_S_MAX = 5.0
"""The leader waits for the next return for as long as the last session was absent, within these limits."""
GAP_S_PER_MISSING = 0.02
GAP_S_OF_MISSING_MAX = 25.0
"""The leader waits longer for each *missing* session, up to this total.

A session is missing from when it passes its deadline until its next keep-alive. When many are missing, it is more
likely that their programs are delayed than that all of them have died.
"""
TOGETHER_S = 1.0
"""Events within this time count as one disruption."""
FEW_STREAMS = 20
"""It is a disruption if more than this number of streams break together."""
RECONNECT_S = 0.005
RECONNECTS_S_MAX = 10.0
"""Each further broken stream delays the end of their graces by `RECONNECT_S`, up to this total."""
GREETING_S = 5.0
"""If many clients connect after those streams broke, their graces are longer by this time, once.

A new connection needs several round trips and some CPU time before its first keep-alive shows whose it is.
"""
FEW_SESSIONS = 2
"""The leader infers a disruption only if more than this number of sessions are late."""
LATE_SHARE = 0.6
PUNCTUAL_SHARE = 0.55
"""A keep-alive is punctual within `PUNCTUAL_SHARE` of the TTL, as most clients renew after a third or a half of it.

It is late after `LATE_SHARE` of the TTL, unless its session is on *probation* and its client has not reconnected.
After the whole TTL, it is always late.
"""
PROBATION_TTLS_MIN = 0.25
PROBATION_TTLS_MAX = 2
"""How long a session is on probation after a keep-alive that was not punctual: the minimum if that happens rarely.

A new session is on probation for one TTL. So a client that always renews rarely stays on probation.
"""

log = structlog.get_logger()


@dataclass(slots=True)
class _Disruption:
    began_at: float
    ended_at: float
    """The time of its last event."""
    ignored_returns: int
    """How many more sessions may be late before the leader waits for the others."""
    returned_at: float = -math.inf
    """The time of the last return that was not ignored."""
    proven_at: float = -math.inf
    """The time of the last return whose client had reconnected or missed its deadline, and was not merely late."""
    awaited_until: float = -math.inf
    """Until when the leader waits for the next return, without the extra time for overload and missing sessions."""


class Disruptions:
    """The recent disruptions of one term. All times are in seconds of the event loop's clock.

    The methods take the end of a session's TTL and its length, as their difference is the time of its last keep-alive.
    """

    def __init__(self, streams: Streams) -> None:
        self._streams = streams
        self._recent: deque[_Disruption] = deque()
        self._probation_ends: dict[int, float] = {}
        self._missing: set[int] = set()
        self._breaks: deque[tuple[float, int]] = deque(maxlen=FEW_STREAMS + 1)
        """The last streams that broke, each with its time and one of its sessions."""
        # When many streams last broke together, and until when their clients have time to reconnect.
        self._many_broke_at = self._reconnecting_until = -math.inf

    def add(self, now: float, ignored_returns: int = 0) -> None:
        """Records an event that has disconnected clients."""
        self._forget_old(now)
        if not self._recent or now >= self._recent[-1].began_at + TOGETHER_S:
            self._recent.append(_Disruption(now, now, ignored_returns))
        last = self._recent[-1]
        last.ended_at = max(last.ended_at, now)
        last.ignored_returns = min(last.ignored_returns, ignored_returns)

    def opened(self, session_id: int, end: float) -> None:
        """Puts a new session on probation, because it is not known yet how often its client renews it."""
        self._probation_ends[session_id] = end

    def broke(self, session_id: int, now: float) -> None:
        """Records a broken stream by one of its sessions, whose disconnect grace has just begun."""
        breaks = self._breaks
        breaks.append((now, session_id))
        # A proxy that limits the age of connections also breaks many streams, but their clients are back at once.
        if now < self._reconnecting_until or (
            len(breaks) > FEW_STREAMS
            and now - breaks[0][0] < TOGETHER_S
            and 2 * sum(self._streams.is_lost(id) for _, id in breaks) > len(breaks)
        ):
            self._many_broke_at = now
            until = max(self._reconnecting_until, now) + RECONNECT_S
            self._reconnecting_until = min(until, now + RECONNECTS_S_MAX)
            self.add(now)

    def broke_with_many(self, session_id: int) -> bool:
        """Returns whether a session's disconnect grace was running when many streams broke together."""
        broke_at = self._streams.broke_at(session_id)
        return broke_at is not None and broke_at <= self._many_broke_at

    def reconnecting_until(self, extension: Extension) -> float:
        """Returns the earliest end of the graces whose streams broke with many others, even if no session returns."""
        return self._reconnecting_until + extension.since(self._many_broke_at)

    def renewed(
        self, session_id: int, end: float, ttl_s: float, now: float, *, reconnected: bool
    ) -> None:
        """Records a keep-alive, and prolongs the wait if it is a return.

        The caller may skip this method for a punctual keep-alive on an unbroken stream.
        """
        self._missing.discard(session_id)
        silent_s = now - end + ttl_s
        probation_end = self._probation_ends.get(session_id, -math.inf)
        on_probation = end - ttl_s < probation_end and not reconnected
        late = now > end or (silent_s > LATE_SHARE * ttl_s and not on_probation)
        if silent_s > PUNCTUAL_SHARE * ttl_s:
            prolonged = min(probation_end, now) + PROBATION_TTLS_MAX * ttl_s
            self._probation_ends[session_id] = max(prolonged, now + PROBATION_TTLS_MIN * ttl_s)
        if late or reconnected:
            self._forget_old(now)
            if late and not self._since_keep_alive(end, ttl_s):
                self.add(now, FEW_SESSIONS)
            for each in self._since_keep_alive(end, ttl_s):
                if each.ignored_returns:
                    each.ignored_returns -= late
                    continue
                if each.returned_at <= each.began_at + GAP_S_MIN < now:
                    log.info("clients are still returning; the leader waits for the other sessions")
                # An inferred disruption began before the leader noticed it, so a late session's silence counts, too.
                # Silence beyond the TTL is left out, because an extension for overload has already made up for it.
                absent_s = max(now - each.began_at, min(silent_s, ttl_s) if late else 0)
                gap_s = min(max(absent_s, GAP_S_MIN), GAP_S_MAX)
                each.returned_at, each.awaited_until = now, max(each.awaited_until, now + gap_s)
                if reconnected or now > end:
                    each.proven_at = now

    def missed_deadline(self, session_id: int) -> None:
        """Counts a session as missing until it is renewed or ends."""
        self._missing.add(session_id)

    @property
    def _gap_s_for_missing(self) -> float:
        return min(len(self._missing) * GAP_S_PER_MISSING, GAP_S_OF_MISSING_MAX)

    def may_await(self, session_id: int) -> bool:
        """Returns whether `awaited_until` applies to a session.

        It does not apply if the session's stream broke on its own, because that indicates a crash of the program.
        """
        if self._streams.is_lost(session_id):
            return self.broke_with_many(session_id)
        return any(each.returned_at > -math.inf for each in self._recent)

    def awaited_until(self, end: float, ttl_s: float, due_at: float, extension: Extension) -> float:
        """Returns until when the leader waits for a session, or minus infinity if it does not wait.

        `due_at` is when the session would expire otherwise. Later disruptions don't count, as a series of them would
        keep the session for ever. The overload in `extension` extends the wait, as it keeps clients from returning.
        """
        ends = (
            min(
                min(each.awaited_until, max(due_at, each.proven_at) + GAP_S_MAX)
                + self._gap_s_for_missing
                + extension.since(each.returned_at),
                each.began_at + WAIT_S_MAX,
            )
            for each in self._since_keep_alive(end, ttl_s)
            if each.began_at <= due_at
        )
        return max(ends, default=-math.inf)

    def periods(self, now: float) -> list[Period]:
        """Returns the recent periods in which the leader waited for a slow return. They don't count as silence."""
        more_s = self._gap_s_for_missing
        return [
            (each.began_at, min(each.awaited_until + more_s, each.began_at + WAIT_S_MAX, now))
            for each in self._recent
            if each.returned_at > each.began_at + GAP_S_MIN
        ]

    def ended(self, session_id: int) -> None:
        """Forgets a session."""
        self._missing.discard(session_id)
        self._probation_ends.pop(session_id, None)

    def _since_keep_alive(self, end: float, ttl_s: float) -> list[_Disruption]:
        """Returns the disruptions that happened at or after a session's last keep-alive."""
        # A new leader starts all TTLs at the very time of a disruption. With floating point, `end - ttl_s` could be
        # slightly later than that time, so the TTL is added on the other side.
        return [each for each in self._recent if end <= each.ended_at + ttl_s]

    def _forget_old(self, now: float) -> None:
        while self._recent and now >= self._recent[0].began_at + WAIT_S_MAX:
            self._recent.popleft()
