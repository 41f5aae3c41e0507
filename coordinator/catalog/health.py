"""Derives the state of an instance from its state key and the results of its health checks (docs/reference/keys.md).

The client library does the same (`coordinator_client._services.checks`), by the same rules.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from coordinator.catalog.instances import Instance, InstanceState, parse_state
from coordinator.state.model import KeyValue
from coordinator_client._shared import service_rules as rules

TTL = "ttl"
"""The kind of check whose result the service itself reports."""

ALIAS = "alias"
"""The kind of check that mirrors the health of another instance, or of a node of Consul."""

NOT_REPORTED = InstanceState("critical", "nothing is reported")
INVALID_RESULT = InstanceState("critical", "the result makes no sense")
NO_RESULT = {status: InstanceState(status, "no result yet") for status in rules.RANKS}


class CheckResult(msgspec.Struct, frozen=True, gc=False):
    """The result of a check, as its key stores it."""

    state: InstanceState
    session: int
    mod_revision: int


def parse_result(kv: KeyValue) -> CheckResult:
    """Returns the result in a key; `critical` if it is invalid."""
    state = parse_state(kv.value)
    valid = state if state.status in rules.RESULTS else INVALID_RESULT
    return CheckResult(valid, kv.session, kv.mod_revision)


def is_current(definition: Mapping[str, Any], instance: Instance, result: CheckResult) -> bool:
    """Returns whether a result is about this instance, and not about an earlier one with the same id.

    A node writes results under the session of the definition, so a result of another session, or one older than the
    definition, is about an earlier instance. What a service reports has a session of its own.
    """
    return definition.get("kind") == TTL or (
        result.session == instance.session and result.mod_revision >= instance.create_revision
    )


def check_state(
    definition: Mapping[str, Any], instance: Instance, result: CheckResult | None
) -> InstanceState:
    """Returns the state of one check of an instance."""
    if result is not None and is_current(definition, instance, result):
        return result.state
    if definition.get("kind") == TTL:
        return NOT_REPORTED
    initial = definition.get("initial")
    return NO_RESULT.get(initial if isinstance(initial, str) else "", NO_RESULT["starting"])


def with_health(
    instance: Instance, own: InstanceState, results: Mapping[str, CheckResult]
) -> Instance:
    """Returns the instance with the state that follows from its state key, `own`, and the results of its checks."""
    if not instance.check_definitions:
        return msgspec.structs.replace(instance, state=own, own_state=own)
    checks = {
        name: check_state(definition, instance, results.get(name))
        for name, definition in instance.check_definitions.items()
    }
    return msgspec.structs.replace(instance, state=worst(own, checks), own_state=own, checks=checks)


def worst(own: InstanceState, checks: Mapping[str, InstanceState]) -> InstanceState:
    """Returns the state of an instance: its own, unless that is healthy and a check is worse."""
    status, note = rules.worst(own.status, own.note, checks)
    if (status, note) == (own.status, own.note):
        return own
    return InstanceState(status, note, own.guarded)
