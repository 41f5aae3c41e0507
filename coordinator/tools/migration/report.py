"""The result of a copy, and how copies without revisions follow their source."""

from __future__ import annotations

import signal
import threading
from dataclasses import dataclass, field

from coordinator.errors import CoordinatorError

DIFFERENCES_MAX = 20
"""Differences that are reported; all are counted."""


class StoreError(CoordinatorError):
    """A store does not reply, or refuses a call; the message is for users."""


@dataclass(frozen=True)
class Difference:
    """A key, znode or instance that differs between the stores."""

    key: bytes | str
    what: str

    def __str__(self) -> str:
        return f"{self.key!r} {self.what}"


@dataclass
class Report:
    """The result."""

    copied: int = 0
    followed: int = 0
    """The number of mirrored revisions, or of changes if the source has no revisions."""
    revision: int = 0
    """The revision of the source that the target is a copy of."""
    compared: int = 0
    differences: int = 0
    shown: list[Difference] = field(default_factory=list)

    def count(self, difference: Difference | None) -> None:
        """Notes the result of one comparison."""
        self.compared += 1
        if difference is not None:
            self.differences += 1
            if len(self.shown) < DIFFERENCES_MAX:
                self.shown.append(difference)


def difference_of(key: str, source: object, target: object) -> Difference | None:
    """Compares two descriptions of a thing; None stands for one that is missing."""
    if source == target:
        return None
    return Difference(
        key,
        "is missing" if target is None else "should not be there" if source is None else "differs",
    )


def stop_on_signals() -> threading.Event:
    """Returns an event that SIGINT and SIGTERM set from now on."""
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())
    return stop
