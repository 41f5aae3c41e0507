"""Applies the fair-share rule to the connections of a server.

Every connection begins without a login, so refusing anonymous clients would lock out all users. Instead, anonymous
clients may use all free connections. When the server is full and they hold more than their share, the oldest anonymous
connection is closed to make room for a new connection.
"""

from collections import OrderedDict
from typing import Protocol

from coordinator.limit_log import Excess, report_closed
from coordinator.shares.fairness import CONNECTIONS, Shares, anonymous_max


class Connection(Protocol):
    """A connection, such as a transport."""

    def abort(self) -> None:
        """Closes the connection at once."""
        ...


class Connections:
    """Tracks the user of each established connection of a server. The server enforces the overall limit."""

    def __init__(self, shares: Shares, limit: int, setting: str) -> None:
        """`setting` is the name of the setting from which `limit` comes."""
        self.full = Excess("connections", limit + 1, limit, setting)
        """The reason to log when a connection is closed because of the limit."""
        self._shares = shares
        self._anonymous_max = anonymous_max(limit)
        self._pool = shares.pool(CONNECTIONS, limit)
        self._anonymous: OrderedDict[Connection, str] = OrderedDict()
        """Maps each connection without a login to its client's address, oldest connection first."""
        self._users: dict[Connection, str] = {}

    @property
    def count(self) -> int:
        """The number of connections."""
        return len(self._anonymous) + len(self._users)

    def opened(self, connection: Connection, client: str) -> None:
        """Adds a connection, whose user is not known yet."""
        self._anonymous[connection] = client

    def closed(self, connection: Connection) -> None:
        """Removes a connection, if it is there."""
        self._anonymous.pop(connection, None)
        if (user := self._users.pop(connection, None)) is not None:
            self._pool.give_back(user)

    def claim(self, connection: Connection, user: str) -> bool:
        """Charges a connection to the first logged-in user who uses it. Returns False while it remains anonymous.

        Raises RequestError if the user's share of the connections is used up.
        """
        if connection not in self._anonymous:
            return True
        if self._shares.is_anonymous(user):
            return False
        self._pool.take(user)
        del self._anonymous[connection]
        self._users[connection] = user
        return True

    def hand_over(self, connection: Connection, user: str) -> None:
        """Charges a connection that carries one request at a time to the user of its new request.

        A proxy reuses such a connection for other users. A request without a login changes nothing. Raises RequestError
        if the user's share of the connections is used up.
        """
        before = self._users.get(connection)
        if before is None:
            self.claim(connection, user)
        elif before != user and not self._shares.is_anonymous(user):
            self._pool.move(before, user)
            self._users[connection] = user

    def spare(self) -> int:
        """Returns how many anonymous connections may be closed to make room for new connections.

        That is the number by which anonymous clients exceed their share, capped at the size of that share.
        """
        if not self._shares.has_users:
            return 0
        return max(min(len(self._anonymous) - self._anonymous_max, self._anonymous_max), 0)

    def make_room(self) -> bool:
        """Closes the oldest anonymous connection, if anonymous clients exceed their share; returns whether it did."""
        if not self.spare():
            return False
        oldest, client = self._anonymous.popitem(last=False)
        report_closed(client, self.full)
        oldest.abort()
        return True
