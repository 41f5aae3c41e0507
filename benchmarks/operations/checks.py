"""Checks of a row's answer. They run after the stopwatch has stopped."""

import gzip
from collections.abc import Callable
from typing import Any

type Check = Callable[[Any], object]


def done(_: object) -> bool:
    """Accepts any result, for operations that raise an error unless they have done their job."""
    return True


def sized(count: int) -> Check:
    return lambda answer: len(answer) == count


def equals(wanted: object) -> Check:
    return lambda answer: answer == wanted


def has(text: str | Callable[[], str], count: int | None = None) -> Check:
    """Checks that bytes contain a text, if given exactly `count` times. A function is called for each answer."""

    def check(answer: bytes) -> bool:
        content = gzip.decompress(answer) if answer.startswith(b"\x1f\x8b") else answer
        found = content.count((text if isinstance(text, str) else text()).encode())
        return found > 0 if count is None else found == count

    return check


def every(*checks: Check) -> Check:
    """Checks that one answer passes all checks."""
    return lambda answer: all(check(answer) for check in checks)


def each(count: int, check: Check) -> Check:
    """Checks that there are `count` answers, and that all of them pass."""
    return lambda answers: len(answers) == count and all(map(check, answers))
