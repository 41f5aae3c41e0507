"""Derives the state of an instance from its state key and the results of its health checks (docs/reference/keys.md)."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from coordinator.catalog.instances import Instance, InstanceState
from coordinator_common.service_reader import ALIAS as ALIAS
from coordinator_common.service_reader import NOT_REPORTED as NOT_REPORTED
from coordinator_common.service_reader import TTL as TTL
from coordinator_common.service_reader import CheckResult as CheckResult
from coordinator_common.service_reader import check_states
from coordinator_common.service_reader import is_current as is_current
from coordinator_common.service_reader import parse_result as parse_result
from coordinator_common.service_reader import worst as worst

HOST_CHECK = "serfHealth"
"""The name of the TTL check in a machine's record. The machine's agent keeps this check passing."""


def has_agent(record: Instance) -> bool:
    """Returns whether an agent has written the record of a machine."""
    return HOST_CHECK in record.checks


def is_lost(record: Instance) -> bool:
    """Returns whether the agent of a machine has stopped sending heartbeats."""
    return has_agent(record) and record.checks[HOST_CHECK].status == "critical"


def with_health(
    instance: Instance, own: InstanceState, results: Mapping[str, CheckResult]
) -> Instance:
    """Returns a copy of the instance whose state combines its state key, `own`, with the results of its checks."""
    if not instance.check_definitions:
        return msgspec.structs.replace(instance, state=own, own_state=own)
    checks = check_states(instance.check_definitions, instance, results)
    return msgspec.structs.replace(instance, state=worst(own, checks), own_state=own, checks=checks)
