"""The settings of refresh requests to Spring programs."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator.settings.fields import Section, networks


@dataclass(frozen=True)
class RefreshSettings(Section):
    """The settings of refresh requests to Spring programs."""

    refresh_networks: tuple[str, ...] = networks(
        "The networks in which Spring programs are notified of configuration changes. If the list is empty, no "
        "program is notified."
    )
