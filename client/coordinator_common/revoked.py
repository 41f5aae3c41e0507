"""The keys of revoked certificates, and how a certificate is named in them. docs/reference/keys.md specifies both.

A certificate is known by its serial number and its issuer, as in a revocation list. A hash of the whole certificate
would not do: whoever has a certificate can derive another valid ECDSA signature for it.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Container
from dataclasses import dataclass
from pathlib import Path

ROOT = b"/system/revoked/"
ID = re.compile(r"[0-9A-F]{1,64}(-[0-9a-f]{16})?")
"""A certificate's id: its serial number and a hash of its issuer. Without the hash, it matches every issuer."""
REVOCATIONS_MAX = 10_000
COPIES = "revoked"
"""The name of the folder, beside a certificate and its key, that gets a copy of the certificate when it is revoked."""

_SERIAL_NUMBER = re.compile("[0-9A-Fa-f]{1,40}")
"""A serial number in hexadecimal. It has at most 20 bytes (RFC 5280, section 4.1.2.2)."""
_INTEGER, _SEQUENCE, _VERSION, _EXTENSIONS = 0x02, 0x30, 0xA0, 0xA3
_COMMON_NAME, _BASIC_CONSTRAINTS = b"\x55\x04\x03", b"\x55\x1d\x13"
_TRUE = (0x01, b"\xff")


@dataclass(frozen=True)
class Identity:
    """What identifies a certificate."""

    serial: str
    id: str
    name: str
    """The common name of its subject."""
    is_authority: bool

    def copy_beside(self, file: Path) -> Path:
        """Returns the file that marks the certificate in `file` as revoked, so that it is not renewed."""
        return file.parent / COPIES / f"{self.id}.pem"


def is_among(id: str, ids: Container[str]) -> bool:
    """Returns whether revoking `ids` revokes the certificate with an id."""
    return id in ids or id.partition("-")[0] in ids


def serial_number(text: str) -> int:
    """Reads a positive number in hexadecimal, with or without colons. Raises ValueError."""
    digits = text.replace(":", "")
    if not _SERIAL_NUMBER.fullmatch(digits) or not int(digits, 16):
        raise ValueError(f"{text!r} is not a number in hexadecimal")
    return int(digits, 16)


def identify(certificate: bytes) -> Identity:
    """Reads a certificate in DER (RFC 5280, section 4.1), without checking it. Raises ValueError."""
    try:
        fields = _items(_items(_items(certificate)[0][1])[0][1])
        number, _, issuer, _, subject, _, *rest = fields[fields[0][0] == _VERSION :]
        if (number[0], issuer[0], subject[0]) != (_INTEGER, _SEQUENCE, _SEQUENCE):
            raise ValueError("it is not a certificate")
        names = (_items(each) for _, group in _items(subject[1]) for _, each in _items(group))
        name = next((each[1][1] for each in names if each[0][1] == _COMMON_NAME), b"")
        lists = (_items(_items(content)[0][1]) for tag, content in rest if tag == _EXTENSIONS)
        extensions = (_items(each) for found in lists for _, each in found)
        is_authority = any(
            each[0][1] == _BASIC_CONSTRAINTS and _TRUE in _items(_items(each[-1][1])[0][1])
            for each in extensions
        )
    except IndexError:
        raise ValueError("it is not a certificate") from None
    serial = f"{int.from_bytes(number[1], 'big'):X}"
    id = f"{serial}-{hashlib.sha256(issuer[1]).hexdigest()[:16]}"
    return Identity(serial, id, name.decode(errors="replace"), is_authority)


def identify_pem(content: bytes) -> Identity:
    """Reads the first certificate in a PEM file, without checking it. Raises ValueError."""
    _, begin, rest = content.partition(b"-----BEGIN CERTIFICATE-----")
    if not begin:
        raise ValueError("it is not a certificate")
    return identify(base64.b64decode(rest.partition(b"-----END")[0]))


def _items(content: bytes) -> list[tuple[int, bytes]]:
    """Returns the tag and the content of each value in a run of DER values. Raises IndexError."""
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
