"""The rule by which a balancer ejects instances. Views name it as a default, without loading `balancing.py`."""

from __future__ import annotations

from dataclasses import dataclass

from coordinator_client.errors import InvalidArgument
from coordinator_common import validation


@dataclass(frozen=True)
class Ejection:
    """When an instance whose calls fail gets no more calls for a while, although it is healthy for the cluster."""

    failures: int = 5
    """After this number of failed calls in a row."""
    pause_s: float = 10.0
    """For how long; if it then fails again at once, two times, three times… as long."""
    pause_s_max: float = 300.0
    share_max: float = 0.5
    """The largest share of the instances that is ejected at once; of two or more, always at least one can be."""

    def __post_init__(self) -> None:
        validation.whole(self.failures, "failures", at_least=1)
        validation.wait(self.pause_s, "pause_s")
        validation.wait(self.pause_s_max, "pause_s_max")
        if not 0 <= self.share_max <= 1:
            raise InvalidArgument(f"share_max is {self.share_max!r}, not between 0 and 1")
