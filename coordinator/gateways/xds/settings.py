"""The settings of the xDS gateway."""

from dataclasses import dataclass

from coordinator.settings.fields import Section, limit


@dataclass(frozen=True)
class XdsSettings(Section):
    """The settings of the xDS gateway."""

    xds_targets_max: int = limit(
        100_000,
        "The maximum total number of targets, such as `xds:///payments`, to which the xDS streams of a node may "
        "subscribe.",
    )
    xds_targets_per_stream_max: int = limit(
        1_000, "The maximum number of targets to which one xDS stream may subscribe."
    )
