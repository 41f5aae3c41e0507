"""Reads the fields of X.509 certificates (RFC 5280, section 4.1), without checking their signatures.

This parser exists because `ssl` describes only a peer's own certificate, and not the rest of its chain. The package
`cryptography` could read all of them, but the client library doesn't depend on it, and it would cost a node about 10
MiB of memory.
"""

import base64
import contextlib
import hashlib
import re
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

Purpose = Literal["server", "client"]
Name = tuple[tuple[bytes, str], ...]
"""The attributes of a subject or issuer. Their encoding, case and extra spaces are ignored in comparisons."""

_PEM = re.compile(rb"-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----([^-]*)-----END")
_INTEGER, _UTC_TIME, _SEQUENCE, _VERSION, _EXTENSIONS = 0x02, 0x17, 0x30, 0xA0, 0xA3
_ENCODINGS = {0x14: "latin-1", 0x1C: "utf-32-be", 0x1E: "utf-16-be"}
_COMMON_NAME, _BASIC_CONSTRAINTS = b"\x55\x04\x03", b"\x55\x1d\x13"
_KEY_USAGE, _EXTENDED_KEY_USAGE = b"\x55\x1d\x0f", b"\x55\x1d\x25"
_KEY_ID, _ISSUER_KEY_ID = b"\x55\x1d\x0e", b"\x55\x1d\x23"
_ALTERNATIVE_NAMES = b"\x55\x1d\x11"
_KEY_IDENTIFIER, _DNS_NAME, _IP_ADDRESS = 0x80, 0x82, 0x87
_PURPOSES: dict[Purpose, tuple[bytes, int]] = {
    "server": (b"\x2b\x06\x01\x05\x05\x07\x03\x01", 0xA8),
    "client": (b"\x2b\x06\x01\x05\x05\x07\x03\x02", 0x88),
}
"""For each purpose, the OID of its extended key usage, and a mask of key usage bits.

OpenSSL requires at least one bit of the mask to be set.
"""
_SIGNS_CERTIFICATES = 0x04
_EMPTY = bytes([_SEQUENCE, 0])
_TRUE = (0x01, b"\xff")


@dataclass(frozen=True, slots=True)
class Certificate:
    """The fields of one certificate. Times are in seconds since 1970."""

    der: bytes
    """The certificate, followed by OpenSSL's trust settings if its PEM block has any."""
    serial: int
    id: str
    """The certificate's serial number and a hash of its issuer. Revocations are stored under this id."""
    name: str
    """The most specific common name of the certificate's subject."""
    subject: Name
    issuer: Name
    public_key: bytes
    begins_s: float
    expires_s: float
    is_authority: bool
    purposes: tuple[Purpose, ...]
    """The TLS roles (server, client) for which the certificate may be used as a leaf certificate."""
    purposes_as_issuer: tuple[Purpose, ...]
    key_id: bytes
    issuer_key_id: bytes
    """The identifiers of the certificate's key and of its issuer's key. A missing identifier is empty."""
    hosts: tuple[str, ...]
    """The DNS names for which the certificate is valid."""
    addresses: tuple[bytes, ...]
    """The IP addresses for which the certificate is valid, as packed bytes."""
    label: str
    """The common name with a short hash, by which people and members tell CAs apart.

    All releases compute the same label for a certificate.
    """

    @property
    def is_root(self) -> bool:
        """Whether the certificate names itself as its issuer.

        As in OpenSSL, its key identifiers must not differ. If they do, a CA has signed its new key with its old one.
        """
        other_key = self.key_id and self.issuer_key_id not in (b"", self.key_id)
        return self.subject == self.issuer and not other_key

    def is_version_of(self, other: Certificate) -> bool:
        """Returns whether two certificates have the same subject and key, and so are interchangeable as issuers."""
        return (self.subject, self.public_key) == (other.subject, other.public_key)

    def is_valid_at(self, time_s: float) -> bool:
        """Returns whether a time is within the certificate's validity period."""
        return self.begins_s <= time_s < self.expires_s


