"""Flow control of the data that the peer sends on a connection, over all its streams (RFC 9113, section 5.2)."""

from __future__ import annotations

from coordinator_common.http2.errors import ConnectionFailure, ErrorCode


class ReceiveWindow:
    """The window of a connection: how much the peer may still send.

    While no more than `unread_max` bytes are unread, received bytes are returned to the window at once, so that a
    stream that is not read does not block the others. Unread bytes above that are withheld until enough is read.
    """

    __slots__ = ("_unread_max", "_withheld", "available", "returnable", "unread")

    available: int
    """Bytes that the peer may still send."""
    returnable: int
    """Bytes that the next WINDOW_UPDATE may return."""
    unread: int
    """Bytes that were received and not consumed yet."""

    def __init__(self, size: int, unread_max: int) -> None:
        self.available = size
        self.returnable = 0
        self.unread = 0
        self._unread_max = unread_max
        self._withheld = 0

    def receive(self, size: int) -> None:
        """Counts received bytes; raises `ConnectionFailure` if they exceed the window."""
        self.available -= size
        if self.available < 0:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "connection window exceeded")
        self.unread += size
        self.returnable += size
        if self.unread > self._unread_max:
            self._withhold()

    def consume(self, size: int) -> None:
        """Counts bytes that the layer above has read, or that were dropped."""
        self.unread -= size
        if self._withheld:
            self._withhold()

    def _withhold(self) -> None:
        withheld = max(0, self.unread - self._unread_max)
        self.returnable += self._withheld - withheld
        self._withheld = withheld

    @property
    def update_due(self) -> bool:
        """Whether a WINDOW_UPDATE is worth sending: it at least doubles what the peer may send."""
        return self.returnable >= self.available and self.returnable > 0

    def take_increment(self) -> int:
        """Returns the increment for a WINDOW_UPDATE that the caller sends now."""
        returnable = self.returnable
        self.returnable = 0
        self.available += returnable
        return returnable
