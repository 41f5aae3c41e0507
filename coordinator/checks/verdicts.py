"""Decides which result a health check has after a run. Nodes and agents both use this module.

A result consists of a status and a note, which is a text that explains the status.
"""

import math
from dataclasses import dataclass
from typing import Self

from coordinator.catalog.instances import InstanceState
from coordinator.checks.http_probe import Warned
from coordinator.checks.startup import StartupProbes
from coordinator_common.services.check_definitions import Check
from coordinator_common.services.service_rules import NOTE_SIZE_MAX, RESULTS

NOTE_PAUSE_S_MIN = 10.0
NOTE_PAUSE_S_MAX = 300.0


@dataclass(slots=True, eq=False)
class ResultCounter:
    """Counts consecutive failures and successes; the status changes when there are enough of them.

    Only the status outlasts a restart or a move to another node. Counting anew delays a change, and never causes one.
    """

    failures_before_critical: int
    successes_before_passing: int
    status: str | None
    """`passing`, `warning` or `critical`, or None if there have not been enough runs."""
    failures_before_warning: int = 0
    initial: str | None = None
    """The status that clients see while `status` is None."""
    _failures: int = 0
    _successes: int = 0

    @classmethod
    def of(cls, check: Check | None, known: InstanceState | None, initial: str | None) -> Self:
        """Returns a counter that starts with the status of the stored result `known`.

        `check` is None if the check's definition is invalid.
        """
        status = known.status if known is not None and known.status in RESULTS else None
        if check is None:
            return cls(1, 1, status)
        return cls(
            check.failures_before_critical,
            check.successes_before_passing,
            status,
            check.failures_before_warning,
            initial,
        )

    def observe(self, passed: bool) -> str | None:
        """Counts the result of a run; returns the new status."""
        if passed:
            self._failures = 0
            self._successes += 1
            if self._successes >= self.successes_before_passing:
                self.status = "passing"
        else:
            self._successes = 0
            self._failures += 1
            was_passing = (self.status or self.initial) == "passing"
            if self._failures >= self.failures_before_critical:
                self.status = "critical"
            elif self._failures == self.failures_before_warning and was_passing:
                self.status = "warning"
        return self.status


def outcome_of(failure: str | None) -> InstanceState:
    """Converts a probe's failure message, or None for success, to a status with a note."""
    if failure is None:
        return InstanceState("passing")
    status = "warning" if isinstance(failure, Warned) else "critical"
    return InstanceState(status, str(failure)[:NOTE_SIZE_MAX])


def verdict(
    outcome: InstanceState, counter: ResultCounter, startup: StartupProbes
) -> InstanceState | None:
    """Counts the outcome of a run, and returns the check's result, or None if the last result stays.

    A failed run of a passing check, or a successful run of a failing check, changes neither the status nor the note
    until the number of such runs in a row reaches the check's threshold.
    """
    passed = outcome.status != "critical"
    status = counter.observe(passed) if startup.observe(passed) else None
    if status is None or passed != (status == "passing"):
        return None
    return outcome if passed else InstanceState(status, outcome.note)


@dataclass(slots=True, eq=False)
class NotePace:
    """Limits how often a check's result is written if only its note has changed.

    The pause doubles with each such write, because some notes differ in every run.
    """

    _pause_s: float = 0.0
    _written_at: float = -math.inf

    def due(self, status: str, pause_s_max: float = NOTE_PAUSE_S_MAX) -> float:
        """Returns when a new note may be written.

        A passing check waits for the maximum pause, because its note explains no failure and so is not urgent.
        """
        pause_s = pause_s_max if status == "passing" else min(self._pause_s, pause_s_max)
        return self._written_at + pause_s

    def record_write(self, now: float, *, new_status: bool) -> None:
        """Records a write, and sets the pause before the next write.

        The pause returns to its minimum if the status has changed, or if the note had not changed for a long time.
        """
        waited_s = now - self._written_at
        if new_status or waited_s > self._pause_s + NOTE_PAUSE_S_MAX:
            self._pause_s = NOTE_PAUSE_S_MIN
        else:
            self._pause_s = max(NOTE_PAUSE_S_MIN, 2 * min(self._pause_s, waited_s))
        self._written_at = now
