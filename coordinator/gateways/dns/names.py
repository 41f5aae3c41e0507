"""Parses the names in queries, and encodes names.

These names exist below the domain, which is `coordinator.` by default:

    <service>.service               the healthy instances of a service
    <tag>.<service>.service         the healthy instances that have a tag
    _<service>._tcp.service         the healthy instances, named as in RFC 2782; `_udp` or `_<tag>` may replace `_tcp`
    _<port>._<protocol>.<service>.service  an additional port of the instances, by name and protocol
    <hex>.addr                      an IP address, in hexadecimal
    ns                              the nodes of the cluster

A name with `instances` in place of `service` returns the instances themselves, even if the service has proxies.

Outside of the domain, only the reverse names of IP addresses are recognised.
"""

import enum
from dataclasses import dataclass, replace

from coordinator.catalog.instances import portable_service
from coordinator.catalog.reading.audience import BALANCERS, CALLERS, Audience

Labels = tuple[bytes, ...]

_NIBBLES = frozenset(b"0123456789abcdef")
_ANY_TRANSPORT = (b"_tcp", b"_udp")


class Kind(enum.Enum):
    """The kinds of names."""

    OUTSIDE = enum.auto()
    """A name outside of the domain."""
    MISSING = enum.auto()
    """A name within the domain that does not exist."""
    PARENT = enum.auto()
    """A name that has no records, but has names below it (an empty non-terminal)."""
    APEX = enum.auto()
    NAMESERVER = enum.auto()
    SERVICE = enum.auto()
    """The name of a service, optionally with a tag that selects some of its instances."""
    SERVICE_SRV = enum.auto()
    """The name of a service in the form of RFC 2782. It has only SRV records."""
    PORT = enum.auto()
    """The name of an additional port of a service. It has only SRV records."""
    ADDRESS = enum.auto()
    REVERSE = enum.auto()


@dataclass(frozen=True, slots=True)
class ParsedName:
    """A parsed DNS name. Which of the other fields are set depends on `kind`."""

    kind: Kind
    service: str = ""
    tag: str = ""
    """The tag, in lower case. An empty tag selects all instances."""
    port: str = ""
    """The name of an additional port. Both this name and `protocol` are in lower case."""
    protocol: str = ""
    packed: bytes = b""
    """An IP address as 4 or 16 bytes."""
    audience: Audience = CALLERS


MISSING = ParsedName(Kind.MISSING)
OUTSIDE = ParsedName(Kind.OUTSIDE)
PARENT = ParsedName(Kind.PARENT)


def read_domain(domain: str) -> Labels:
    """Returns the labels of a domain, which the settings have validated."""
    return tuple(domain.lower().rstrip(".").encode("ascii").split(b"."))


def read_name(labels: Labels, domain: Labels) -> ParsedName:
    """Parses a name, whose labels must be in lower case."""
    if labels[-len(domain) :] == domain:
        return _read_own(labels[: -len(domain)])
    if labels[-2:] in ((b"in-addr", b"arpa"), (b"ip6", b"arpa")):
        return _read_reverse(labels)
    return OUTSIDE


def _read_own(labels: Labels) -> ParsedName:
    if not labels:
        return ParsedName(Kind.APEX)
    *before, last = labels
    if last == b"service":
        return _read_service(tuple(before))
    if last == b"instances":
        return replace(_read_service(tuple(before)), audience=BALANCERS)
    if last == b"addr":
        return _read_address(tuple(before))
    return ParsedName(Kind.NAMESERVER) if labels == (b"ns",) else MISSING


def _read_service(labels: Labels) -> ParsedName:
    if not labels:
        return PARENT
    *before, last = labels
    if last.startswith(b"_"):
        if not before:
            return PARENT
        if len(before) > 1 or not before[0].startswith(b"_") or last == b"_":
            return MISSING
        tag = "" if last in _ANY_TRANSPORT else _text(last[1:])
        return ParsedName(Kind.SERVICE_SRV, service=_service(before[0][1:]), tag=tag)
    service = _service(last)
    if len(before) > 1 and before[0].startswith(b"_") and before[-1].startswith(b"_"):
        # The name of a port may contain dots.
        port = ".".join(map(_text, before[:-1]))[1:]
        protocol = _text(before[-1][1:])
        return ParsedName(Kind.PORT, service=service, port=port, protocol=protocol)
    return ParsedName(Kind.SERVICE, service=service, tag=".".join(map(_text, before)))


def _service(label: bytes) -> str:
    return portable_service(_text(label))


def _text(label: bytes) -> str:
    return label.decode(errors="replace")


def _read_address(labels: Labels) -> ParsedName:
    if not labels:
        return PARENT
    if len(labels) != 1 or len(labels[0]) not in (8, 32) or not _NIBBLES.issuperset(labels[0]):
        return MISSING
    return ParsedName(Kind.ADDRESS, packed=bytes.fromhex(labels[0].decode("ascii")))


def _read_reverse(labels: Labels) -> ParsedName:
    reversed_ = labels[-3::-1]
    if labels[-2] == b"in-addr":
        if len(reversed_) != 4 or not all(map(_is_octet, reversed_)):
            return OUTSIDE
        return ParsedName(Kind.REVERSE, packed=bytes(int(octet) for octet in reversed_))
    nibbles = b"".join(reversed_)
    if len(reversed_) != 32 or len(nibbles) != 32 or not _NIBBLES.issuperset(nibbles):
        return OUTSIDE
    return ParsedName(Kind.REVERSE, packed=bytes.fromhex(nibbles.decode("ascii")))


def _is_octet(label: bytes) -> bool:
    return (
        label.isdigit()
        and len(label) <= 3
        and int(label) < 256
        and str(int(label)).encode() == label
    )


def write_name(labels: Labels) -> bytes:
    """Returns a name, encoded without compression."""
    return b"".join(bytes((len(label),)) + label for label in labels) + b"\0"


def write_host(address: str) -> bytes:
    """Returns the encoded name of a host, or no bytes if `address` is not a valid DNS name."""
    labels = tuple(address.removesuffix(".").encode("ascii").split(b"."))
    if ":" in address or "%" in address or labels[-1].isdigit():
        return b""
    if not all(0 < len(label) < 64 for label in labels):
        return b""
    name = write_name(labels)
    return name if len(name) <= 255 else b""
