"""Records when each flag was last evaluated, as a timestamp that clients and nodes write to a separate key."""

import math
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime

ROOT = "/flags-evaluated/"
"""A flag's timestamp is stored under a key that consists of this prefix and the flag's name."""
PREFIX = ROOT.encode()

RENEW_S = 3600.0
"""A timestamp is only rewritten once it is this old. That limits the writes when many programs use a flag."""


def read_time(value: bytes) -> float | None:
    """Parses a stored timestamp into seconds since 1970. Returns None if it is invalid."""
    try:
        time_s = datetime.fromisoformat(value.decode("ascii")).timestamp()
    except ValueError, OverflowError:
        return None
    # Refuse extreme times, which can't be formatted in every time zone.
    return time_s if 0 <= time_s < 1 << 37 else None


def write_time(now_s: float) -> bytes:
    """Encodes a timestamp for storage, in ISO 8601 format."""
    return datetime.fromtimestamp(now_s, UTC).isoformat(timespec="seconds").encode()


def outdated(names: Iterable[str], known: Mapping[str, bytes], now_s: float) -> list[str]:
    """Returns the flags whose timestamp is missing or too old. `known` maps flag names to stored timestamps."""
    return [
        name
        for name in sorted(names)
        if (before_s := read_time(known.get(name, b""))) is None or now_s - before_s > RENEW_S
    ]


def is_stale(
    before_s: float,
    *,
    constant: bool,
    evaluated_s: float | None,
    written_s: Callable[[], float | None],
    known_since_s: float = math.inf,
) -> bool:
    """Returns whether a flag can probably be deleted.

    The flag must be unchanged since the time `before_s`. It must also give all users the same value (`constant`), or
    not have been evaluated since that time. `written_s` looks up the timestamp of its last write, if there is one.

    That timestamp may come from a clock that was ahead. So a node also passes since when it has known the write, and
    the earlier time counts.
    """
    if not constant and (evaluated_s or 0.0) >= before_s:
        return False
    stamp_s = written_s()
    return stamp_s is not None and min(stamp_s, known_since_s) <= before_s
