"""The settings of the xDS gateway."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator.settings.fields import Section, limit


@dataclass(frozen=True)
class XdsSettings(Section):
    """The settings of the xDS gateway."""

    xds_targets_max: int = limit(
        100_000,
        "Targets, such as `xds:///payments`, that all xDS streams of a node follow together.",
    )
    xds_targets_per_stream_max: int = limit(1_000, "Targets that one xDS stream follows.")
