"""Jute, the encoding of ZooKeeper's messages, and the frames around them. Numbers are big-endian."""

import struct
from collections.abc import Callable, Sequence

from coordinator.gateways.zookeeper.protocol import FrameTooLarge, ProtocolError

INT = struct.Struct("!i")
NULL = INT.pack(-1)
ITEMS_MAX = 50_000
"""The maximum total number of items in all lists of one message."""


_pack_int, _unpack_int = INT.pack, INT.unpack_from


class Frames:
    """Splits a stream of bytes into length-prefixed frames."""

    __slots__ = ("_at", "_data", "_later", "_missing", "size_bytes_max", "unread_bytes")

    def __init__(self, size_bytes_max: int) -> None:
        self.size_bytes_max = size_bytes_max
        self.unread_bytes = 0
        self._data = b""
        self._at = 0
        # The bytes that arrived after `_data`. They are appended only once they complete a frame, so that the cost of
        # copying stays linear.
        self._later = bytearray()
        self._missing = 4

    def feed(self, data: bytes) -> None:
        """Appends received bytes to the buffer."""
        if self.unread_bytes:
            self._later += data
        else:
            self._data, self._at = data, 0
        self.unread_bytes += len(data)

    def peek(self) -> bytes:
        """Returns the next four bytes, or fewer if they have not arrived."""
        return (self._data[self._at : self._at + 4] + self._later[:4])[:4]

    def next(self) -> bytes | None:
        """Returns the next frame, or None if it is incomplete.

        Raises ProtocolError for an invalid length as soon as the length has arrived, without waiting for the frame.
        """
        while self.unread_bytes >= self._missing:
            data, at = self._data, self._at
            if len(data) - at < self._missing:
                data, at = self._data, self._at = data[at:] + self._later, 0
                self._later = bytearray()
            (size,) = _unpack_int(data, at)
            if size > self.size_bytes_max:
                raise FrameTooLarge(size)
            if size < 0:
                raise ProtocolError(f"a frame has the length {size}")
            end = at + 4 + size
            if end <= len(data):
                self._at, self._missing = end, 4
                self.unread_bytes -= 4 + size
                if not self.unread_bytes:
                    self._data, self._at = b"", 0
                return data[at + 4 : end]
            self._missing = 4 + size
        return None


class Reader:
    """Reads the fields of one frame. The methods raise ProtocolError if the frame is malformed."""

    __slots__ = ("_at", "_data", "_items")

    def __init__(self, data: bytes, at: int = 0) -> None:
        self._data = data
        self._at = at
        self._items = 0

    @property
    def left(self) -> int:
        """The number of bytes that were not read."""
        return len(self._data) - self._at

    def int32(self) -> int:
        at = self._at
        self._at = at + 4
        try:
            number: int = _unpack_int(self._data, at)[0]
        except struct.error:
            raise _truncated() from None
        return number

    def int64(self) -> int:
        return int.from_bytes(self._take(8), signed=True)

    def boolean(self) -> bool:
        return self._take(1) != b"\0"

    def buffer(self) -> bytes | None:
        """Reads a length-prefixed byte string. Returns None for Jute's null, which has the length -1."""
        size = self.int32()
        return None if size == -1 else self._take(size)

    def string(self) -> bytes:
        """Reads text without decoding it. Null is read as empty, because kazoo sends it for empty text."""
        size = self.int32()
        return b"" if size == -1 else self._take(size)

    def vector[ItemT](self, item: Callable[[Reader], ItemT]) -> tuple[ItemT, ...]:
        """Reads a list; null is read as empty."""
        self.count(count := self.length())
        return tuple([item(self) for _ in range(count)])

    def length(self) -> int:
        """Reads the number of the items of a list."""
        count = self.int32()
        if count < -1:
            raise ProtocolError(f"a list has the length {count}")
        return max(count, 0)

    def rest(self) -> bytes:
        """Reads all that is left."""
        return self._take(self.left)

    def count(self, items: int) -> None:
        """Counts the items of a list towards ITEMS_MAX, before they are read."""
        self._items += items
        if self._items > ITEMS_MAX:
            raise ProtocolError(f"a message has more than {ITEMS_MAX} items")

    def _take(self, size: int) -> bytes:
        at = self._at
        end = self._at = at + size
        if size < 0 or end > len(self._data):
            raise _truncated()
        return self._data[at:end]


def _truncated() -> ProtocolError:
    return ProtocolError("a field does not fit into its frame")


def buffer(data: bytes | None) -> bytes:
    """Prefixes `data` with its length. This is the encoding of byte strings, UTF-8 text and whole frames."""
    return NULL if data is None else _pack_int(len(data)) + data


def strings(items: Sequence[bytes]) -> bytes:
    """Encodes a list of texts."""
    return _pack_int(len(items)) + b"".join([_pack_int(len(item)) + item for item in items])
