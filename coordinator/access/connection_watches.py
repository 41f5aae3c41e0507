"""Tracks a connection's watches and subscriptions, so that they can be ended when its user changes."""

from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from coordinator.errors import RequestError, Status

USER_CHANGED = "USER_CHANGED"
"""The error reason with which subscriptions to channels end when the connection's user changes."""


def user_changed() -> RequestError:
    """Returns the error that ends the subscriptions of a connection's previous user."""
    return RequestError(Status.ABORTED, USER_CHANGED, "the connection has another user now")


class ConnectionWatches:
    """The open watches and subscriptions of one connection. Items are held weakly, so unused items drop out."""

    def __init__(self) -> None:
        self._ends: WeakKeyDictionary[Any, Callable[[Any], None]] = WeakKeyDictionary()

    def add[ItemT](self, item: ItemT, end: Callable[[ItemT], None]) -> None:
        """Adds a watch or a subscription, with the function that ends it."""
        self._ends[item] = end

    def end(self) -> None:
        """Ends all of the connection's watches and subscriptions."""
        ends = list(self._ends.items())
        self._ends.clear()
        for item, end in ends:
            end(item)
