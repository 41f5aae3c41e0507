"""The settings of the health checks that a node runs."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator.settings.core import KIB
from coordinator.settings.fields import Section, limit, networks


@dataclass(frozen=True)
class CheckSettings(Section):
    """The settings of the health checks that a node runs."""

    checks_allowed_networks: tuple[str, ...] = networks(
        "Networks that health checks may connect to; empty: all."
    )
    checks_max: int = limit(
        20_000,
        "Health checks of all instances; further ones are not run and are critical, with a note that gives the "
        "reason.",
    )
    checks_per_instance_max: int = limit(
        16,
        "Health checks of one instance; further ones are not run and are critical, too. A definition with more than "
        "32 is invalid.",
    )
    checks_concurrent_max: int = limit(
        256,
        "Health checks that one node runs at the same time; others wait. Each takes a file descriptor, or two "
        "while an address of its host does not answer.",
        descriptors=True,
    )
    check_body_bytes_max: int = limit(
        64 * KIB, "How much of a response body a health check searches for its text."
    )
