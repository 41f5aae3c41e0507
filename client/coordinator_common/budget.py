"""Limits the work on users' content by counting it, so that a limit is the same on every machine.

A step stands for about a microsecond of work, or for 64 bytes of memory.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

CHARACTERS_PER_STEP = 64


class OverBudget(Exception):
    """Work takes more steps than its budget has."""


class Budget:
    """The steps that a piece of work may still take."""

    __slots__ = ("left",)

    def __init__(self, steps: int) -> None:
        self.left = steps

    def spend(self, steps: int) -> None:
        """Counts work, if possible before it is done. Raises OverBudget."""
        self.left -= steps
        if self.left < 0:
            raise OverBudget

    def require(self, steps: int) -> None:
        """Raises OverBudget before work that will count at least so many steps, if they are not left."""
        if steps > self.left:
            raise OverBudget


_current: ContextVar[Budget | None] = ContextVar("budget", default=None)


@contextmanager
def limited(steps: int) -> Iterator[Budget]:
    """Gives a budget to all calls of `spend` in a block, for work that is spread over many modules."""
    budget = Budget(steps)
    token = _current.set(budget)
    try:
        yield budget
    finally:
        _current.reset(token)


def is_limited() -> bool:
    """Returns whether the caller is within `limited`."""
    return _current.get() is not None


def spend(steps: int) -> None:
    """Counts work against the budget of the innermost `limited`, if there is one. Raises OverBudget."""
    if (budget := _current.get()) is not None:
        budget.spend(steps)
