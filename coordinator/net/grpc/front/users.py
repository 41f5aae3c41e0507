"""Applies the fair-share limits to a server's connections and calls.

Each call is charged to its own user, because a proxy may put the calls of all its clients on one connection. The
connection itself is charged to the first user who makes a call on it.
"""

from collections import OrderedDict
from collections.abc import Callable, Sized
from typing import Protocol

from coordinator.errors import RequestError
from coordinator.limit_log import Excess, Link, address_of, report_closed
from coordinator.net.rpc import Call
from coordinator.settings.core import Limits
from coordinator.shares.connections import Connection, Connections
from coordinator.shares.fairness import STREAMS, Shares

Identified = tuple[tuple[str | None, int], str]
"""A token and a revision of the accounts, with the user to whom the token belonged then."""


class Calling(Connection, Protocol):
    """A connection on which calls are made."""

    identified: Identified | None
    """The latest user who was found. Most calls carry the same token as the call before, and need no lookup."""

    @property
    def transport(self) -> Link: ...

    @property
    def calls(self) -> Sized:
        """The calls in progress."""
        ...


class Guest(Protocol):
    """A unary call without a login, on a connection that also carries the calls of a user."""

    def evict(self) -> None:
        """Ends the call to make room for another."""
        ...


class Users:
    """The connections and calls of each user."""

    def __init__(
        self,
        limits: Limits,
        shares: Shares | None = None,
        user_of: Callable[[Call], str] = lambda call: "",
        token_of: Callable[[Call], str | None] = lambda call: None,
    ) -> None:
        """`user_of` returns the user of a call, and may raise RequestError. `token_of` returns its token, if any."""
        shares = shares or Shares()
        self.state = shares.state
        self._shares = shares
        self._user_of = user_of
        self._token_of = token_of
        self.connections = Connections(shares, limits.connections_max, "connections_max")
        self.calls = shares.pool(STREAMS, limits.streams_max)
        self._anonymous: OrderedDict[Connection, Calling] = OrderedDict()
        """The unauthenticated connections that have made a call, oldest first. Their calls may have ended since."""
        self.guests: OrderedDict[Guest, None] = OrderedDict()
        """The guests in progress, oldest first."""

    def identify(self, connection: Calling, call: Call) -> str | None:
        """Returns the user of a new call: an empty string if no login is needed, and None if the caller lacks one."""
        accounts = self.state.accounts
        login = self._token_of(call), accounts.revision
        known = connection.identified
        if known is not None and known[0] == login:
            return known[1]
        try:
            user = self._user_of(call)
        except RequestError:
            user = ""
        if self._shares.is_anonymous(user):
            return None
        if accounts.enabled:
            connection.identified = login, user
        return user

    def fault_of_token(self, call: Call) -> RequestError | None:
        """Returns the error for a call whose token is not valid; None if the token is valid, or the call has none."""
        try:
            if self._token_of(call) is not None:
                self._user_of(call)
        except RequestError as error:
            return error
        return None

    def claim(self, connection: Calling, user: str | None) -> bool:
        """Charges a connection that has no user yet to the user of its new call; returns False if the call has none.

        Raises RequestError if the user's share of the connections is used up.
        """
        self._anonymous[connection] = connection
        if user is None or not self.connections.claim(connection, user):
            return False
        del self._anonymous[connection]
        return True

    def closed(self, connection: Connection) -> None:
        """Removes a connection."""
        self.connections.closed(connection)
        self._anonymous.pop(connection, None)

    def make_room_for_call(self, caller: Calling) -> bool:
        """Ends calls without a login to make room for a new call, and returns whether it ended any.

        It closes the oldest unauthenticated connection that has open calls, unless that is `caller` itself. Otherwise,
        it ends the oldest guest.
        """
        while self._anonymous:
            oldest = next(iter(self._anonymous.values()))
            if oldest is caller and len(oldest.calls):
                break
            del self._anonymous[oldest]
            if len(oldest.calls):
                most = self.calls.limit
                excess = Excess("calls", most + 1, most, "streams_max")
                report_closed(address_of(oldest.transport), excess)
                oldest.abort()
                return True
        if not self.guests:
            return False
        next(iter(self.guests)).evict()
        return True
