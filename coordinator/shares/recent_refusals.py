"""Remembers whom quotas and fair shares have refused, for `coordctl doctor` and the metrics."""

from collections.abc import Iterator
from time import monotonic

from msgspec.structs import replace

from coordinator_common.diagnosis.facts import TightLimit

REMEMBERED_S = 300.0
"""How long a refusal is reported, which matches the alerts. Refusals with shorter pauses form one series."""
BURST_REMEMBERED_S = 60.0
"""The same for the limits that clients wait out, so that regular bursts of writes don't look like a lasting fault."""
SERIES_MAX = 50


class RecentRefusals:
    """Remembers the latest `SERIES_MAX` series of refusals, each of one user by one limit."""

    def __init__(self) -> None:
        self._series: dict[TightLimit, tuple[float, float]] = {}
        """The times of the first and the last refusal of each series. The latest series comes last."""

    def add(self, limit: TightLimit) -> None:
        """Records that a limit has refused a request."""
        now = monotonic()
        first, last = self._series.pop(limit, (now, now))
        self._series[limit] = first if now - last < _remembered_s(limit) else now, now
        if len(self._series) > SERIES_MAX:
            del self._series[next(iter(self._series))]

    def __iter__(self) -> Iterator[TightLimit]:
        for limit, (first, last) in self._series.items():
            if monotonic() - last < _remembered_s(limit):
                yield replace(limit, refused_for_s=last - first)


def _remembered_s(limit: TightLimit) -> float:
    bursts = limit.resource == "writes_per_s" or limit.resource.endswith("open writes")
    return BURST_REMEMBERED_S if bursts else REMEMBERED_S
