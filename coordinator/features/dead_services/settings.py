"""The settings of the metrics about dead services."""

from dataclasses import dataclass

from coordinator.settings.fields import Section, switch


@dataclass(frozen=True)
class DeadServiceSettings(Section):
    """The settings of the metrics about dead services."""

    metrics_name_services: bool = switch(
        "Show the names of dead and down services in `/metrics` even while authentication is on. Anyone who can "
        "reach a node can then see these names, because reading metrics needs no login. A service is dead if it has "
        "lost all its instances through failures, and down if it has critical instances and no healthy one."
    )
