"""Parses queries: the question and the OPT record. Everything else is skipped.

The parser is hand-written because a general parser, such as dnspython's, decodes all records. With compressed names,
that can take tens of milliseconds for half a kilobyte. This parser only finds the ends of the records that it does not
need. The tests compare it with dnspython.
"""

import struct
from dataclasses import dataclass

QUERY_SIZE_BYTES_MAX = 1024
"""The maximum size of a query: a name has at most 255 bytes, and options and padding take a few hundred more."""
UDP_SIZE_BYTES_PLAIN = 512
"""The maximum size of a UDP answer, unless the client announces a larger size (RFC 1035)."""
NAME_SIZE_BYTES_MAX = 255

HEADER = struct.Struct(">6H")
QUESTION_AT = HEADER.size

QR, AA, TC, RD, RA, CD = 0x8000, 0x0400, 0x0200, 0x0100, 0x0080, 0x0010
OPCODE = 0x7800

NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED, BADVERS = 0, 1, 2, 3, 4, 5, 16

IN = 1
A, NS, CNAME, SOA, PTR, HINFO, TXT, AAAA, SRV, OPT = 1, 2, 5, 6, 12, 13, 16, 28, 33, 41
IXFR, AXFR, ANY = 251, 252, 255

_RECORD = struct.Struct(">HHIH")
_PAIR = struct.Struct(">HH")


class InvalidQuery(Exception):
    """A packet is not a valid query. `answer` is the reply to send, or None if the packet gets no reply."""

    def __init__(self, answer: bytes | None) -> None:
        super().__init__()
        self.answer = answer


@dataclass(frozen=True, slots=True)
class Query:
    """One question, and the client's options for the answer."""

    id: int
    flags: int
    labels: tuple[bytes, ...]
    """The labels of the queried name in lower case, without the empty root label."""
    question: bytes
    """Name, type and class, encoded as in the query. The answer repeats them."""
    type: int
    qclass: int
    edns: bool = False
    """Whether the query has an OPT record. The answer must then have one, too (RFC 6891)."""
    version: int = 0
    """The version of EDNS."""
    dnssec_ok: bool = False
    udp_size: int = UDP_SIZE_BYTES_PLAIN
    """The largest datagram that the client accepts."""
    client: bytes = b""
    """The client's IP address."""

    @property
    def name_size(self) -> int:
        """The size of the name in the question, in bytes."""
        return len(self.question) - _PAIR.size


def read_query(packet: bytes, client: bytes = b"") -> Query:
    """Parses a query. For any packet that is not a valid query, raises InvalidQuery and no other exception."""
    if len(packet) < HEADER.size:
        raise InvalidQuery(None)
    id, flags, questions, answers, authorities, additionals = HEADER.unpack_from(packet)
    if flags & QR:
        # Don't answer a reply. Otherwise, two servers could answer each other for ever.
        raise InvalidQuery(None)
    if flags & OPCODE:
        raise InvalidQuery(header_only(id, flags, NOTIMP))
    error = InvalidQuery(header_only(id, flags, FORMERR))
    if questions != 1 or len(packet) > QUERY_SIZE_BYTES_MAX:
        raise error
    try:
        labels, position = _read_name(packet, QUESTION_AT)
        type, qclass = _PAIR.unpack_from(packet, position)
        position += _PAIR.size
        query = Query(id, flags, labels, packet[QUESTION_AT:position], type, qclass, client=client)
        return _with_options(query, packet, position, answers + authorities, additionals)
    except struct.error, IndexError, ValueError:
        raise error from None


def header_only(id: int, flags: int, code: int) -> bytes:
    """Returns an answer that only consists of a header."""
    return HEADER.pack(id, QR | flags & (OPCODE | RD) | code, 0, 0, 0, 0)


def _read_name(packet: bytes, position: int) -> tuple[tuple[bytes, ...], int]:
    """Returns the labels of an uncompressed name, and the offset after it. Raises ValueError or IndexError."""
    start = position
    labels: list[bytes] = []
    while size := packet[position]:
        if size > 63:
            raise ValueError("the name in the question is compressed")
        labels.append(packet[position + 1 : position + 1 + size].lower())
        position += 1 + size
    if position + 1 - start > NAME_SIZE_BYTES_MAX:
        raise ValueError("a name is too long")
    return tuple(labels), position + 1


def skip_name(packet: bytes, position: int) -> int:
    """Returns the offset after the name that begins at `position`. Raises ValueError or IndexError."""
    while size := packet[position]:
        if size >= 0xC0:
            return position + 2
        if size > 63:
            raise ValueError("a label of an unknown kind")
        position += 1 + size
    return position + 1


def _with_options(
    query: Query, packet: bytes, position: int, before: int, additionals: int
) -> Query:
    """Returns the query with the options of its OPT record. Raises ValueError, IndexError or struct.error."""
    found = query
    for number in range(before + additionals):
        root = packet[position] == 0
        position = skip_name(packet, position)
        type, size, ttl, length = _RECORD.unpack_from(packet, position)
        position += _RECORD.size + length
        if position > len(packet):
            raise ValueError("a record is cut")
        if type == OPT:
            if found.edns or not root or number < before:
                raise ValueError("an OPT record in the wrong place")
            found = Query(
                query.id,
                query.flags,
                query.labels,
                query.question,
                query.type,
                query.qclass,
                edns=True,
                version=ttl >> 16 & 0xFF,
                dnssec_ok=bool(ttl & 0x8000),
                udp_size=max(size, UDP_SIZE_BYTES_PLAIN),
                client=query.client,
            )
    if position != len(packet):
        raise ValueError("something follows the last record")
    return found
