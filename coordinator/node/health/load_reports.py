"""Puts a member's periods of overload into its reply to the leader's overload poll, and reads them from the reply.

The leader sends this poll before it expires sessions, because overload extends their TTLs. The members' monotonic
clocks can't be compared, so each time is sent as its age in milliseconds.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from coordinator.node.health.load import PERIODS_MAX, Load, Period
from coordinator.node.messages import Progress


def with_load(progress: Progress, load: Load, now: float) -> Progress:
    """Returns the reply of this member to an overload poll."""
    left_s = now - load.left_at(now)
    return replace(
        progress,
        overloads=_ages(load.overloads(now), now),
        lags=_ages(load.lags(now), now),
        left_ms=None if left_s == math.inf else round(1000 * left_s),
    )


def _ages(periods: Iterable[Period], now: float) -> tuple[tuple[int, int], ...]:
    return tuple((round(1000 * (now - start)), round(1000 * (now - end))) for start, end in periods)


def periods_of(ages: Sequence[tuple[int, int]], now: float) -> list[Period]:
    """Converts the periods in a reply to times on this member's clock."""
    return [
        (now - start_ms / 1000, now - end_ms / 1000)
        for start_ms, end_ms in ages[-PERIODS_MAX:]
        if start_ms > end_ms >= 0
    ]
