"""Encodes answers, with as many records as fit into a message. The flag TC marks a truncated datagram.

The encoder is hand-written for speed, instead of using dnspython: the records of a service are encoded once for each
revision, so an answer only joins bytes, which takes microseconds. The tests check the answers with dnspython.
"""

import random
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from coordinator.gateways.dns.queries import (
    AA,
    CD,
    HEADER,
    OPT,
    QR,
    RA,
    RD,
    TC,
    UDP_SIZE_BYTES_PLAIN,
    Query,
    skip_name,
)
from coordinator.gateways.dns.records import Record, read_record, wire_of
from coordinator.gateways.dns.subsets import for_client, ring_of

MESSAGE_SIZE_BYTES_MAX = 65_535
INSTANCES_MAX = 1_000
"""The maximum number of instances in one answer."""
SHUFFLED_MAX = 64
"""The maximum number of records that are shuffled. A longer list is only rotated at random, which is cheaper."""
_POINTERS_END = 0x4000
_RECORD_SIZE_BYTES_MIN = 12
_ANNOUNCED_SIZE_BYTES_MAX = 1_232
"""The largest UDP payload size that an answer's OPT record announces. This size crosses networks unfragmented."""
_CONTENT_SIZE = struct.Struct(">8xH")
_OPTIONS = struct.Struct(">BHHIH")
_EMPTY_OPTIONS = struct.Struct(">BH6xH")
STALE_ANSWER = struct.pack(">4H", 6, 15, 2, 3)
"""The bytes that end a stale answer's OPT record: the options' length, and Extended DNS Error 3 (RFC 8914)."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The complete answer to a query, whether or not it fits into a message."""

    code: int
    records: Sequence[Record] = ()
    """The records. If they may not all fit into a message, they must be sorted with `subsets.ring_of`."""
    authority: bytes = b""
    """The encoded SOA record of the domain, without its leading name field."""
    domain_size: int = 0
    """The size of the domain's name in bytes."""
    own: bool = True
    """Whether this node is authoritative for the name."""
    more: bool = False
    """Whether there are more records than in `records`."""
    hosts: tuple[str, ...] = ()
    """The host names that must still be resolved. Their addresses become the records of the answer."""


@dataclass(frozen=True, slots=True)
class ServerInfo:
    """The properties of this server that its answers report."""

    udp_size: int
    recursive: bool = False
    """Whether the server forwards queries."""
    stale: Callable[[], bool] = bool
    """Returns whether the server's own data may be outdated."""


@dataclass(slots=True)
class Message:
    """A message that is being encoded."""

    content: bytearray
    room: int
    counts: list[int] = field(default_factory=lambda: [1, 0, 0, 0])

    def add(self, section: int, wire: bytes) -> bool:
        """Adds a record if it fits; returns whether it did."""
        if len(self.content) + len(wire) > self.room:
            return False
        self.content += wire
        self.counts[section] += 1
        return True


def write_answer(
    query: Query, answer: Answer, info: ServerInfo, room: int = MESSAGE_SIZE_BYTES_MAX
) -> bytes:
    """Returns the encoded answer. If the records do not fit into a datagram of `room` bytes, it has the flag TC.

    The flag tells the client to ask again over TCP, so an answer over TCP never has it.
    """
    stream = room == MESSAGE_SIZE_BYTES_MAX
    options = write_options(query, answer.code, info)
    if options and answer.own and info.stale():
        options = options[:-2] + STALE_ANSWER
    message = Message(bytearray(HEADER.size), room - len(options))
    message.content += query.question
    taken: list[tuple[int, Record]] = []
    fitting = _fitting(answer.records, query.client, message, with_addresses=not stream)
    complete = stream or not (answer.more or len(fitting) < len(answer.records))
    for record in mix(fitting):
        start = len(message.content)
        message.add(1, record.wire)
        if record.extra:
            taken.append((start + record.target_at, record))
    if answer.authority:
        # The SOA record's name is the domain. The name in the question ends with the domain, so encode the record's
        # name as a pointer to that suffix.
        pointer = 0xC000 | HEADER.size + query.name_size - answer.domain_size
        message.add(2, pointer.to_bytes(2, "big") + answer.authority)
    _add_addresses(message, taken)
    if options:
        message.content += options
        message.counts[3] += 1
    flags = QR | query.flags & (RD | CD) | answer.code & 0xF
    flags |= (AA if answer.own else 0) | (RA if info.recursive else 0) | (0 if complete else TC)
    HEADER.pack_into(message.content, 0, query.id, flags, *message.counts)
    return bytes(message.content)


