"""Decides whose overload does not count against a session.

A keep-alive needs the member that receives it, the leader, and a majority that confirms the leader. So their overload
excuses a session, and that of other members does not. But a client whose member has failed, or may have kept it
waiting for a second, can be on its way to any other one; then all overloads excuse it.

A leads B and C. A session with a TTL of 10 s gets its last keep-alive at 0 s, through B:

    2 to 2.5 s  B is overloaded. That is excused: the end moves from 10 s to 10.5 s.
    5 to 9 s    C lags. A and B are a majority without it, so the end stays at 10.5 s.

Had the stream to B broken at 1 s, and the session no disconnect grace, the client might have tried C. Then 3 of C's
4 s would count (`UNSURE_S_MAX`), and the end be at 13.5 s. Had B been overloaded until 4 s, the client might have
given it up, and all of both overloads would count: 16 s.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import NamedTuple

import msgspec

from coordinator.node.health.load import Overloads, Period
from coordinator.thresholds import PAUSE_S

UNSURE_S_MAX = 3.0
"""How much the lag of other members excuses a client that may have tried one of them. By then it has tried the next."""

ANSWER_S = 2.0
"""Clients leave a member that has not answered for so long. So a keep-alive that has waited may be from one that has
left already."""

ROAMING_TTLS = 3
"""If single keep-alives came through different members, as behind a load balancer, any member may get the next one, for
this many TTLs."""


class Route(msgspec.Struct, frozen=True, gc=False):
    """How the keep-alives of a session reach the leader."""

    member: int
    """0: not known."""
    sure: bool
    """False: no keep-alive has come this way in this term, or its stream broke."""
    roams_until: float = -math.inf

    def unsure(self) -> Route:
        """Returns this route after its stream broke."""
        return Route(self.member, False, self.roams_until)


NO_ROUTE = Route(0, sure=False)


class Report(NamedTuple):
    """What the leader knows of the load of one member; see `load.Load`."""

    overloads: Sequence[Period] = ()
    lags: Sequence[Period] = ()
    left_at: float = -math.inf
    """When clients may last have left it; infinite while it has failed."""
    forgot_at: float = -math.inf
    """It may not have told the leader of the sessions that it renewed before this time."""


class Extension(NamedTuple):
    """The overloads that do not count against one session."""

    certain: Overloads
    possible: Overloads
    """Includes `certain`. The rest counts for at most `UNSURE_S_MAX`."""

    def since(self, moment: float) -> float:
        """Returns how many seconds after a moment are excused."""
        return min(self.possible.since(moment), self.certain.since(moment) + UNSURE_S_MAX)


class Extensions:
    """The excuses of all sessions at one moment."""

    def __init__(
        self, reports: Mapping[int, Report], leader: int, voters: Sequence[int], now: float
    ) -> None:
        """`reports` has one for each member."""
        self._reports = reports
        self._now = now
        followers = [reports[id] for id in voters if id != leader]
        working = [each.lags for each in followers if each.left_at < math.inf]
        spare = len(working) - len(voters) // 2
        self._common = [*reports[leader].lags, *_overlaps(working, max(spare, 0) + 1)]
        """The time in which no keep-alive could be confirmed without delay."""
        self._leader = leader
        self._found: dict[tuple[int, bool] | None, Extension] = {}
        self._causes: dict[tuple[int, bool], Overloads] = {}

    def moving(self, route: Route, heard_at: float) -> bool:
        """Returns whether a client that was last heard then, or later, may be on its way to any member."""
        if heard_at < route.roams_until:
            return True
        if not route.member:
            return any(each.forgot_at >= heard_at for each in self._reports.values())
        report = self._reports.get(route.member)
        if report is None or report.left_at >= heard_at:
            return True
        return self.of(route, False).certain.since(heard_at - ANSWER_S) >= PAUSE_S

    def of(self, route: Route, moving: bool) -> Extension:
        """Returns the excuse of a session."""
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
        """Returns the member that has contributed most to the excuse of a session since a moment."""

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
    """Yields the time that the periods of at least `count` members cover."""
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
