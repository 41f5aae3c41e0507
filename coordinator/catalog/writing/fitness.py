"""Decides whether an instance was healthy, and so served callers, until it lost contact with the cluster.

When most instances of a service lose their sessions at once, the guard (self-preservation, `guard.py`) keeps them as a
last resort for callers. It should only keep the instances that were working, and asks this module which those are.

The network fault that cuts an instance off may also make its health checks fail. So a failed check counts against the
instance only if it failed before the instance's last contact with the cluster.

The guard runs in a job that pauses after a certain amount of work. One *unit of work* is the cost of looking at one
session.
"""

import enum
from collections.abc import Mapping
from itertools import islice
from typing import Any

from coordinator.catalog.instances import (
    CHECKS,
    DEFINITIONS,
    HEALTHY,
    ROOT,
    STATES,
    parse_object,
    parse_state,
)
from coordinator.node.sessions.policy import Silence
from coordinator.state.commands import Selector
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue
from coordinator.state.results import Failure
from coordinator_common.services.service_reader import TTL, check_states, parse_result
from coordinator_common.services.service_rules import definition_fault

BYTES_PER_WORK = 1_000
"""The number of bytes of an instance's definition that can be parsed in one unit of work."""
CHECK_WORK = 3
"""The units of work that it takes to judge one check."""
VERSIONS_MAX = 5
"""How many versions of a key are searched to find when a check began to fail, or when a program registered."""


class Fitness(enum.IntEnum):
    """Whether an instance served callers until its last contact with the cluster, from worst to best."""

    UNFIT = 0
    """The instance did not serve callers."""
    UNCERTAIN = 1
    """A check failed less than one session TTL before the last contact, or the time of the failure is unknown.

    The network fault may have caused this failure. A network may fail in one direction first, so that probes no longer
    reach the instance while its keep-alives still reach the cluster.
    """
    SERVED = 2


def status_of(state: StateMachine, service: str, id: str) -> str:
    """Returns the status in the state key of an instance."""
    kv = state.get(ROOT + f"{service}/{STATES}/{id}".encode())
    return "passing" if kv is None else parse_state(kv.value).status


def fitness_of(state: StateMachine, service: str, id: str, silence: Silence) -> tuple[Fitness, int]:
    """Returns the fitness of an instance whose keep-alives have stopped, and the units of work spent on judging it."""
    definition = state.get(ROOT + f"{service}/{DEFINITIONS}/{id}".encode())
    if definition is None or status_of(state, service, id) not in HEALTHY:
        return Fitness.UNFIT, 1
    fields = parse_object(definition.value) or {}
    checks = fields["checks"] if fields.get("checks") and not definition_fault(fields) else {}
    worst = Fitness.SERVED
    for name, check in checks.items():
        key = ROOT + f"{service}/{CHECKS}/{id}/{name}".encode()
        judge = _by_reports if check.get("kind") == TTL else _by_probes
        worst = min(worst, judge(state, key, definition, check, silence))
    return worst, 2 + len(definition.value) // BYTES_PER_WORK + CHECK_WORK * len(checks)


def _by_probes(
    state: StateMachine,
    key: bytes,
    definition: KeyValue,
    check: Mapping[str, Any],
    silence: Silence,
) -> Fitness:
    """Returns the fitness according to a check that the cluster's members run, such as an HTTP probe."""

    def status(result: KeyValue | None) -> str:
        results = {} if result is None else {"": parse_result(result)}
        return check_states({"": check}, definition, results)[""].status

    result = state.get(key)
    if status(result) in HEALTHY:
        return Fitness.SERVED
    if result is None or status(result) != "critical":
        return Fitness.UNFIT
    # A member writes a critical result again whenever the result's note changes. So the check may have begun to fail
    # before the present result was written, and the loop looks for the first critical result.
    before = None
    for earlier in _versions(state, key, VERSIONS_MAX):
        if not earlier.version or status(earlier) != "critical":
            before = earlier if earlier.version else None
            break
        result = earlier
    if (before is not None or result.version == 1) and status(before) not in HEALTHY:
        return Fitness.UNFIT  # The check has never passed.
    return _by_time_of(result, silence)


def _by_reports(
    state: StateMachine, key: bytes, definition: KeyValue, _: object, silence: Silence
) -> Fitness:
    """Returns the fitness according to a TTL check.

    The program itself writes the result of such a check, and the result is deleted when the program stops reporting.
    """
    if (result := state.get(key)) is not None:
        return Fitness.SERVED if parse_result(result).state.status in HEALTHY else Fitness.UNFIT
    last = _versions(state, key, 2)
    if len(last) < 2:
        forgotten = state.compacted_revision > definition.create_revision
        return Fitness.UNCERTAIN if forgotten else Fitness.UNFIT
    deletion, report = last
    # When a restarted program replaces its earlier registration, the transaction that writes the new definition also
    # deletes the results that were reported before the restart. Such a delete is not a failure of the check.
    registrations = (kv.mod_revision for kv in _versions(state, definition.key, VERSIONS_MAX))
    if deletion.mod_revision < definition.create_revision or deletion.mod_revision in registrations:
        return Fitness.UNFIT  # The reports were those of an earlier run.
    healthy = parse_result(report).state.status in HEALTHY
    return _by_time_of(deletion, silence) if healthy else Fitness.UNFIT


def _versions(state: StateMachine, key: bytes, count: int) -> list[KeyValue]:
    """Returns the last writes and deletes of a key, the newest first."""
    changes = state.changes(Selector(key))
    return [] if isinstance(changes, Failure) else [kv for kv, _ in islice(changes, count)]


def _by_time_of(failure: KeyValue, silence: Silence) -> Fitness:
    """Returns the fitness according to the time of `failure`, the write or delete with which a check began to fail."""
    if failure.stamp is None:
        return Fitness.UNCERTAIN
    earlier_ms = silence.contact_ms - failure.stamp.time_ms
    if earlier_ms <= 0:
        return Fitness.SERVED
    return Fitness.UNCERTAIN if earlier_ms < silence.ttl_ms else Fitness.UNFIT
