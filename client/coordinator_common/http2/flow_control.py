"""Flow control of the data that the peer sends on a connection, over all its streams (RFC 9113, section 5.2)."""

from coordinator_common.http2.errors import ConnectionFailure, ErrorCode

LARGE_BYTES = 8 * 1024
RECEIPT_S = 0.1
"""While DATA frames of `LARGE_BYTES` or more arrive, the window is enlarged this often, although there is room in it.

The peer thus learns that its message is arriving over a slow link. A PING would wait behind that message.
"""


class ReceiveWindow:
    """The window of a connection: how much the peer may still send.

    All streams share this window, so a stream that nobody reads could use it up and block the others. To prevent that,
    received bytes are credited back to the peer even before they are read. This applies to at most `unread_max` unread
    bytes. Further bytes are credited only once enough has been read.
    """

    __slots__ = ("_unread_max", "_withheld", "available", "returnable", "unread")

    available: int
    """Bytes that the peer may still send."""
    returnable: int
    """The number of bytes by which the next WINDOW_UPDATE may enlarge the window."""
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

    def pass_through(self, size: int) -> int:
        """Counts bytes that fit into the window, and are read at once. Returns the increment that is due, or 0."""
        self.available -= size
        self.returnable += size
        return self.take_increment() if self.returnable >= self.available else 0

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
