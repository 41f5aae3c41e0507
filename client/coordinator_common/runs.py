"""What an instance keeps when its program registers again (docs/reference/services.md, "The state of an instance").

These pure functions are the rule for every way to register, in the server and in the client library. Their callers only
recognise runs, and read and write keys. coordinator/catalog/DESIGN.md has the reasons.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from coordinator_common.service_reader import (
    TTL,
    InstanceState,
    StoredValue,
    is_current,
    parse_object,
    parse_result,
    parse_state,
)
from coordinator_common.service_rules import HEALTHY, OPERATORS_STATUSES

VERSIONS_MAX = 100
"""The versions of each key in which a run is looked for."""
PRESUMED_MS_MAX = 300_000
"""How long after the end of its session a program that does not name its run may count as the same run."""
STOPPING_STATUSES = ("draining", "critical")
"""Programs often stop with these statuses. A restarted program that inherited one would never get calls."""
RESUMES = "resumes"
"""The field of a guarded state with the healthy status that an operator has set for the time when the run returns."""
BY_PROGRAM = "by_program"
"""This field marks a state with which a program begins a maintenance, or ends a maintenance or a drain.

Unlike the same change by an operator, such a state has no effect on older runs.
"""

_RANK = re.compile(rb',"first_revision":\d+\}\Z')


# --- recognising runs -----------------------------------------------------------------------------


def is_successor(old: bytes, new: bytes) -> bool:
    """Returns whether a definition has another address, port or version than the one that it replaces.

    Where a program does not name its run, such a definition is that of a new run. Results of checks never apply to it.
    """
    return old != new and _program(old) != _program(new)


def _program(definition: bytes) -> tuple[object, ...]:
    fields = parse_object(definition) or {}
    metadata = fields.get("metadata")
    version = metadata.get("version") if isinstance(metadata, dict) else None
    return fields.get("address"), fields.get("port"), fields.get("version") or version


class Version(NamedTuple):
    """A write or a delete of a key."""

    kv: StoredValue
    cause: str
    """The name of the `Cause` of a delete; empty for a write."""
    author: str = ""
    time_ms: int = 0


class Memory(NamedTuple):
    """What history has of a run."""

    definition: Version
    """The last one that it wrote."""
    state: InstanceState | None
    """Its last state, whoever set it, except for the guard; None: it is not known."""
    later: Sequence[Version]
    """What happened to the definition's key since, the oldest first."""

    @property
    def removal(self) -> str:
        """The cause with which its definition was deleted; empty: that still exists, or was replaced."""
        return self.later[0].cause if self.later else ""

    @property
    def was_replaced(self) -> bool:
        """Whether another registration has had the id since the run last wrote its definition."""
        return any(not each.cause for each in self.later)

    def is_presumed_for(self, user: str, now_ms: int, *, deletes: bool = False) -> bool:
        """Returns whether a program that looks like this run, but may have restarted, counts as this run.

        `deletes`: the program deletes its instance in order to register it again.
        """
        lost = self.removal in ("SESSION_EXPIRED", "CONNECTION_LOST")
        return not self.later or (
            len(self.later) == 1
            and (lost or (deletes and self.removal == "DELETED"))
            and now_ms - self.later[0].time_ms <= PRESUMED_MS_MAX
            and self.definition.author == user
        )


def recall(
    definitions: Sequence[Version], states: Sequence[Version], is_own: Callable[[Version], bool]
) -> Memory | None:
    """Finds a run in the versions of an instance's keys, the newest first. `is_own` recognises its definitions."""
    # The guard rewrites the definitions that it keeps. Such a version is skipped, unless it is the oldest in history.
    guarded = {each.kv.mod_revision for each in states if parse_state(each.kv.value).guarded}
    later: list[Version] = []
    for version in definitions:
        by_guard = not version.cause and version.kv.mod_revision in guarded
        if by_guard and version is not definitions[-1]:
            continue
        if not version.cause and is_own(version):
            # A state key without a session outlasts the definition.
            outlasted = len(later) == 1 and later[0].cause and states and not states[0].cause
            own = states
            if later and not outlasted:
                own = [s for s in states if s.kv.mod_revision < later[-1].kv.mod_revision]
            state = _last_state(own, version.kv.mod_revision)
            if state and _was_lifted(state.status, states[: len(states) - len(own)], later):
                state = InstanceState()
            return Memory(version, state, later[::-1])
        later.append(version)
    return None


def _last_state(states: Sequence[Version], defined_revision: int) -> InstanceState | None:
    kept, by_guard = None, False
    for version in states:
        state = InstanceState() if version.cause else _state_set(version.kv.value)
        if kept is not None:
            # The guard adds its note to an operator's state that has none.
            return state if state == InstanceState(kept.status) else kept
        if state.guarded and state.status == "critical":
            # The guard never overwrites a drain or maintenance, so any earlier one had already been lifted.
            by_guard = True
        elif not (by_guard and state.status in OPERATORS_STATUSES):
            kept = InstanceState(state.status, state.note)
            if not state.guarded:
                break
        if version.kv.mod_revision <= defined_revision:
            break
    return kept


