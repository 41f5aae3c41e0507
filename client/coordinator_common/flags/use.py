"""When flags were last evaluated: each flag has a key with the time, which programs and nodes renew now and then."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

ROOT = "/flags-evaluated/"
"""The time is in the key that consists of this and the name of the flag."""
PREFIX = ROOT.encode()

RENEW_S = 3600.0
"""A time that is younger is not replaced, so the number of writes does not depend on that of programs."""


def read_time(value: bytes) -> float | None:
    """Returns the time in the value of a key, in seconds since 1970; None if there is none."""
    try:
        time_s = datetime.fromisoformat(value.decode("ascii")).timestamp()
    except (ValueError, OverflowError):
        return None
    # Times at the ends of the calendar can't be written in every zone.
    return time_s if 0 <= time_s < 1 << 37 else None


def write_time(now_s: float) -> bytes:
    """Returns the value of a key."""
    return datetime.fromtimestamp(now_s, UTC).isoformat(timespec="seconds").encode()


def outdated(names: Iterable[str], known: Mapping[str, bytes], now_s: float) -> list[str]:
    """Returns the flags whose times must be renewed. `known`: the values of their keys, by their names."""
    return [
        name
        for name in sorted(names)
        if (before_s := read_time(known.get(name, b""))) is None or now_s - before_s > RENEW_S
    ]