def _fitting(
    records: Sequence[Record], client: bytes, message: Message, *, with_addresses: bool
) -> Sequence[Record]:
    """Selects as many records as fit into the message. The selection fits in whichever order it is written.

    `with_addresses` reserves room for the A or AAAA record of each host that an SRV or NS record points to. Proxies
    such as HAProxy need these records, because they use a truncated answer without asking again over TCP.
    """
    most = min(len(records), INSTANCES_MAX, message.room // _RECORD_SIZE_BYTES_MIN)
    first = for_client(records, wire_of, client, most)
    end, with_pointers, with_names = len(message.content), 0, 0
    targets: set[bytes] = set()
    for count, record in enumerate(first):
        end += len(record.wire)
        if with_addresses and record.extra:
            target = record.wire[record.target_at :]
            if target not in targets:
                targets.add(target)
                with_pointers += 2 + len(record.extra)
                with_names += len(target) + len(record.extra)
        if end + (with_pointers if end <= _POINTERS_END else with_names) > message.room:
            return first[:count]
    return first


def read_answer(query: Query, message: bytes) -> Answer:
    """Decodes a message that `write_answer` made for the same name and type. The result is not authoritative."""
    _, flags, _, answers, authorities, additionals = HEADER.unpack_from(message)
    end, parts = HEADER.size + len(query.question), []
    for _ in range(answers + authorities + additionals):
        name_at, body_at = end, skip_name(message, end)
        if message[name_at] >= 0xC0:
            name_at = int.from_bytes(message[name_at:body_at]) % _POINTERS_END
        end = body_at + _CONTENT_SIZE.size + _CONTENT_SIZE.unpack_from(message, body_at)[0]
        parts.append((message[name_at : skip_name(message, name_at)], message[body_at:end]))
    addresses = dict(parts[answers + authorities :])
    records = ring_of([read_record(body, addresses) for _, body in parts[:answers]], wire_of)
    domain, authority = parts[answers] if authorities else (b"", b"")
    return Answer(flags & 0xF, records, authority, len(domain), own=False, more=bool(flags & TC))


def code_of(message: bytes) -> int:
    """Returns the response code in the header of a message."""
    return int(HEADER.unpack_from(message)[1] & 0xF)


def write_options(query: Query, code: int, info: ServerInfo) -> bytes:
    """Returns the OPT record, or no bytes if the query had no OPT record."""
    if not query.edns:
        return b""
    flags = code >> 4 << 24 | (0x8000 if query.dnssec_ok else 0)
    return _OPTIONS.pack(0, OPT, min(info.udp_size, _ANNOUNCED_SIZE_BYTES_MAX), flags, 0)


def write_truncated(query: Query, info: ServerInfo) -> bytes:
    """Returns an empty answer with the flag TC, so that the client asks again over TCP.

    The answer is no larger than the query.
    """
    return write_answer(query, Answer(0, own=False, more=True), info, UDP_SIZE_BYTES_PLAIN)


def mix(records: Sequence[Record]) -> Sequence[Record]:
    """Returns records in a random order, to balance the load of clients that use the first one."""
    if len(records) <= SHUFFLED_MAX:
        return random.sample(records, len(records))
    start = random.randrange(len(records))
    return [*records[start:], *records[:start]]


def _add_addresses(message: Message, taken: Sequence[tuple[int, Record]]) -> None:
    """Fills the additional section with the A or AAAA records of the hosts that SRV and NS records point to.

    Each host is added once. Records that don't fit are left out.
    """
    known: set[bytes] = set()
    for position, record in taken:
        target = record.wire[record.target_at :]
        name = target if position >= _POINTERS_END else (0xC000 | position).to_bytes(2, "big")
        if (key := target + record.extra) not in known:
            known.add(key)
            if not message.add(3, name + record.extra):
                return


def with_flags(answer: bytes, add: int = 0, remove: int = 0) -> bytes:
    """Returns an encoded answer with other flags in its header."""
    flags = int.from_bytes(answer[2:4]) & ~remove | add
    return answer[:2] + flags.to_bytes(2) + answer[4:]


def marked_stale(answer: bytes, query: Query, size_bytes_max: int) -> bytes:
    """Marks an answer as stale: clears the authoritative flag, and adds an Extended DNS Error if there is room."""
    marked = answer[:-2] + STALE_ANSWER
    ends_with_options = _EMPTY_OPTIONS.unpack(answer[-_EMPTY_OPTIONS.size :]) == (0, OPT, 0)
    fits = query.edns and ends_with_options and len(marked) <= size_bytes_max
    return with_flags(marked if fits else answer, remove=AA)
