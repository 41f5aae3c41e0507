"""Decides whether a service has died or was shut down on purpose, from the way its last instances left.

A *departure* is the removal of an instance, and counts either as a failure or as orderly. A service has died if its
last departure was a failure, or if most of its recent departures were. docs/reference/services.md ("Dead services") has
the exact rule. The rule depends only on the changes of keys, so all members come to the same result.
"""

import zlib
from collections.abc import Callable, Sequence
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta, Struct

from coordinator.catalog.instances import (
    DEFINITIONS,
    NODES,
    PASSING,
    STATES,
    InstanceState,
    parse_instance,
    parse_state,
    split_key,
)
from coordinator.state.model import Cause, Event, KeyValue, Stamp, author_and_time
from coordinator_common.services.service_rules import OPERATORS_STATUSES

GAP_MS = 120_000
"""The longest time between two departures from a service that still belong to the same *series*.

The departures of a series are counted together to decide whether the service has died. When most instances of a service
lose their sessions at once, the guard (self-preservation, `guard.py`) delays their removal. That delay never ends a
series, however long it is: the gap is measured up to the moment at which the guard began to keep an instance.
"""
SERVICES_MAX = 10_000
"""The largest number of services whose last series of departures is remembered."""

Fault = Literal["session_expired", "connection_lost", "check_failed", "program_failed"]
_FAULTS: dict[Cause, Fault] = {
    Cause.SESSION_EXPIRED: "session_expired",
    Cause.CONNECTION_LOST: "connection_lost",
    Cause.CHECK_FAILED: "check_failed",
}


class Death(Struct, frozen=True, gc=False):
    """The facts about the death of a service. They are stored as JSON."""

    revision: int
    time_ms: Annotated[int, Meta(ge=0, lt=1 << 47)]
    cause: Fault
    """The cause of the most recent failure among the service's instances."""
    failed: Annotated[int, Meta(ge=1, lt=1 << 47)]
    """The number of instances that failed in the last series of departures."""
    owner: int = 0
    """A hash of the name of the user who registered the last instance."""
    name: str = ""
    """The service's name as it was spelled in the registration of the last instance; empty if unknown."""


class _Series(NamedTuple):
    """A series of departures from one service. `revision` and `time_ms` describe the last event of the series.

    That event is a departure, or the moment at which the guard began to keep an instance.
    """

    revision: int = 0
    time_ms: int = 0
    failed: int = 0
    orderly: int = 0
    cause: Fault | None = None
    name: str = ""
    """The service's name as it was spelled in the last instance's registration; empty while an instance is left."""


class _Removal(NamedTuple):
    """The removal of one instance."""

    id: str
    definition: KeyValue
    cause: Cause


def fault_of(cause: Cause, status: str) -> Fault | None:
    """Returns how a removed instance failed; None if it left in an orderly way. `status` is its last status."""
    if status in OPERATORS_STATUSES:
        return None
    # The status `critical` makes a removal a failure only if the session was closed. A deregistration with that status
    # is still orderly, because Eureka's clients report DOWN (`critical`) in every orderly stop, and then deregister.
    if cause is Cause.SESSION_CLOSED and status == "critical":
        return "program_failed"
    return _FAULTS.get(cause)


class Departures:
    """The removals of instances that this member has seen, either as they happened or by reading history."""

    def __init__(self, has_instances: Callable[[str], bool]) -> None:
        self._has_instances = has_instances
        self._series: dict[str, _Series] = {}
        self.deaths: dict[str, Death] = {}
        """The deaths by service, ordered by revision and then by name.

        `DeadServices` removes a death from here once the death is recorded in a key.
        """

    def has_returned(self, name: str, revision: int) -> bool:
        """Returns whether a service, which had no instance at `revision`, is known to have had an instance since."""
        last = self._series.get(name)
        return self._has_instances(name) or (last is not None and last.revision > revision)

    def last_name(self, name: str) -> str:
        """Returns a service's name as it was spelled in the registration of its last instance; empty if unknown."""
        return self._series.get(name, _Series()).name

    def note(self, revision: int, stamp: Stamp | None, events: Sequence[Event]) -> None:
        """Processes the events of one revision. The catalog's `Index` must have applied them already."""
        removed: dict[str, list[_Removal]] = {}
        states: dict[tuple[str, str], InstanceState] = {}
        time_ms = author_and_time(stamp)[1]
        for event in events:
            if (parts := split_key(event.key)) is None or parts[0] == NODES:
                continue
            name, kind, id = parts
            if event.kv is None and event.prev is not None:
                if kind == DEFINITIONS:
                    removed.setdefault(name, []).append(_Removal(id, event.prev, event.cause))
                elif kind == STATES:
                    states[name, id] = parse_state(event.prev.value)
            elif kind == DEFINITIONS and name in self._series:
                if event.prev is None:
                    self._series[name] = _Series(self._series[name].revision)
                if self._has_instances(name):
                    self.deaths.pop(name, None)
            elif kind == STATES and name in self._series and event.kv is not None:
                # The guard moves an instance to another session. Other writes of a state need not be parsed.
                moved = event.prev is None or event.prev.session != event.kv.session
                if moved and self._has_instances(name) and parse_state(event.kv.value).guarded:
                    self._count(name, revision, time_ms, [], delayed=False)
        for name in sorted(removed):
            last_states = [states.get((name, each.id), PASSING) for each in removed[name]]
            self._note_removals(name, revision, time_ms, removed[name], last_states)

    def _note_removals(
        self,
        name: str,
        revision: int,
        time_ms: int,
        removals: list[_Removal],
        last_states: list[InstanceState],
    ) -> None:
        """Counts the instances that left a service in one revision, and decides whether the service has died."""
        faults = [
            fault_of(each.cause, state.status)
            for each, state in zip(removals, last_states, strict=True)
        ]
        delayed = any(state.guarded for state in last_states)
        series = self._count(name, revision, time_ms, faults, delayed=delayed)
        self.deaths.pop(name, None)
        if self._has_instances(name):
            return
        parsed = (parse_instance(name, each.id, each.definition, PASSING) for each in removals)
        if (last := next(filter(None, parsed), None)) is None:
            return
        self._series[name] = series._replace(name=last.name)
        if series.cause is not None and (any(faults) or series.failed > series.orderly):
            owner = zlib.crc32(author_and_time(removals[-1].definition.stamp)[0].encode())
            self.deaths[name] = Death(
                revision, series.time_ms, series.cause, series.failed, owner, last.name
            )

    def _count(
        self, name: str, revision: int, time_ms: int, faults: list[Fault | None], *, delayed: bool
    ) -> _Series:
        """Adds departures to a service's series. `delayed` says whether the guard has delayed any of them."""
        before = self._series.pop(name, None)
        if before is None or (time_ms - before.time_ms > GAP_MS and not delayed):
            before = _Series()
        failed = [fault for fault in faults if fault is not None]
        series = self._series[name] = _Series(
            revision,
            time_ms,
            before.failed + len(failed),
            before.orderly + len(faults) - len(failed),
            failed[-1] if failed else before.cause,
        )
        if len(self._series) > SERVICES_MAX:
            oldest = next(iter(self._series))
            del self._series[oldest]
            self.deaths.pop(oldest, None)
        return series
