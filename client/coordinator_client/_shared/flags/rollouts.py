"""How a rollout continues automatically: its next step, and its end when a gate is crossed."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from coordinator_client._shared.flags.definitions import DISABLED, Definition, Gate, Rollout


def active(definition: Definition) -> Rollout | None:
    """Returns the rollout if it may change by itself; None: there is none, or it has ended."""
    rollout = definition.rollout
    if rollout is None or definition.state == DISABLED:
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
