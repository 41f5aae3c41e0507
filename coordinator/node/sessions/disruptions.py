"""Makes the leader wait for the sessions of a fleet that is still returning.

A *disruption* is an event that has disconnected many clients: an outage, many streams that break together, or several
regular clients that are late together, as behind a proxy that hangs. Their return can take much longer than a TTL, for
reasons that no member sees: DNS caches, load balancers, or too little CPU time for TLS handshakes.

A session *returns* if its first keep-alive after the disruption is late, or shows that the client has reconnected.
While sessions return, the leader expires none that has been silent since the disruption. With TTLs of 10 s:

     0 s        A leader is elected after a restart of all members.
     0 to 40 s  Programs return. Those that are still missing would have expired at 10 s.
    20 s        A program that has returned crashes. Its session ends after its disconnect grace, as always.
    45 s        No session has returned for `GAP_S_MAX`, so the missing ones expire.

Healthy clients can also be late or reconnect, but they don't miss their deadlines. So a session is kept for more than
one gap between returns only while other sessions return *after* their deadlines.

The wait only postpones expiries, and no reply to a client includes the extra time. So it can't give a lock two holders.
"""

from __future__ import annotations

import math
from collections import deque

import structlog

from coordinator.node.health.load import Period
from coordinator.node.sessions.extensions import Extension
from coordinator.node.sessions.streams import Streams

WAIT_S_MAX = 120.0
"""How long after a session's deadline the leader waits for it at most."""
GAP_S_MIN = 1.0
GAP_S_MAX = 5.0
"""The leader waits for the next return for as long as the last session was absent, within these limits."""
GAP_S_PER_MISSING = 0.02
GAP_S_OF_MISSING_MAX = 25.0
"""The leader waits longer for each *missing* session, up to this total.

A session is missing from when it passes its deadline until its next keep-alive. When many are missing, it is more
likely that their programs are delayed than that all of them have died.
"""
FEW_STREAMS = 20
TOGETHER_S = 1.0
"""It is a disruption if more than `FEW_STREAMS` streams break within `TOGETHER_S`."""
RECONNECT_S = 0.005
RECONNECTS_S_MAX = 10.0
"""The leader waits `RECONNECT_S` for each further broken stream even if no session returns, up to this total."""
FEW_SESSIONS = 2
"""It is a disruption if more than this number of sessions are late together."""
LATE_SHARE = 0.6
PUNCTUAL_SHARE = 0.55
PUNCTUAL_TTLS = 3
"""A keep-alive is late after `LATE_SHARE` of the TTL, but only if its session is *regular*.

A session is regular once all its keep-alives have come within `PUNCTUAL_SHARE` of the TTL, either throughout its first
TTL under this leader or for `PUNCTUAL_TTLS` TTLs. So a client that renews rarely or at varying intervals is not late.
There are two exceptions: a keep-alive after the whole TTL is always late, and the first keep-alive after all TTLs have
started again needs no regular session.
"""

log = structlog.get_logger()


