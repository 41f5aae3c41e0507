"""Sums up the instances of a service in one word. All interfaces, metrics and alerts get that word from here."""

from collections import Counter
from typing import Literal

from coordinator_common.services.service_rules import HEALTHY

ServiceHealth = Literal["down", "unavailable", "degraded", "reduced", "empty", "healthy"]


def overall_health(statuses: Counter[str]) -> ServiceHealth:
    """Returns the health for the numbers of instances by status. docs/reference/services.md explains the words."""
    count = statuses.total()
    if not count:
        return "empty"
    if not any(statuses[status] for status in HEALTHY):
        return "down" if statuses["critical"] else "unavailable"
    if statuses["critical"] or statuses["unknown"] or statuses["warning"]:
        return "degraded"
    return "healthy" if statuses["passing"] == count else "reduced"
