"""What a connection has opened as one user, and must not keep as another."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar
from weakref import WeakKeyDictionary

from coordinator.errors import RequestError, Status

ItemT = TypeVar("ItemT")

USER_CHANGED = "USER_CHANGED"
"""The reason with which subscriptions to channels end."""


def user_changed() -> RequestError:
    """Returns the error for the subscriptions of the previous user."""
    return RequestError(Status.ABORTED, USER_CHANGED, "the connection has another user now")


class Opened:
    """Watches and subscriptions. Those that nothing uses any more are forgotten."""

    def __init__(self) -> None:
        self._ends: WeakKeyDictionary[Any, Callable[[Any], None]] = WeakKeyDictionary()

    def add(self, item: ItemT, end: Callable[[ItemT], None]) -> None:
        """Notes an item, and the function that ends it."""
        self._ends[item] = end

    def end(self) -> None:
        """Ends all items."""
        ends = list(self._ends.items())
        self._ends.clear()
        for item, end in ends:
            end(item)
