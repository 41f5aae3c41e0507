"""HPACK, the header compression of HTTP/2 (RFC 7541).

The package `hpack` also has a decoder, but that takes seven times as long and does not report changes of its dynamic
table. This module uses only that package's static table and Huffman decoder, and the tests compare the two HPACK
decoders. This module's encoder uses no dynamic table, so its blocks are valid on every connection and can be shared. It
doesn't use Huffman coding either. That would save only a few dozen bytes per block, and on a new connection it would
take longer than all other work on the headers.
"""

from collections.abc import Iterable

from hpack import HPACKDecodingError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from coordinator_common.http2.errors import ConnectionFailure, ErrorCode, HeaderListTooLarge
from coordinator_common.http2.events import Field
from coordinator_common.http2.frames import HEADER_TABLE_SIZE_BYTES_DEFAULT

FIELD_OVERHEAD_BYTES = 32
"""HPACK defines a field's size as the length of its name and value plus this overhead (RFC 7541, section 4.1)."""
INTEGER_OCTETS_MAX = 5
"""The maximum number of octets after an integer's prefix, which is enough for 32 bits.

A longer integer is an error (RFC 7541, section 5.1).
"""
STATIC_TABLE: tuple[Field, ...] = tuple(HeaderTable.STATIC_TABLE)
STATIC_LENGTH = len(STATIC_TABLE)


def _broken(reason: str) -> ConnectionFailure:
    return ConnectionFailure(ErrorCode.COMPRESSION_ERROR, reason)


