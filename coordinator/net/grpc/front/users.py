"""Applies the fair-share limits to a server's connections and calls.

A connection is charged to the first user who makes a call on it.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sized
from typing import Protocol

from coordinator.errors import RequestError
from coordinator.limit_log import Excess, Link, address_of, report_closed
from coordinator.net.rpc import Call
from coordinator.settings.core import Limits
from coordinator.shares.connections import Connection, Connections
from coordinator.shares.fairness import STREAMS, Shares


class Calling(Connection, Protocol):
    """A connection on which calls are made."""

    @property
    def transport(self) -> Link: ...

    @property
    def calls(self) -> Sized:
        """The calls in progress."""
        ...


class Users:
    """The connections and calls of each user."""

    def __init__(
        self,
        limits: Limits,
        shares: Shares | None = None,
        user_of: Callable[[Call], str] = lambda call: "",
    ) -> None:
        """`user_of` returns the user of a call, and may raise RequestError."""
        shares = shares or Shares()
        self._user_of = user_of
        self.connections = Connections(shares, limits.connections_max, "connections_max")
        self.calls = shares.pool(STREAMS, limits.streams_max)
        self._anonymous: OrderedDict[Connection, Calling] = OrderedDict()
        """The unauthenticated connections that have made a call, oldest first. Their calls may have ended since."""

    def identify(self, connection: Calling, call: Call) -> str | None:
        """Returns the user of a new call on a connection that has no user yet.

        Returns an empty string if no login is needed, and None if the caller lacks a login. Raises RequestError if the
        user's share of the connections is used up.
        """
        self._anonymous[connection] = connection
        try:
            user = self._user_of(call)
        except RequestError:
            user = ""
        if not self.connections.claim(connection, user):
            return None
        del self._anonymous[connection]
        return user

    def closed(self, connection: Connection) -> None:
        """Removes a connection."""
        self.connections.closed(connection)
        self._anonymous.pop(connection, None)

    def make_room_for_call(self, caller: Calling) -> bool:
        """Closes the oldest unauthenticated connection that has open calls, and returns whether it closed one.

        If that connection is `caller` itself, nothing is closed, and the result is False.
        """
        while self._anonymous:
            oldest = next(iter(self._anonymous.values()))
            if oldest is caller and len(oldest.calls):
                return False
            del self._anonymous[oldest]
            if len(oldest.calls):
                most = self.calls.limit
                excess = Excess("calls", most + 1, most, "streams_max")
                report_closed(address_of(oldest.transport), excess)
                oldest.abort()
                return True
        return False
