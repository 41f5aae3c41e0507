"""What a run of a program gets back when it registers again (docs/reference/services.md, "When a run returns").

This is the rule for the server and the client library. The memory is the history of the instance's two keys: all
members have the same one, it is bounded, and the keys' rights protect it. Records of their own would need a write for
each session that ends, at a time when the cluster is in trouble.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from coordinator_client._shared.service_reader import (
    InstanceState,
    StoredValue,
    parse_object,
    parse_state,
)
from coordinator_client._shared.service_rules import OPERATORS_STATUSES

VERSIONS_MAX = 100
"""The versions of each key in which a run is looked for."""
PRESUMED_MS_MAX = 300_000
"""How long after the end of its session a program that does not name its run may count as the same run."""

_RANK = re.compile(rb',"first_revision":\d+\}\Z')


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
    def may_have_stopped(self) -> bool:
        """Whether it left in a state in which programs stop. A restarted one that got it would never get calls."""
        return bool(self.later and self.state and self.state.status in ("draining", "critical"))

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
    # The guard writes the definition again, but it remains that of its run.
    guarded = {each.kv.mod_revision for each in states if parse_state(each.kv.value).guarded}
    later: list[Version] = []
    for version in definitions:
        if not version.cause and version.kv.mod_revision in guarded:
            continue
        if not version.cause and is_own(version):
            # A state key without a session outlasts the definition.
            outlasted = len(later) == 1 and later[0].cause and states and not states[0].cause
            if later and not outlasted:
                states = [s for s in states if s.kv.mod_revision < later[-1].kv.mod_revision]
            return Memory(version, _last_state(states, version.kv.mod_revision), later[::-1])
        later.append(version)
    return None


def _last_state(states: Sequence[Version], defined_revision: int) -> InstanceState | None:
    kept, by_guard = None, False
    for version in states:
        state = InstanceState() if version.cause else parse_state(version.kv.value)
        if kept is not None:
            # The guard adds its note to an operator's state that has none.
            return state if state == InstanceState(kept.status) else kept
        if state.guarded and state.status == "critical":
            # The guard does not replace an operator's state, so one before this was lifted.
            by_guard = True
        elif not (by_guard and state.status in OPERATORS_STATUSES):
            kept = InstanceState(state.status, state.note)
            if not state.guarded:
                break
        if version.kv.mod_revision <= defined_revision:
            break
    return kept


def state_kept(found: bytes, *, restored: bool = False) -> InstanceState | None:
    """Returns what a run keeps of the value of its state key if history does not tell; None: nothing.

    An operator may have set it. But a guarded state is the cluster's, and one that was `restored` from a backup may be
    outdated. Then only the statuses of operators are kept.
    """
    state = parse_state(found)
    if (state.guarded or restored) and state.status not in OPERATORS_STATUSES:
        return None
    return InstanceState(state.status, state.note)


def rank_of(definition: StoredValue) -> int:
    """Returns the revision at which the run of a definition first registered. The id belongs to the highest."""
    rank = (parse_object(definition.value) or {}).get("first_revision")
    written = definition.mod_revision
    return rank if type(rank) is int and 0 < rank < written else written


def with_rank(definition: bytes, rank: int) -> bytes:
    """Returns the value with which a run writes a definition. `rank` 0: it registers for the first time."""
    return b'%s,"first_revision":%d}' % (definition[:-1], rank) if rank else definition


def without_rank(value: bytes) -> bytes:
    """Undoes `with_rank`."""
    return _RANK.sub(b"}", value)
