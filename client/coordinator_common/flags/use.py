"""Records when flags were last evaluated. Each flag has a key with that time, which programs and nodes renew."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

ROOT = "/flags-evaluated/"
"""The prefix of the keys that hold these times. The name of the flag follows it."""
PREFIX = ROOT.encode()

RENEW_S = 3600.0
"""How old a flag's stored time must be before it is updated, so that more programs don't cause more writes."""


def read_time(value: bytes) -> float | None:
    """Returns the time in the value of a key, in seconds since 1970, or None if there is none."""
    try:
        time_s = datetime.fromisoformat(value.decode("ascii")).timestamp()
    except (ValueError, OverflowError):
        return None
    # Refuse extreme times, which can't be formatted in every time zone.
    return time_s if 0 <= time_s < 1 << 37 else None


def write_time(now_s: float) -> bytes:
    """Encodes a time as the value of a key."""
    return datetime.fromtimestamp(now_s, UTC).isoformat(timespec="seconds").encode()


def outdated(names: Iterable[str], known: Mapping[str, bytes], now_s: float) -> list[str]:
    """Returns the flags whose times must be renewed. `known` has the stored value of each flag's time, by name."""
    return [
        name
        for name in sorted(names)
        if (before_s := read_time(known.get(name, b""))) is None or now_s - before_s > RENEW_S
    ]
