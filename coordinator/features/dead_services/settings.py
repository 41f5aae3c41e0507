"""The settings of the metrics about dead services."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator.settings.fields import Section, switch


@dataclass(frozen=True)
class DeadServiceSettings(Section):
    """The settings of the metrics about dead services."""

    metrics_name_services: bool = switch(
        "Name dead and down services in `/metrics` even while authentication is on. Reading metrics needs no login."
    )
