"""Compares versions as Semantic Versioning 2.0 orders them (https://semver.org)."""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from coordinator_common.flags.values import text

_VERSION = re.compile(
    r"[vV]?(\d{1,18})(?:\.(\d{1,18}))?(?:\.(\d{1,18}))?(?:-([0-9A-Za-z.-]{1,100}))?(?:\+[0-9A-Za-z.-]*)?"
)

Version = tuple[int, int, int, tuple[tuple[int, int, str], ...]]
"""Major, minor and patch, then the parts of the pre-release, in a form that sorts correctly."""

COMPARISONS: dict[str, Callable[[Version, Version], bool]] = {
    "=": lambda one, other: one == other,
    "!=": lambda one, other: one != other,
    "<": lambda one, other: one < other,
    "<=": lambda one, other: one <= other,
    ">": lambda one, other: one > other,
    ">=": lambda one, other: one >= other,
    "^": lambda one, other: one[0] == other[0],
    "~": lambda one, other: one[:2] == other[:2],
}
"""The comparisons by operator. `^` tests for the same major version, and `~` for the same major and minor version."""

# This value sorts after all pre-release parts, because a release is newer than its pre-releases.
_RELEASE = ((2, 0, ""),)


@lru_cache(maxsize=1024)
def _parse(written: str) -> Version | None:
    found = _VERSION.fullmatch(written)
    if found is None:
        return None
    major, minor, patch, early = found.groups()
    parts = _RELEASE if early is None else tuple(map(_part, early.split(".")))
    return int(major), int(minor or 0), int(patch or 0), parts


def _part(part: str) -> tuple[int, int, str]:
    return (0, int(part), "") if part.isdecimal() else (1, 0, part)


def version(value: Any) -> Version | None:
    """Parses a version such as `1.2.3-beta.1`, `v1.2` or 1. Returns None if the value is not a version."""
    return _parse(text(value)[:200])