def _state_set(value: bytes) -> InstanceState:
    """Returns the state in the value of a state key, or the healthy one that the guard holds back; see `RESUMES`."""
    state = parse_state(value)
    status = (parse_object(value) or {}).get(RESUMES) if state.guarded else None
    return InstanceState(status, state.note) if status in HEALTHY else state


def _was_lifted(status: str, states: Sequence[Version], definitions: Sequence[Version]) -> bool:
    """Returns whether an operator ended the drain or maintenance `status` while later runs had the instance's id.

    `states` and `definitions` are the versions of the instance's keys from that time, the newest first.
    """
    if status not in OPERATORS_STATUSES:
        return False
    registrations = {each.kv.mod_revision for each in definitions}
    for new, old in pairwise(states):
        if new.cause or new.kv.mod_revision in registrations:
            continue
        if BY_PROGRAM in (parse_object(new.kv.value) or {}):
            continue
        after = _state_set(new.kv.value)
        # A new drain does not count, because the later run may have drained itself in order to stop.
        if after.status == status == "maintenance":
            return False
        # Eureka's API writes `unknown` when an override ends.
        if after.status in (*HEALTHY, "unknown") and parse_state(old.kv.value).status == status:
            return True
    return False


# --- the state ------------------------------------------------------------------------------------


def state_kept(
    found: bytes | None, run: Memory | None, *, restored: bool = False, uncertain: bool = False
) -> InstanceState | None:
    """Returns the state of a run that registers again; None: it begins with the state that it registers with.

    `found`: the value of the state key, if that is this run's. A guarded value is the cluster's, and one that was
    `restored` from a backup may be outdated, so of these only a drain or maintenance counts, where history has nothing.
    `uncertain`: the program may also have restarted, because it sends the same request when it starts.
    """
    present = None if found is None else _state_set(found)
    if found is not None and not (restored or parse_state(found).guarded):
        return present
    state = run.state if run else None
    if state is None and present is not None and present.status in OPERATORS_STATUSES:
        state = InstanceState(present.status, present.note)
    return None if state and uncertain and state.status in STOPPING_STATUSES else state


def is_operators(state: InstanceState, programs: Collection[InstanceState]) -> bool:
    """Returns whether a state is a drain or maintenance that is none of those that the program itself has set.

    Such a state outlasts an update, and a write of the program that arrives late.
    """
    return state.status in OPERATORS_STATUSES and state not in programs


# --- the results of checks ------------------------------------------------------------------------


class ResultChanges(NamedTuple):
    """What a registration does with the stored results of its checks, by their names."""

    moved: list[str]
    """These are written again under the registration's session, because readers would otherwise ignore them."""
    deleted: list[str]
    """These are about another run, address or check, and readers would not ignore them."""


def result_changes(
    previous: StoredValue | None, definition: bytes, session: int, found: Mapping[str, StoredValue]
) -> ResultChanges:
    """Returns what to do with the results `found` when `definition` is written under `session`.

    `previous`: the last definition with this id, if it is of the same run; None: all checks begin anew.
    """
    changes = ResultChanges([], [])
    if previous and previous.session == session and not is_successor(previous.value, definition):
        return changes
    checks, kept = (
        checks_of(definition),
        checks_kept(previous.value, definition) if previous else (),
    )
    for name, result in found.items():
        if checks[name].get("kind") == TTL:
            # A report under the registration's own session is the program's.
            if name not in kept and not (session and result.session == session):
                changes.deleted.append(name)
        elif previous and name in kept and is_current(checks[name], previous, parse_result(result)):
            changes.moved.append(name)
        elif result.session == session:
            changes.deleted.append(name)
    return changes


def checks_of(definition: bytes) -> Mapping[str, Any]:
    """Returns the checks that a definition declares, by name."""
    checks = (parse_object(definition) or {}).get("checks")
    return checks if isinstance(checks, dict) else {}


def checks_kept(old: bytes, new: bytes) -> set[str]:
    """Returns the names of the checks whose results still apply when a run replaces its definition."""
    before = {} if is_successor(old, new) else checks_of(old)
    return {name for name, check in checks_of(new).items() if before.get(name) == check}


# --- the order of runs ----------------------------------------------------------------------------


def rank_of(definition: StoredValue) -> int:
    """Returns the revision at which the run of a definition first registered. The id belongs to the highest."""
    rank = (parse_object(definition.value) or {}).get("first_revision")
    written = definition.mod_revision
    return rank if type(rank) is int and 0 < rank < written else written


def has_precedence(rank: int, other: StoredValue, *, guarded: bool) -> bool:
    """Returns whether a returning run takes its id from the run with the definition `other`.

    The run that started last is listed, and a `guarded` one counts as removed.
    """
    return guarded or rank_of(other) < rank


def with_rank(definition: bytes, rank: int) -> bytes:
    """Returns the value with which a run writes a definition. `rank` 0: it registers for the first time."""
    return b'%s,"first_revision":%d}' % (definition[:-1], rank) if rank else definition


def without_rank(value: bytes) -> bytes:
    """Undoes `with_rank`."""
    return _RANK.sub(b"}", value)
