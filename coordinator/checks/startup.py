"""Probes a new instance every second, so that it gets calls as soon as it is ready.

Both nodes and agents use this module.
"""

import math

PROBE_INTERVAL_S = 1.0
STARTUP_S_MAX = 120.0
"""How long after its registration an instance gets startup probes."""
GAP_S_MIN = 0.1
"""A startup probe is left out if the regular run would follow within this time."""


class StartupProbes:
    """Plans extra runs of a check between its regular runs, until the check first passes.

    A startup probe that fails is not counted, so the check does not turn critical any sooner because of it.
    """

    __slots__ = ("_ends_at", "_regular_due")

    def __init__(self) -> None:
        self._ends_at = -math.inf
        self._regular_due: float | None = None

    def begin(self, registered_at: float) -> None:
        """Starts the period of the startup probes anew. None are planned before the first call."""
        self._ends_at = registered_at + STARTUP_S_MAX

    @property
    def planned(self) -> bool:
        """Whether the run that was planned last is a startup probe."""
        return self._regular_due is not None

    def observe(self, passed: bool) -> bool:
        """Takes the result of a run, and returns whether it counts towards the check's thresholds."""
        if passed:
            self._ends_at, self._regular_due = -math.inf, None
        return not self.planned

    def plan(self, began: float, now: float, regular_due: float, earliest: float = 0.0) -> float:
        """Returns when the next run is due, after a run that lasted from `began` until `now`.

        `regular_due` is the proposed time of the next regular run. It is ignored after a failed startup probe, because
        a regular run has then been scheduled already. No startup probe is planned before `earliest`. Nor is one planned
        if it would delay the regular run, assuming that it takes as long as the last run.
        """
        if self._regular_due is not None:
            regular_due, self._regular_due = self._regular_due, None
        due = max(began + PROBE_INTERVAL_S, now, earliest)
        if due > self._ends_at or due + max(now - began, GAP_S_MIN) > regular_due:
            return regular_due
        self._regular_due = regular_due
        return due
