"""Eureka's statuses and overrides, and how the state key of an instance holds them.

The override is in the note of the state. So whoever sets the state through another interface replaces the override,
too, and the states that operators set there act as one.
"""

from __future__ import annotations

from typing import NamedTuple

from coordinator.catalog.instances import InstanceState
from coordinator_client._shared.service_rules import OPERATORS_STATUSES

UP = "UP"
DOWN = "DOWN"
STARTING = "STARTING"
OUT_OF_SERVICE = "OUT_OF_SERVICE"
UNKNOWN = "UNKNOWN"

STATES = {
    UP: "passing",
    DOWN: "critical",
    STARTING: "starting",
    OUT_OF_SERVICE: "maintenance",
    UNKNOWN: "unknown",
}
"""The catalog's state for each status."""

_STATUSES = {state: status for status, state in STATES.items()} | {
    "warning": UP,
    "draining": OUT_OF_SERVICE,
}
_NOTES = {status: f"overridden to {status} through Eureka's API" for status in STATES}
_OVERRIDES = {note: status for status, note in _NOTES.items()}
_NO_OVERRIDE = "out of service in Eureka's API"


class Standing(NamedTuple):
    """The status of an instance, with its override."""

    status: str
    override: str = ""
    """Empty: there is none."""

    @property
    def state(self) -> InstanceState:
        """The state that holds it."""
        plain = _NO_OVERRIDE if self.status == OUT_OF_SERVICE else ""
        return InstanceState(STATES[self.status], _NOTES.get(self.override, plain))


def standing_of(state: InstanceState) -> Standing:
    """Returns what a state means to Eureka's clients."""
    by_operator = state.status in OPERATORS_STATUSES and state.note != _NO_OVERRIDE
    override = _OVERRIDES.get(state.note, OUT_OF_SERVICE if by_operator else "")
    return Standing(_STATUSES[state.status], override)


def after_registration(before: Standing | None, sent: Standing) -> Standing:
    """Returns the standing of an instance that registers, by Eureka's precedence.

    An instance that says that it can't serve is believed. Otherwise an override applies, and else the instance stays
    in or out of service as it was.
    """
    override = (before and before.override) or sent.override
    if sent.status not in (UP, OUT_OF_SERVICE):
        return Standing(sent.status, override)
    if override:
        return Standing(override, override)
    if before is not None and before.status in (UP, OUT_OF_SERVICE):
        return Standing(before.status)
    return Standing(sent.status)