class Decoder:
    """Decodes the header blocks of one connection. It must see all of them, in order."""

    __slots__ = (
        "_allowed",
        "_capacity",
        "_entries",
        "_list_max",
        "_size",
        "_update_due",
        "changes",
    )

    changes: int
    """Incremented whenever the dynamic table changes: from then on, equal bytes may decode to other fields."""

    def __init__(self, list_size_bytes_max: int) -> None:
        self._list_max = list_size_bytes_max
        self._entries: list[Field] = []  # The dynamic table, with the newest entry last.
        self._size = 0
        self._capacity = self._allowed = HEADER_TABLE_SIZE_BYTES_DEFAULT
        self._update_due = False
        self.changes = 0

    def allow(self, table_size_bytes: int) -> None:
        """Sets the largest dynamic table that the peer may use.

        If the peer's table is larger, the peer must shrink it in its next block (RFC 7541, section 4.2).
        """
        self._allowed = table_size_bytes
        self._update_due = self._capacity > table_size_bytes

    @property
    def table_size_bytes(self) -> int:
        return self._size

    def decode(self, block: bytes) -> list[Field]:
        """Decodes a header block into (name, value) pairs.

        Raises:
            ConnectionFailure: the block can't be decoded, and neither can any later one.
            HeaderListTooLarge: the block was decoded, but is larger than allowed.
        """
        try:
            return self._decode(block)
        except IndexError:
            raise _broken("truncated header block") from None
        except HPACKDecodingError:
            raise _broken("bad Huffman code") from None

    def _decode(self, block: bytes) -> list[Field]:
        fields: list[Field] = []
        room = self._list_max
        position, size = self._read_updates(block)
        while position < size:
            octet = block[position]
            if octet & 0x80:
                index = octet & 0x7F
                position += 1
                if index == 0x7F:
                    index, position = self._read_integer(block, position, index)
                field = self._look_up(index)
            elif octet & 0x40:
                field, position = self._read_literal(block, position, 0x3F)
                self._insert(field)
            elif octet & 0x20:
                raise _broken("table size update after a field")
            else:
                field, position = self._read_literal(block, position, 0x0F)
            room -= FIELD_OVERHEAD_BYTES + len(field[0]) + len(field[1])
            if room >= 0:  # Otherwise the rest is only read to update the table.
                fields.append(field)
        if room < 0:
            raise HeaderListTooLarge
        return fields

    def _read_updates(self, block: bytes) -> tuple[int, int]:
        """Applies the table size updates that begin a header block. Returns their end offset and the block's size."""
        position, size = 0, len(block)
        while position < size and block[position] & 0xE0 == 0x20:
            wanted = block[position] & 0x1F
            position += 1
            if wanted == 0x1F:
                wanted, position = self._read_integer(block, position, wanted)
            if wanted > self._allowed:
                raise _broken("table size update above the limit")
            self._capacity = wanted
            self._update_due = False
            self._evict(wanted)
            self.changes += 1
        if self._update_due:
            raise _broken("table size update missing")
        return position, size

    def _read_integer(self, block: bytes, position: int, number: int) -> tuple[int, int]:
        """Reads the rest of an integer that is too large for its first octet (RFC 7541, section 5.1)."""
        for shift in range(0, 7 * INTEGER_OCTETS_MAX, 7):
            octet = block[position]
            position += 1
            number += (octet & 0x7F) << shift
            if octet < 0x80:
                return number, position
        raise _broken("integer too long")

    def _look_up(self, index: int) -> Field:
        if 0 < index <= STATIC_LENGTH:
            return STATIC_TABLE[index - 1]
        entries = self._entries
        at = len(entries) + STATIC_LENGTH - index
        if at < 0 or index == 0:
            raise _broken("index outside of the tables")
        return entries[at]

    def _read_literal(self, block: bytes, position: int, prefix: int) -> tuple[Field, int]:
        index = block[position] & prefix
        position += 1
        if index:
            if index == prefix:
                index, position = self._read_integer(block, position, index)
            name = self._look_up(index)[0]
        else:
            name, position = self._read_string(block, position)
        value, position = self._read_string(block, position)
        return (name, value), position

    def _read_string(self, block: bytes, position: int) -> tuple[bytes, int]:
        octet = block[position]
        length = octet & 0x7F
        position += 1
        if length == 0x7F:
            length, position = self._read_integer(block, position, length)
        end = position + length
        if end > len(block):
            raise _broken("truncated string")
        string = block[position:end]
        return (decode_huffman(string) if octet & 0x80 else string), end

    def _insert(self, field: Field) -> None:
        size = FIELD_OVERHEAD_BYTES + len(field[0]) + len(field[1])
        self.changes += 1
        if self._size + size > self._capacity:
            self._evict(self._capacity - size)
            if size > self._capacity:
                # A field larger than the table empties the table, and is not added (section 4.4).
                return
        self._entries.append(field)
        self._size += size

    def _evict(self, size_bytes_max: int) -> None:
        entries = self._entries
        gone = 0
        while self._size > size_bytes_max and gone < len(entries):
            name, value = entries[gone]
            self._size -= FIELD_OVERHEAD_BYTES + len(name) + len(value)
            gone += 1
        del entries[:gone]


TABLE_SIZE_ZERO = b"\x20"
"""The instruction that sets our dynamic table's size to 0. We send it if the peer demands a smaller table."""


def encode_block(fields: Iterable[Field]) -> bytes:
    """Encodes fields without using or changing the dynamic table, so the block can be cached and shared."""
    return b"".join(_encode_field(name, value) for name, value in fields)


def _encode_field(name: bytes, value: bytes) -> bytes:
    known = HeaderTable.STATIC_TABLE_MAPPING.get(name)
    if known is None:
        return b"\x00" + _encode_string(name) + _encode_string(value)
    index, values = known
    if value in values:
        return _encode_integer(values[value], 0x7F, 0x80)
    return _encode_integer(index, 0x0F, 0x00) + _encode_string(value)


def _encode_string(string: bytes) -> bytes:
    return _encode_integer(len(string), 0x7F, 0x00) + string


def _encode_integer(number: int, prefix: int, pattern: int) -> bytes:
    if number < prefix:
        return bytes((pattern | number,))
    octets = [pattern | prefix]
    number -= prefix
    while number >= 0x80:
        octets.append(number & 0x7F | 0x80)
        number >>= 7
    octets.append(number)
    return bytes(octets)
