"""Limits the work spent on content that users supply, such as configuration documents and flag rules.

The work is counted in steps instead of being timed, so that a limit is the same on every machine. A step stands for
about a microsecond of work, or for 64 bytes of memory.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

CHARACTERS_PER_STEP = 64


class OverBudget(Exception):
    """A piece of work needs more steps than its budget has left."""


class Budget:
    """Counts down the steps that a piece of work may still take."""

    __slots__ = ("left",)

    def __init__(self, steps: int) -> None:
        self.left = steps

    def spend(self, steps: int) -> None:
        """Deducts steps from the budget, or raises OverBudget. Call it before doing the work, if possible."""
        self.left -= steps
        if self.left < 0:
            raise OverBudget

    def require(self, steps: int) -> None:
        """Raises OverBudget if fewer than `steps` steps are left, so that work can fail early. Deducts nothing."""
        if steps > self.left:
            raise OverBudget


_current: ContextVar[Budget | None] = ContextVar("budget", default=None)


@contextmanager
def limited(steps: int) -> Iterator[Budget]:
    """Limits all calls of `spend` inside the `with` block to `steps` in total, without passing a `Budget` around."""
    budget = Budget(steps)
    token = _current.set(budget)
    try:
        yield budget
    finally:
        _current.reset(token)


def is_limited() -> bool:
    """Returns whether the caller runs inside a `limited` block."""
    return _current.get() is not None


def spend(steps: int) -> None:
    """Counts work against the budget of the innermost `limited` block, if there is one. Raises OverBudget."""
    if (budget := _current.get()) is not None:
        budget.spend(steps)
