"""Computes by how much the overload of members extends a session's TTL and disconnect grace.

The disconnect grace is how long a session survives after its keep-alive stream has broken. A member *lags* while its
event loop is late or its queues pile up. It is *overloaded* while it lags or delays requests
(`health/load.py`).

A keep-alive needs the member that receives it, the leader, and a majority that confirms the leader. So the overload of
these members extends the TTL, and the overload of other members does not. But if a client's own member has failed, or
may have kept the client waiting for a second, the client may be moving to any other member. Then the overload of every
member extends the TTL.

For example, A is the leader, and B and C are followers. A session with a TTL of 10 s gets its last keep-alive at 0 s,
through B:

    2 to 2.5 s  B is overloaded. That extends the TTL: the end moves from 10 s to 10.5 s.
    5 to 9 s    C lags. A and B are a majority without it, so the end stays at 10.5 s.

Two variations of the example:

If the stream to B had broken at 1 s, and the session had no disconnect grace, the client might have tried C. Then C's
lag of 4 s would count too, but only up to 3 s (`UNSURE_S_MAX`), and the session would end at 13.5 s.

If B had been overloaded until 4 s, the client might have left B. Then both B's 2 s and C's 4 s would count in full, and
the session would end at 16 s.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import NamedTuple

import msgspec

from coordinator.node.health.load import Overloads, Period
from coordinator.thresholds import PAUSE_S

UNSURE_S_MAX = 3.0
"""The longest extension for the lag of other members, which a client may have tried after losing its own member.

After this time, the client has moved on from a lagging member to the next one.
"""

ANSWER_S = 2.0
"""How long clients wait for a member's answer before they move to another member.

So a keep-alive that was delayed may come from a client that has already left the member.
"""

ROAMING_TTLS = 3
"""For how many TTLs a session counts as roaming after one of its keep-alives came through a different member.

Any member may receive the next keep-alive of a roaming session. Only keep-alives that are sent as single requests, for
example through a load balancer, make a session roam. Keep-alives over a stream don't.
"""


class Route(msgspec.Struct, frozen=True, gc=False):
    """How the keep-alives of a session reach the leader."""

    member: int
    """The member that received the last keep-alive or opened the session; 0 if unknown."""
    sure: bool
    """Whether a keep-alive has come through this member in this term, and its stream has not broken since."""
    roams_until: float = -math.inf

    def unsure(self) -> Route:
        """Returns this route after its stream broke."""
        return Route(self.member, False, self.roams_until)


NO_ROUTE = Route(0, sure=False)


class Report(NamedTuple):
    """The periods in which one member was overloaded or lagged, as far as the leader knows; see `load.Load`."""

    overloads: Sequence[Period] = ()
    lags: Sequence[Period] = ()
    left_at: float = -math.inf
    """The last time at which clients may have left the member; infinite while the member counts as failed."""
    forgot_at: float = -math.inf
    """The last time at which the member may have lost track of the sessions that were renewed through it.

    The leader may not have been told about renewals before this time.
    """
    arrived_at: float = -math.inf
    """The last time at which many clients connected to the member at once."""


class Extension(NamedTuple):
    """The periods of overload that extend the TTL of one session."""

    certain: Overloads
    """The periods that count in full."""
    possible: Overloads
    """The periods in `certain`, plus the lag of members that the client may have tried.

    That lag extends the TTL by at most `UNSURE_S_MAX`.
    """

    def since(self, moment: float) -> float:
        """Returns the extension in seconds for a TTL or grace that began at `moment`."""
        return min(self.possible.since(moment), self.certain.since(moment) + UNSURE_S_MAX)


class Extensions:
    """Computes the TTL extension of any session from the members' reports at one moment."""

    def __init__(
        self, reports: Mapping[int, Report], leader: int, voters: Sequence[int], now: float
    ) -> None:
        """`reports` must have an entry for each member."""
        self._reports = reports
        self._now = now
        self.arrived_at = max(each.arrived_at for each in reports.values())
        """The last time at which many clients connected to any member at once."""
        followers = [reports[id] for id in voters if id != leader]
        working = [each.lags for each in followers if each.left_at < math.inf]
        spare = len(working) - len(voters) // 2
        self._common = [*reports[leader].lags, *_overlaps(working, max(spare, 0) + 1)]
        """The periods that delayed all keep-alives, because the leader lagged or no majority was free of lag."""
        self._leader = leader
        self._found: dict[tuple[int, bool] | None, Extension] = {}
        self._causes: dict[tuple[int, bool], Overloads] = {}

    def moving(self, route: Route, heard_at: float) -> bool:
        """Returns whether a client may be moving to another member.

        `heard_at` is the earliest time at which its last keep-alive may have arrived.
        """
        if heard_at < route.roams_until:
            return True
        if not route.member:
            return any(each.forgot_at >= heard_at for each in self._reports.values())
        report = self._reports.get(route.member)
        if report is None or report.left_at >= heard_at:
            return True
        return self.of(route, False).certain.since(heard_at - ANSWER_S) >= PAUSE_S

    def of(self, route: Route, moving: bool) -> Extension:
        """Returns the TTL extension of a session with this route. `moving` is whether its client may be moving."""
        key = None if moving else (route.member, route.sure)
        if key not in self._found:
            own = (
                each.overloads for id, each in self._reports.items() if moving or id == route.member
            )
            certain = [*self._common, *chain.from_iterable(own)]
            others = () if route.sure else (each.lags for each in self._reports.values())
            self._found[key] = Extension(
                Overloads(certain, self._now), Overloads(chain(certain, *others), self._now)
            )
        return self._found[key]

    def cause(self, route: Route, moving: bool, moment: float) -> int:
        """Returns the member that has contributed most to the TTL extension of a session since `moment`."""

        def seconds(id: int) -> float:
            report, fully = self._reports[id], moving or id == route.member
            if (id, fully) not in self._causes:
                periods = report.overloads if fully else report.lags
                self._causes[id, fully] = Overloads(periods, self._now)
            found = self._causes[id, fully].since(moment)
            if fully or id == self._leader:
                return found
            return min(found, self.of(Route(0, route.sure), False).since(moment))

        return max(self._reports, key=seconds)


def _overlaps(members: Iterable[Sequence[Period]], count: int) -> Iterator[Period]:
    """Yields the periods during which at least `count` members were lagging, given each member's periods of lag."""
    edges = sorted(
        edge for periods in members for start, end in periods for edge in ((start, 1), (end, -1))
    )
    depth, began = 0, 0.0
    for moment, step in edges:
        depth += step
        if step > 0 and depth == count:
            began = moment
        elif step < 0 and depth == count - 1:
            yield began, moment
