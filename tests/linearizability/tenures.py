"""Checks, from the replies that clients got, that no lock had two holders at once."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass


@dataclass
class Tenure:
    """The time in which one client could be sure to hold a lock."""

    lock: str
    holder: str
    fence: int
    """The revision at which the client acquired the lock."""
    began_s: float
    """When the client learned that it had the lock."""
    ended_s: float
    """When the client first asked to release the lock, or when the last confirmed TTL expired."""


def two_holders(tenures: Iterable[Tenure]) -> Iterator[str]:
    """Yields the holders that got a lock while an earlier one could rely on having it."""
    longest: dict[str, Tenure] = {}
    for tenure in sorted(tenures, key=lambda each: each.fence):
        earlier = longest.get(tenure.lock)
        if earlier is not None and (
            tenure.began_s < earlier.ended_s or tenure.fence == earlier.fence
        ):
            yield f"two holders: {earlier} and {tenure}"
        if earlier is None or tenure.ended_s > earlier.ended_s:
            longest[tenure.lock] = tenure


def guarded_value(lock: str, fence: int, unique: str) -> str:
    """Returns the value for a guarded write, which succeeds only while the writer still holds the lock."""
    return f"guarded {lock} {fence} {unique}"


def late_guarded_writes(values: Iterable[str]) -> Iterator[str]:
    """Yields the guarded writes that follow a later holder's write. `values` lists all written values in order."""
    highest: dict[str, int] = {}
    for value in values:
        if value.startswith("guarded "):
            _, lock, fence, _ = value.split()
            if int(fence) < highest.get(lock, 0):
                yield f"{value!r} was written after a write with the fence {highest[lock]}"
            highest[lock] = max(int(fence), highest.get(lock, 0))
