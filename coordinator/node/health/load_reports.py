"""Puts a member's periods of overload into its reply to the leader's overload poll, and reads them from the reply.

The leader sends this poll before it expires sessions, because overload extends their TTLs. The members' monotonic
clocks can't be compared, so each time is sent as its age in milliseconds.
"""

import math
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from coordinator.node.health.load import PERIODS_MAX, Load, Period
from coordinator.node.messages import Progress


def with_load(progress: Progress, load: Load, now: float) -> Progress:
    """Returns the reply of this member to an overload poll."""
    return replace(
        progress,
        overloads=_ages(load.overloads(now), now),
        lags=_ages(load.lags(now), now),
        left_ms=_age_ms(load.left_at(now), now),
        arrived_ms=_age_ms(load.arrived_at, now),
    )


def _age_ms(moment: float, now: float) -> int | None:
    return None if moment == -math.inf else round(1000 * (now - moment))


def moment_of(age_ms: int | None, now: float) -> float:
    """Converts an age in a reply to a time on this member's clock, or to minus infinity if the reply has none."""
    return -math.inf if age_ms is None else now - max(age_ms, 0) / 1000


def _ages(periods: Iterable[Period], now: float) -> tuple[tuple[int, int], ...]:
    return tuple((round(1000 * (now - start)), round(1000 * (now - end))) for start, end in periods)


def periods_of(ages: Sequence[tuple[int, int]], now: float) -> list[Period]:
    """Converts the periods in a reply to times on this member's clock."""
    return [
        (now - start_ms / 1000, now - end_ms / 1000)
        for start_ms, end_ms in ages[-PERIODS_MAX:]
        if start_ms > end_ms >= 0
    ]