def parse(der: bytes) -> Certificate:
    """Reads a certificate in DER. Raises ValueError."""
    try:
        fields = _items(_inner(der)[0][1])
        number, _, issuer, dates, subject, key, *rest = fields[fields[0][0] == _VERSION :]
        if (number[0], issuer[0], subject[0]) != (_INTEGER, _SEQUENCE, _SEQUENCE):
            raise ValueError("it is not a certificate")
        listed = (
            _items(each) for tag, run in rest if tag == _EXTENSIONS for _, each in _inner(run)
        )
        extensions = {each[0][1]: each[-1][1] for each in listed}
        constraints = extensions.get(_BASIC_CONSTRAINTS)
        attributes = [each for _, group in _items(subject[1]) for each in _attributes(group)]
        begins_s, expires_s = (_time_s(*each) for each in _items(dates[1]))
        common_names = [text for oid, text in attributes if oid == _COMMON_NAME]
        alternatives = _inner(extensions.get(_ALTERNATIVE_NAMES, _EMPTY))
        hosts = [text.decode("latin-1") for tag, text in alternatives if tag == _DNS_NAME]
        mark = hashlib.sha256(first_value(_items(der)[0][1])).hexdigest()[:8]
        return Certificate(
            der,
            int.from_bytes(number[1], signed=True),
            f"{int.from_bytes(number[1]):X}-{hashlib.sha256(issuer[1]).hexdigest()[:16]}",
            dict(attributes).get(_COMMON_NAME, ""),
            _comparable(subject[1]),
            _comparable(issuer[1]),
            key[1],
            begins_s,
            expires_s,
            constraints is not None and _TRUE in _inner(constraints),
            *_purposes(extensions),
            key_id=_items(extensions.get(_KEY_ID, _EMPTY))[0][1],
            issuer_key_id=dict(_inner(extensions.get(_ISSUER_KEY_ID, _EMPTY))).get(
                _KEY_IDENTIFIER, b""
            ),
            # As in OpenSSL, the common names serve as host names if the certificate has no DNS names.
            hosts=tuple(hosts or common_names),
            addresses=tuple(packed for tag, packed in alternatives if tag == _IP_ADDRESS),
            label=f"{common_names[0][:64] if common_names else 'authority'} ({mark})",
        )
    except IndexError:
        raise ValueError("it is not a certificate") from None


def parse_pem(content: bytes) -> list[Certificate]:
    """Returns the readable certificates in a PEM file. OpenSSL reports damaged ones when it loads the file."""
    found = []
    for text in _PEM.findall(content):
        with contextlib.suppress(ValueError):
            found.append(parse(base64.b64decode(text)))
    return found


def parse_name(der: bytes) -> Name:
    """Parses a distinguished name (a subject or an issuer) from DER, which must be well-formed."""
    return _comparable(_items(der)[0][1])


def first_value(content: bytes) -> bytes:
    """Returns the first of several concatenated DER values, including its tag and length. Raises IndexError."""
    header_size = 2 + max(content[1] - 0x80, 0)
    return content[: header_size + len(_items(content)[0][1])]


def _purposes(extensions: dict[bytes, bytes]) -> tuple[tuple[Purpose, ...], tuple[Purpose, ...]]:
    """Returns the purposes that a certificate allows as a leaf, and as an issuer.

    A key usage extension that is absent imposes no restriction.
    """
    usage, extended = extensions.get(_KEY_USAGE), extensions.get(_EXTENDED_KEY_USAGE)
    bits = 0xFF if usage is None else int.from_bytes(_items(usage)[0][1][1:2])
    named = None if extended is None else [oid for _, oid in _inner(extended)]
    allowed = tuple(each for each, (oid, _) in _PURPOSES.items() if named is None or oid in named)
    own = tuple(each for each in allowed if bits & _PURPOSES[each][1])
    return own, allowed if bits & _SIGNS_CERTIFICATES else ()


def _attributes(group: bytes) -> list[tuple[bytes, str]]:
    pairs = (_items(each) for _, each in _items(group))
    return [
        (oid, text.decode(_ENCODINGS.get(tag, "utf-8"), "replace"))
        for (_, oid), (tag, text) in pairs
    ]


def _comparable(name: bytes) -> Name:
    found: list[tuple[bytes, str]] = []
    for _, group in _items(name):
        # A group of attributes is a set (RFC 5280, section 7.1), whose order in DER depends on their encoding.
        found += sorted((oid, " ".join(text.lower().split())) for oid, text in _attributes(group))
    return tuple(found)


def _time_s(tag: int, content: bytes) -> float:
    text = content.decode()
    if tag == _UTC_TIME:
        text = ("20" if text < "50" else "19") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").replace(tzinfo=UTC).timestamp()


def _inner(sequence: bytes) -> list[tuple[int, bytes]]:
    """Returns the items of a sequence in DER. Raises IndexError."""
    return _items(_items(sequence)[0][1])


def _items(content: bytes) -> list[tuple[int, bytes]]:
    """Returns the tag and the content of each of several concatenated DER values. Raises IndexError."""
    found, at = [], 0
    while at < len(content):
        tag, size = content[at], content[at + 1]
        at += 2
        if size >= 0x80:
            width = size - 0x80
            size = int.from_bytes(content[at : at + width], "big")
            at += width
        if at + size > len(content):
            raise IndexError(at)
        found.append((tag, content[at : at + size]))
        at += size
    return found
