"""Protobuf messages put together from encoded parts (https://protobuf.dev/programming-guides/encoding/).

Parts that many messages share are encoded only once.
"""

from collections.abc import Iterable, Iterator, Sequence
from struct import Struct

from coordinator.net.rpc import Message

_LENGTH_DELIMITED = 2
"""The wire type of bytes, strings and messages."""


def varint(number: int) -> bytes:
    """Returns a number, 0 <= number < 2^64, encoded as a varint."""
    if number < 0x80:
        return _ONE_BYTE[number]
    # Most lengths, ids and revisions take two or three bytes, for which the loop is slower.
    if number < 1 << 14:
        return _pack_two(number & 0x7F | 0x80, number >> 7)
    if number < 1 << 21:
        return _pack_three(number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80, number >> 14)
    if 1 << 35 <= number < 1 << 42:
        # The Python client gives such ids to the calls of a stream, from about the 33,000th to the four millionth.
        return _pack_six(
            number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80, number >> 14 & 0x7F | 0x80,
            number >> 21 & 0x7F | 0x80, number >> 28 & 0x7F | 0x80, number >> 35,
        )  # fmt: skip
    groups = bytearray()
    while number >= 0x80:
        groups.append(number & 0x7F | 0x80)
        number >>= 7
    groups.append(number)
    return bytes(groups)


def varint_field(number: int, value: int) -> bytes:
    """Encodes a protobuf field that holds an unsigned integer. `number` is the field number."""
    return (_ONE_BYTE[number << 3] if number < 16 else varint(number << 3)) + varint(value)


def field(number: int, content: bytes) -> bytes:
    """Encodes a protobuf field that holds bytes or a message."""
    tag, length = number << 3 | _LENGTH_DELIMITED, len(content)
    if tag < 0x80 <= length < 1 << 14:
        return _pack_three(tag, length & 0x7F | 0x80, length >> 7) + content
    return (_pack_two(tag, length) if tag | length < 0x80 else field_head(number, length)) + content


def field_head(number: int, length: int) -> bytes:
    """Returns the tag and length that precede the content of a field that holds bytes or a message."""
    tag = number << 3 | _LENGTH_DELIMITED
    return _pack_two(tag, length) if tag | length < 0x80 else varint(tag) + varint(length)


def packed_field(number: int, values: Iterable[int]) -> bytes:
    """Encodes a packed repeated field of unsigned integers."""
    return field(number, b"".join(map(varint, values)))


_ONE_BYTE = tuple(bytes((number,)) for number in range(0x80))
_pack_two = Struct("BB").pack
_pack_three = Struct("BBB").pack
_pack_six = Struct("6B").pack


def portions(parts: Iterable[bytes], size_max: int) -> Iterator[bytes]:
    """Joins the parts into chunks of at most `size_max` bytes. A part that is larger is yielded by itself."""
    taken: list[bytes] = []
    size = 0
    for part in parts:
        if taken and size + len(part) > size_max:
            yield b"".join(taken)
            taken, size = [], 0
        taken.append(part)
        size += len(part)
    if taken:
        yield b"".join(taken)


class EncodedMessage:
    """An encoded message, which may be sent to many clients."""

    __slots__ = ("_content",)

    def __init__(self, content: bytes) -> None:
        self._content = content

    def SerializeToString(self) -> bytes:
        """Returns the encoded message, always the same object."""
        return self._content

    def parts(self) -> Sequence[bytes]:
        """See `PartlyEncoded`."""
        return (self._content,)

    def ByteSize(self) -> int:
        """Returns the size of the encoded message."""
        return len(self._content)


def parts_of(message: Message) -> Sequence[bytes]:
    """Returns a message's encoding as a sequence of byte strings. The parts of a `PartlyEncoded` are not joined."""
    if isinstance(message, PartlyEncoded):
        return message.parts()
    return (message.SerializeToString(),)


class PartlyEncoded:
    """A message followed by further fields that are already encoded.

    In protobuf, the fields of a message may come in any order, and the items of a repeated field need not be adjacent.
    """

    __slots__ = ("_head", "_parts")

    def __init__(self, head: Message, parts: Sequence[bytes]) -> None:
        """`parts` are encoded fields of the same message type as `head`."""
        self._head = head
        self._parts = parts

    def SerializeToString(self) -> bytes:
        """Returns the encoded message."""
        return b"".join(self.parts())

    def parts(self) -> Sequence[bytes]:
        """Returns the encoded message in parts, without copying the parts that were already encoded."""
        return (self._head.SerializeToString(), *self._parts)

    def ByteSize(self) -> int:
        """Returns the size of the encoded message."""
        return self._head.ByteSize() + sum(map(len, self._parts))
