"""How a rollout continues automatically: its next step, and its end when a gate is crossed or it is lowered."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

import msgspec

from coordinator_client._shared.flags.definitions import (
    DISABLED,
    LOWERED,
    STEPS_MAX,
    Definition,
    Gate,
    Rollout,
    read,
)
from coordinator_client._shared.flags.faults import Fault
from coordinator_client._shared.flags.switch import switched_off

VERSIONS_MAX = STEPS_MAX + 2
"""How many versions of a flag `lowering` needs: back to the beginning of the longest schedule."""


def active(definition: Definition) -> Rollout | None:
    """Returns the rollout if it may change by itself; None: there is none, it has ended, or it does not apply."""
    rollout = definition.rollout
    if rollout is None or definition.state == DISABLED or switched_off(definition):
        return None
    return rollout if rollout.steps or (rollout.gates and rollout.percent) else None


def advance(definition: Definition) -> Definition:
    """Returns the definition with the next step of its rollout."""
    rollout = definition.rollout
    assert rollout is not None
    step, *later = rollout.steps
    return _change(definition, percent=step.percent, steps=tuple(later))


def stop(definition: Definition, reason: str) -> Definition:
    """Returns the definition with the rollout rolled back: no user is in it any more."""
    return _change(definition, percent=0.0, steps=(), stopped=reason)


def without_steps(definition: Definition, reason: str) -> Definition:
    """Returns the definition with a rollout that stays at its share."""
    return _change(definition, steps=(), stopped=reason)


def with_percent(rollout: Rollout, percent: float) -> Rollout:
    """Returns a rollout whose share a person has set. A higher one skips steps; a lower one, or 0, removes all."""
    if rollout.steps and (percent < rollout.percent or not percent):
        return msgspec.structs.replace(
            rollout, percent=percent, steps=(), stopped=_lowered(percent)
        )
    steps = tuple(step for step in rollout.steps if step.percent > percent)
    stopped = rollout.stopped if percent == rollout.percent else ""
    return msgspec.structs.replace(rollout, percent=percent, steps=steps, stopped=stopped)


def why_steps_ended(before: Definition | None, after: Definition) -> str:
    """Returns why a change has removed all steps of a rollout; empty: it has not, or gives no reason."""
    had_steps = before and before.rollout and before.rollout.steps
    return after.rollout.stopped if had_steps and after.rollout and not after.rollout.steps else ""


def rollouts_in(values: Iterable[bytes]) -> list[Rollout]:
    """Returns the rollout of each valid version of a flag; for one that has none, an empty one."""
    found = []
    for value in values:
        try:
            found.append(read(value).rollout or Rollout(variant=""))
        except Fault:
            continue
    return found


def lowering(versions: Sequence[Rollout]) -> str:
    """Returns why the steps of a flag must not be taken; empty: they may. `versions`: the newest first.

    A write of a whole definition may lower the share and bring along steps from before, and so may the writes after
    it. Only steps that are all new, or for another variant, are a new schedule.
    """
    for position, (after, before) in enumerate(pairwise(versions)):
        steps = set(after.steps)
        if steps.isdisjoint(versions[0].steps):
            break
        if _repeats_stopped(after, versions[position + 1 :]):
            return before.stopped
        if after.percent < before.percent:
            earlier = (each for each in versions[position + 1 :] if each.variant == after.variant)
            if any(steps.intersection(each.steps) for each in (before, *earlier)):
                return _lowered(after.percent)
    return ""


def _repeats_stopped(rollout: Rollout, earlier: Sequence[Rollout]) -> bool:
    """Whether it is the very rollout that has lost its steps, as when a write is retried or a deployment runs again."""
    reason = _lowered(rollout.percent)
    if earlier[0].stopped != reason or earlier[0].steps:
        return False
    return rollout == next((each for each in earlier if each.steps or each.stopped != reason), None)


def stop_notice(name: str, reason: str) -> str:
    """Returns what the person who has stopped a schedule is told."""
    return f"flag {name} was {reason}, which stops its schedule; to go on, write new steps"


def _lowered(percent: float) -> str:
    """Is shorter than a step, so that a cluster without space accepts the change."""
    return f"{LOWERED} to {percent:g} %"


def _change(definition: Definition, **fields: object) -> Definition:
    assert definition.rollout is not None
    rollout = msgspec.structs.replace(definition.rollout, **fields)
    return msgspec.structs.replace(definition, rollout=rollout)


def service_fault(gate: Gate, healthy: int, total: int) -> str | None:
    """Returns why the health of a service ends a rollout; None: it does not."""
    if gate.healthy_min is not None and healthy < gate.healthy_min:
        return (
            f"service {gate.service} has {healthy} healthy instances, less than {gate.healthy_min}"
        )
    least = gate.healthy_percent_min
    if least is not None and 100 * healthy < least * total:
        return f"{healthy} of {total} instances of service {gate.service} are healthy, less than {least:g} %"
    return None


def metric_fault(gate: Gate, metrics: Mapping[str, float]) -> str | None:
    """Returns why one of these metrics ends a rollout; None: none does."""
    value = None if gate.metric is None else metrics.get(gate.metric)
    if value is None:
        return None
    if gate.max is not None and value > gate.max:
        return f"{gate.metric} is {value:g}, more than {gate.max:g}"
    if gate.min is not None and value < gate.min:
        return f"{gate.metric} is {value:g}, less than {gate.min:g}"
    return None
