"""Durations as Go writes them, such as `1m30s`."""

import re

SECOND = 1_000_000_000
"""One second in nanoseconds, the unit of Consul's durations."""
LENGTH_MAX = 64
_LONGEST = (1 << 63) - 1
_UNITS = {
    "ns": 1,
    "us": 1_000,
    "\N{MICRO SIGN}s": 1_000,
    "\N{GREEK SMALL LETTER MU}s": 1_000,
    "ms": 1_000_000,
    "s": SECOND,
    "m": 60 * SECOND,
    "h": 3600 * SECOND,
}
_PART = re.compile(r"([0-9]*)(?:\.([0-9]*))?([^0-9.]*)")


class Duration(int):
    """A number of nanoseconds."""

    @property
    def seconds(self) -> float:
        return self / SECOND

    @property
    def ms(self) -> int:
        return self // 1_000_000


def parse_duration(text: str) -> Duration:
    """Parses a duration. Raises ValueError with the same messages as Go's `time.ParseDuration`."""
    invalid = ValueError(f'time: invalid duration "{text[:LENGTH_MAX]}"')
    rest = text[1:] if text.startswith(("+", "-")) else text
    if rest == "0":
        return Duration(0)
    if not rest or len(text) > LENGTH_MAX:
        raise invalid
    total = position = 0
    while position < len(rest):
        part = _PART.match(rest, position)
        assert part is not None
        whole, fraction, unit = part[1], part[2] or "", part[3]
        if not (whole or fraction):
            raise invalid
        if not unit:
            raise ValueError(f'time: missing unit in duration "{text}"')
        if unit not in _UNITS:
            raise ValueError(f'time: unknown unit "{unit}" in duration "{text}"')
        total += int(whole + fraction) * _UNITS[unit] // 10 ** len(fraction)
        position = part.end()
    if total > _LONGEST:
        raise invalid
    return Duration(-total if text.startswith("-") else total)


def format_duration(nanoseconds: int) -> str:
    """Returns a duration as Go's `Duration.String` does."""
    if nanoseconds <= 0:
        return f"-{format_duration(-nanoseconds)}" if nanoseconds else "0s"
    if nanoseconds < SECOND:
        unit = next(name for name in ("ms", "\N{MICRO SIGN}s", "ns") if nanoseconds >= _UNITS[name])
        return _decimal(nanoseconds, _UNITS[unit]) + unit
    minutes, rest = divmod(nanoseconds, _UNITS["m"])
    hours, minutes = divmod(minutes, 60)
    head = f"{hours}h{minutes}m" if hours else f"{minutes}m" if minutes else ""
    return f"{head}{_decimal(rest, SECOND)}s"


def _decimal(number: int, unit: int) -> str:
    whole, fraction = divmod(number, unit)
    return f"{whole}.{str(unit + fraction)[1:]}".rstrip("0").rstrip(".")
