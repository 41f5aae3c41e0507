"""Encodes resource records. The owner name of each record is the name in the question."""

import struct
from collections.abc import Iterable, Mapping

import msgspec

from coordinator.gateways.dns.queries import AAAA, HINFO, IN, NS, PTR, SOA, SRV, TXT, A

QUESTION_NAME = b"\xc0\x0c"
"""A compressed name that points to the name in the question."""
TEXT_SIZE_BYTES_MAX = 255
_PRIORITY = 1
_WEIGHT_DEFAULT = 1
_TARGET_AT_SRV = 18
_TARGET_AT_NS = 12

_HEAD = struct.Struct(">HHIH")
_SRV = struct.Struct(">HHH")
_SOA = struct.Struct(">5I")


class Record(msgspec.Struct, frozen=True, gc=False):
    """One record of an answer."""

    wire: bytes
    target_at: int = 0
    """The offset in `wire` of the host name that an SRV or NS record points to (its target), or 0 without `extra`."""
    extra: bytes = b""
    """The target's A or AAAA record, without its name field. It goes into the additional section if it fits."""


def wire_of(record: Record) -> bytes:
    """Returns the encoding of a record, which identifies the record within an answer."""
    return record.wire


def read_record(body: bytes, addresses: Mapping[bytes, bytes]) -> Record:
    """Decodes a record from the bytes after its name field. `addresses` maps encoded host names to `Record.extra`."""
    wire = QUESTION_NAME + body
    target_at = {SRV: _TARGET_AT_SRV, NS: _TARGET_AT_NS}.get(_HEAD.unpack_from(body)[0])
    if target_at and (extra := addresses.get(wire[target_at:])):
        return Record(wire, target_at, extra)
    return Record(wire)


def _body(type: int, ttl: int, content: bytes) -> bytes:
    return _HEAD.pack(type, IN, ttl, len(content)) + content


def write_address(packed: bytes, ttl: int) -> Record:
    """Returns the A or AAAA record of an address."""
    return Record(QUESTION_NAME + _address_body(packed, ttl))


def _address_body(packed: bytes, ttl: int) -> bytes:
    return _body(A if len(packed) == 4 else AAAA, ttl, packed)


def write_service(weight: int | None, port: int, target: bytes, packed: bytes, ttl: int) -> Record:
    """Returns an SRV record. `packed` is the IP address of the target, and is empty if that is unknown."""
    share = _WEIGHT_DEFAULT if weight is None else weight
    wire = QUESTION_NAME + _body(SRV, ttl, _SRV.pack(_PRIORITY, share, port) + target)
    if not packed:
        return Record(wire)
    return Record(wire, _TARGET_AT_SRV, _address_body(packed, ttl))


def write_text(pairs: Mapping[str, str], ttl: int) -> Record:
    """Returns a TXT record of `key=value` strings. Pairs that are too long for a string are left out."""
    texts = (f"{key}={value}".encode() for key, value in pairs.items())
    return Record(
        QUESTION_NAME + _body(TXT, ttl, _strings(t for t in texts if len(t) <= TEXT_SIZE_BYTES_MAX))
    )


def _strings(texts: Iterable[bytes]) -> bytes:
    # A TXT record must have at least one string, which may be empty.
    return b"".join(bytes((len(text),)) + text for text in texts) or b"\0"


def write_pointer(name: bytes, ttl: int) -> Record:
    """Returns the PTR record that points to a name."""
    return Record(QUESTION_NAME + _body(PTR, ttl, name))


def write_nameserver(name: bytes, packed: bytes, ttl: int) -> Record:
    """Returns an NS record. `packed` is the IP address of the name server, and is empty if that is unknown."""
    wire = QUESTION_NAME + _body(NS, ttl, name)
    return Record(wire, _TARGET_AT_NS, _address_body(packed, ttl)) if packed else Record(wire)


def write_any_reply(ttl: int) -> Record:
    """Returns the HINFO record that replies to queries of type ANY (RFC 8482)."""
    return Record(QUESTION_NAME + _body(HINFO, ttl, _strings((b"RFC8482",)) + b"\0"))


def write_authority(
    server: bytes, mailbox: bytes, serial: int, ttl: int, negative_ttl: int
) -> bytes:
    """Returns an SOA record without its name field. `negative_ttl` says how long a negative answer may be cached."""
    numbers = _SOA.pack(serial & 0xFFFFFFFF, 3600, 600, 86_400, negative_ttl)
    return _body(SOA, ttl, server + mailbox + numbers)
