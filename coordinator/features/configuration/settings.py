"""The settings of refresh requests to Spring programs."""

from dataclasses import dataclass

from coordinator.settings.fields import Section, networks


@dataclass(frozen=True)
class RefreshSettings(Section):
    """The settings of refresh requests to Spring programs."""

    refresh_networks: tuple[str, ...] = networks(
        "The networks that nodes may connect to in order to notify Spring programs of configuration changes. If the "
        "list is empty, no program is notified."
    )
