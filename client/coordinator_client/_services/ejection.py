"""The rule by which a balancer ejects instances (outlier detection).

The rule has its own module so that the methods of `ServiceView` can use it as a default argument without loading
`balancing.py`.
"""

from dataclasses import dataclass

from coordinator_client.errors import InvalidArgument
from coordinator_common import validation


@dataclass(frozen=True)
class Ejection:
    """The rule by which a balancer ejects an instance whose calls fail, that is, stops calling it for a while.

    An ejection ends early if a later call succeeds, the instance registers with a new session, or the balancer sees its
    status improve. Until a call succeeds, one failure renews the ejection.

    Within `share_max`, an ejected instance only gets the retries of `http_transport` that have tried all others. If
    more instances fail than `share_max` allows to avoid, ejected ones are avoided before paused ones, and those with
    the most failures in a row first. A paused instance beyond that bound gets idempotent requests again after a second.
    `Ejection(share_max=1)` prevents that, but may overload the other instances.
    """

    failures: int = 5
    """The number of failed calls in a row after which the balancer stops calling an instance for a while."""
    pause_s: float = 10.0
    """How many seconds an instance gets no calls when it is first ejected.

    If the instance fails again right after each ejection, the second ejection lasts twice `pause_s`, the third lasts
    three times `pause_s`, and so on, up to `pause_s_max`.
    """
    pause_s_max: float = 300.0
    share_max: float = 0.5
    """The largest fraction of the instances that are avoided at once, whether ejected or paused by `http_transport`.

    If there are two or more instances, any fraction above 0 lets at least one be ejected. The first second of a pause
    may exceed the bound, if the instance has failed twice in a row while another one works. For requests that
    can't be repeated, such as a POST, the whole pause may.
    """

    def __post_init__(self) -> None:
        validation.whole(self.failures, "failures", at_least=1)
        validation.wait(self.pause_s, "pause_s")
        validation.wait(self.pause_s_max, "pause_s_max")
        if isinstance(self.share_max, str | None) or not 0 <= self.share_max <= 1:
            raise InvalidArgument(f"share_max is {self.share_max!r}, not a number between 0 and 1")