class Disruptions:
    """The wait for returning clients in one term. All times are in seconds of the event loop's clock.

    The methods take the end of a session's TTL and its length, as their difference is the time of its last keep-alive.
    """

    def __init__(self, streams: Streams) -> None:
        self._streams = streams
        self._regular_from: dict[int, float] = {}
        """When each session becomes regular, if it stays punctual. The default is one TTL after `_restarted_at`."""
        self._missing: set[int] = set()
        self._late_at: deque[float] = deque(maxlen=FEW_SESSIONS + 1)
        """For the last late keep-alives that no known disruption explains, the latest time of their cause."""
        self._breaks: deque[tuple[float, int]] = deque(maxlen=FEW_STREAMS + 1)
        """The last streams that broke, each with its time and one of its sessions."""
        self._restarted_at = self._disrupted_at = -math.inf
        # When many streams last broke together, and until when their clients have time to reconnect.
        self._many_broke_at = self._reconnecting_until = -math.inf
        # When the last session returned, and when the last missing one did.
        self._returned_at = self._missing_returned_at = -math.inf
        # The period in which the leader waits for returns, without the extra time for overload and missing sessions.
        self._waiting_since = self._waiting_until = -math.inf

    def restarted(self, now: float, *, disrupted: bool) -> None:
        """Records that the leader has started all TTLs again, and whether the cause is known to be a disruption."""
        self._restarted_at = now
        if disrupted:
            self._disrupted_at = now

    def opened(self, session_id: int, end: float) -> None:
        """Records a new session, of which it is not known yet how often its client renews it."""
        self._regular_from[session_id] = end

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
            self._many_broke_at, self._disrupted_at = now, max(self._disrupted_at, now)
            until = max(self._reconnecting_until, now) + RECONNECT_S
            self._reconnecting_until = min(until, now + RECONNECTS_S_MAX)

    def broke_with_many(self, session_id: int) -> bool:
        """Returns whether a session's disconnect grace was running when many streams broke together."""
        broke_at = self._streams.broke_at(session_id)
        return broke_at is not None and broke_at <= self._many_broke_at

    def renewed(
        self, session_id: int, end: float, ttl_s: float, now: float, *, reconnected: bool
    ) -> None:
        """Records a keep-alive, and prolongs the wait if it is a return.

        The caller may skip this method for a punctual keep-alive on an unbroken stream.
        """
        heard_at, missing = end - ttl_s, session_id in self._missing
        self._missing.discard(session_id)
        first = _silent_since(self._restarted_at, end, ttl_s)
        regular = heard_at >= self._regular_from.get(session_id, self._restarted_at + ttl_s)
        late = now - heard_at > (LATE_SHARE if first or regular else 1) * ttl_s
        if now - heard_at > PUNCTUAL_SHARE * ttl_s:
            self._regular_from[session_id] = now + PUNCTUAL_TTLS * ttl_s
        if late and not _silent_since(self._disrupted_at, end, ttl_s):
            self._late_at.append(self._restarted_at if first else now)
            if len(self._late_at) > FEW_SESSIONS and _silent_since(self._late_at[0], end, ttl_s):
                self._disrupted_at = self._late_at[0]
        if (late or reconnected) and _silent_since(self._disrupted_at, end, ttl_s):
            # Silence beyond the TTL is left out, because an extension for overload has already made up for it.
            self._returned(now, min(now - heard_at, ttl_s) if late else 0)
            if missing:
                self._missing_returned_at = now

    def _returned(self, now: float, silent_s: float) -> None:
        if now > self._waiting_until + self._gap_s_for_missing:
            self._waiting_since, self._returned_at = self._disrupted_at, -math.inf
        if self._returned_at <= self._waiting_since + GAP_S_MIN < now:
            log.info("clients are still returning; the leader waits for the other sessions")
        gap_s = min(max(now - self._disrupted_at, silent_s, GAP_S_MIN), GAP_S_MAX)
        self._returned_at, self._waiting_until = now, max(self._waiting_until, now + gap_s)

    def missed_deadline(self, session_id: int) -> None:
        """Counts a session as missing until it is renewed or ends."""
        self._missing.add(session_id)

    @property
    def _gap_s_for_missing(self) -> float:
        return min(len(self._missing) * GAP_S_PER_MISSING, GAP_S_OF_MISSING_MAX)

    def covers(self, session_id: int, end: float, ttl_s: float) -> bool:
        """Returns whether the wait applies to a session. A stream that broke on its own indicates a crash instead."""
        if self._streams.is_lost(session_id):
            return self.broke_with_many(session_id)
        return _silent_since(self._disrupted_at, end, ttl_s)

    def awaited_until(self, session_id: int, due_at: float, extension: Extension) -> float:
        """Returns until when the leader waits for a covered session that would otherwise expire at `due_at`.

        The overload in `extension` extends the wait, as it keeps clients from returning.
        """
        until = min(self._waiting_until, max(due_at, self._missing_returned_at) + GAP_S_MAX)
        until += self._gap_s_for_missing + extension.since(self._returned_at)
        if self._streams.is_lost(session_id):
            return max(until, self._reconnecting_until + extension.since(self._many_broke_at))
        return until

    def periods(self, now: float) -> list[Period]:
        """Returns the last period in which the leader waited for a slow return. It does not count as silence."""
        if self._returned_at <= self._waiting_since + GAP_S_MIN:
            return []
        return [(self._waiting_since, min(self._waiting_until + self._gap_s_for_missing, now))]

    def ended(self, session_id: int) -> None:
        """Forgets a session."""
        self._missing.discard(session_id)
        self._regular_from.pop(session_id, None)


def _silent_since(moment: float, end: float, ttl_s: float) -> bool:
    """Returns whether a session's last keep-alive came at or before `moment`."""
    # A new leader starts all TTLs at the very time of a disruption. With floating point, `end - ttl_s` could be
    # slightly later than that time, so the TTL is added on the other side.
    return end <= moment + ttl_s
