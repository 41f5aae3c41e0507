"""A health check that this node runs: its definition, when it is due, and its results so far."""

import copy
import random
from dataclasses import dataclass, field
from typing import Self

from coordinator.catalog.health import TTL, CheckResult, is_current
from coordinator.catalog.instances import Instance, InstanceState
from coordinator.checks.startup import StartupProbes
from coordinator.checks.verdicts import NotePace, ResultCounter
from coordinator.settings.core import Limits
from coordinator_common.services.check_definitions import Alias, Check, InvalidCheck, parse_check
from coordinator_common.services.reregistration import program_of

RECHECK_S = 10.0
"""The interval for a check with an invalid definition. Each run only makes sure that its failure is stored."""

SETTLED_FACTOR = 10
"""Multiplies the interval of an alias check that copies the health of a machine, while the check is passing.

Such checks are numerous, because each instance that an agent registers has one.
"""

TOLERANCE_S = 0.005
"""A check may start this much before it is due, because the event loop's timers can fire slightly early."""

JITTER = 0.05
"""The share of the interval by which runs vary, so that checks that began together drift apart."""


@dataclass(slots=True, eq=False)
class ScheduledCheck:
    """The schedule and state of one health check, based on the instance's definition as this node knows it."""

    service: str
    id: str
    name: str
    basis: tuple[object, ...]
    revision: int
    """The revision of the instance's last registration."""
    first_revision: int
    """The revision of the registration from which `check` was read."""
    check: Check | None
    error: str
    """Why the definition is invalid, or an empty string if it is valid."""
    counter: ResultCounter
    had_result: bool = False
    """Whether the catalog had a result of this periodic check when the instance last changed."""
    pace: NotePace = field(default_factory=NotePace)
    startup: StartupProbes = field(default_factory=StartupProbes)
    due: float | None = None
    """When the next run begins, or None if this check is not run."""
    running: bool = False
    """Whether a run is under way, or waits for its turn."""
    again: bool = False
    """Whether the next run begins as soon as the current run has ended."""
    dropped: bool = False
    """Whether this node no longer runs this check."""
    began: float = 0.0
    """When the last run began."""
    unresponsive: bool = False
    """Whether this node's last probe failed, and took long to do so."""
    unreached: bool = False
    """Whether this node's last probe could not connect."""
    reached_by: str | None = None
    """The name of the member that reached the target instead."""
    searches: int = 0
    """Counts the searches for such a member, so that the members take turns; see `indirect.py`."""
    settled: bool = False
    """Whether the check copies a machine's health and its stored result is `passing`; see `SETTLED_FACTOR`."""
    critical_since: float | None = None
    removable_from: float = 0.0
    """When the next attempt to remove the instance may begin."""

    @classmethod
    def of(cls, instance: Instance, name: str, known: CheckResult | None, limits: Limits) -> Self:
        """`known` is the check's stored result, if it has one."""
        fields, check, fault = instance.whole.check_definitions[name], None, ""
        try:
            check = parse_check(
                fields, instance.address, instance.port, limits.check_interval_ms_min
            )
        except InvalidCheck as error:
            fault = str(error)
        state = known.state if known and is_current(fields, instance, known) else None
        counter = ResultCounter.of(check, state, fields.get("initial"))
        basis, revision = _basis(instance, name), instance.mod_revision
        return cls(
            instance.service, instance.id, name, basis, revision, revision, check, fault, counter
        )

    @property
    def pair(self) -> tuple[str, str]:
        """Service and id of the instance."""
        return self.service, self.id

    @property
    def periodic(self) -> bool:
        """Whether this node runs the check at intervals. It is False if the service itself reports the result."""
        return self.check is None or self.check.interval_s > 0

    @property
    def alias(self) -> Alias | None:
        """The instance or machine whose health this check copies, or None if it is not an alias check."""
        return None if self.check is None else self.check.alias

    def matches(self, instance: Instance) -> bool:
        """Returns whether this object still applies to `instance`.

        It does not apply if the instance has restarted or moved, or if the check's definition has changed.
        """
        return self.basis == _basis(instance, self.name)

    def result_was_deleted(self, known: CheckResult | None) -> bool:
        """Returns whether the stored result was deleted, as it is when a restarted program registers.

        The successes and failures that led to a deleted result must not count towards the next result.
        """
        return self.had_result and known is None

    def note_status(self, status: str, now: float) -> None:
        """Tracks since when the check has been critical. `status` is the status that the catalog shows to clients."""
        if status != "critical":
            self.critical_since = None
        elif self.critical_since is None:
            self.critical_since = now

    def removal_due(self) -> float | None:
        """Returns from when this check may remove the instance, or None if no removal is pending."""
        check = self.check
        if check is None or check.deregister_s is None or self.critical_since is None:
            return None
        return max(self.critical_since + check.deregister_s, self.removable_from)

    def next_due(self) -> float | None:
        """Returns when the next run or, for a TTL check, the removal is due; None if nothing is pending.

        One extra run begins when the removal is due, because only a run that fails from then on removes the instance.
        """
        removal = self.removal_due()
        if self.due is None:
            return removal
        if self.running:
            return None
        return (
            self.due if removal is None or self.is_overdue(self.began) else min(self.due, removal)
        )

    def is_overdue(self, at: float) -> bool:
        """Returns whether the check had been critical for too long at a given time."""
        removal = self.removal_due()
        return removal is not None and removal <= at + TOLERANCE_S

    def failure_decides(self, began: float) -> bool:
        """Returns whether a failure of the run that began then would change the status, or remove the instance."""
        changes = copy.copy(self.counter).observe(passed=False) != self.counter.status
        return (changes and not self.startup.planned) or self.is_overdue(began)

    def plan_first(self, now: float, latest: float, known: bool) -> None:
        """Schedules the first run at a random time within the check's interval.

        `known` says whether the check has a usable result. If not, the run is due no later than `latest`.
        """
        if self.periodic:
            interval_s = self.check.interval_s if self.check is not None else RECHECK_S
            spread = now + random.random() * interval_s
            self.due = spread if known else min(spread, latest)

    def hurry(self, now: float) -> None:
        """Makes the next run begin as soon as possible."""
        self.again, self.due = self.running, now

    def plan_next(self, began: float, now: float) -> None:
        """Schedules the next run after a run that began at `began`."""
        interval_s = self.check.interval_s if self.check is not None else RECHECK_S
        interval_s *= SETTLED_FACTOR if self.settled else 1
        self.settled, self.began = False, began
        pause_s = 0.0 if self.again else interval_s * random.uniform(1 - JITTER, 1 + JITTER)
        self.again, self.due = False, max(now, began + pause_s)


def _basis(instance: Instance, name: str) -> tuple[object, ...]:
    """Returns the values that a check depends on. If any of them changes, the check starts over."""
    definition = instance.whole.check_definitions.get(name)
    program = program_of(instance.address, instance.port, instance.metadata, instance.version)
    return definition, program, instance.session, instance.create_revision


def result_to_write(
    scheduled: ScheduledCheck,
    instance: Instance,
    known: CheckResult | None,
    status: str,
    note: str,
    guarded: bool = False,
    note_is_due: bool = False,
) -> InstanceState | None:
    """Returns the result to write after a run, or None if the stored result stays.

    If only the note (the text that explains the status) has changed, the result is written in two cases: if
    `note_is_due` is true, and if the stored result is older than the instance's definition.
    """
    definition = instance.check_definitions[scheduled.name]
    state = InstanceState(status, note, guarded)
    if known is not None and scheduled.check is None and definition.get("kind") == TTL:
        # The definition is invalid, but keep the result that the service itself has reported.
        return None
    if known is None or not is_current(definition, instance, known):
        return state
    note_counts = note_is_due or known.mod_revision < instance.mod_revision
    same = known.state.status == status and (not note_counts or known.state.note == note)
    return None if same and known.state.guarded == guarded else state
