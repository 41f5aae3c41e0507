"""Checks by what clients were told that no lock had two holders."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass


@dataclass
class Tenure:
    """The time in which one client could be sure to hold a lock."""

    lock: str
    holder: str
    fence: int
    """The revision at which it acquired the lock."""
    began_s: float
    """When it was told so."""
    ended_s: float
    """When it first asked to give it up, or when the TTL that was last confirmed ran out."""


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
    """Returns what a holder writes on the condition that it still has the lock."""
    return f"guarded {lock} {fence} {unique}"


def late_guarded_writes(values: Iterable[str]) -> Iterator[str]:
    """Yields the guarded writes that came after one of a later holder. `values`: all, in the order of history."""
    highest: dict[str, int] = {}
    for value in values:
        if value.startswith("guarded "):
            _, lock, fence, _ = value.split()
            if int(fence) < highest.get(lock, 0):
                yield f"{value!r} was written after a write with the fence {highest[lock]}"
            highest[lock] = max(int(fence), highest.get(lock, 0))
