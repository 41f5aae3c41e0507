"""Reads and frames gRPC messages. Each has a prefix with a flag and a length, and DATA frames may split it anywhere."""

import zlib
from collections.abc import Callable

from coordinator_common.pickling import PicklableError

PREFIX_BYTES = 5
_COMPRESSED = 1

# Status codes of gRPC.
RESOURCE_EXHAUSTED = 8
INTERNAL = 13


class InvalidMessages(PicklableError):
    """The peer's bytes are not valid messages; the call ends with this status code and message."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


def message_prefix(size_bytes: int) -> bytes:
    """Returns the prefix of an uncompressed message."""
    return b"\0" + size_bytes.to_bytes(4, "big")


class MessageReader:
    """Splits a call's byte stream into gRPC messages. It takes linear time, even if the bytes arrive in tiny pieces."""

    __slots__ = ("_end", "_rest", "_size_max", "_wanted", "_window_bits")

    def __init__(self, size_bytes_max: int, window_bits: int, end: str = "SERVER") -> None:
        """Creates a reader for messages of at most `size_bytes_max` bytes, both before and after decompression.

        `window_bits` is zlib's `wbits`, or 0 if the call uses no compression. `end` is SERVER or CLIENT, and names our
        end of the connection in error messages.
        """
        self._end = end
        self._size_max = size_bytes_max
        self._window_bits = window_bits
        self._rest = bytearray()
        self._wanted = PREFIX_BYTES
        """How many bytes must be present before parsing can continue."""

    @property
    def unfinished(self) -> int:
        """The number of bytes that were received of a message that is still incomplete."""
        return len(self._rest)

    def feed(self, payload: bytes, take: Callable[[bytes], object]) -> None:
        """Adds received bytes, and calls `take` with each complete message. Raises InvalidMessages."""
        rest = self._rest
        if rest:
            rest += payload
            if len(rest) < self._wanted:
                return
            # Use a view, because copying a large message would take longer than everything else here.
            with memoryview(rest) as view:
                place = self._read(view, take)
            del rest[:place]
        elif (
            payload[:1] == b"\0"
            and (size := int.from_bytes(payload[1:PREFIX_BYTES], "big")) <= self._size_max
            and size == len(payload) - PREFIX_BYTES
        ):
            take(payload[PREFIX_BYTES:])  # The usual case: exactly one message.
        else:
            place = self._read(payload, take)
            if place < len(payload):
                rest += payload[place:] if place else payload

    def _read(self, content: bytes | memoryview, take: Callable[[bytes], object]) -> int:
        """Calls `take` with each complete message. Returns how many bytes it has consumed."""
        place, end = 0, len(content)
        self._wanted = PREFIX_BYTES
        while end - place >= PREFIX_BYTES:
            size = int.from_bytes(content[place + 1 : place + PREFIX_BYTES], "big")
            flag = content[place]
            if flag or size > self._size_max:
                self._check(flag, size)
            after = place + PREFIX_BYTES + size
            if after > end:
                self._wanted = PREFIX_BYTES + size
                break
            message = bytes(content[place + PREFIX_BYTES : after])
            place = after
            take(self._unpacked(message) if flag else message)
        return place

    def _check(self, flag: int, size: int) -> None:
        if size > self._size_max:
            raise InvalidMessages(
                RESOURCE_EXHAUSTED,
                f"{self._end}: Received message larger than max ({size} vs. {self._size_max})",
            )
        if flag != _COMPRESSED:
            raise InvalidMessages(
                INTERNAL, f"a message begins with {flag}, which is neither 0 nor 1"
            )
        if not self._window_bits:
            raise InvalidMessages(INTERNAL, "Compression bit set but no encoding configured")

    def _unpacked(self, packed: bytes) -> bytes:
        """Decompresses a message, but never beyond the size limit."""
        unpacking = zlib.decompressobj(self._window_bits)
        try:
            message = unpacking.decompress(packed, self._size_max + 1)
        except zlib.error:
            raise InvalidMessages(INTERNAL, "Decompression failed due to zlib error") from None
        if len(message) > self._size_max:
            raise InvalidMessages(RESOURCE_EXHAUSTED, "Decompressed message larger than max")
        if not unpacking.eof:
            raise InvalidMessages(INTERNAL, "Decompression failed due to zlib error")
        return message
