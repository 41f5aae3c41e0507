"""Describes the certificates in a file: which certificates they are, when they expire, and for which hosts."""

from __future__ import annotations

import contextlib
import hashlib
import ipaddress
import math
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from coordinator_common.revoked import identify_pem

if TYPE_CHECKING:
    from cryptography import x509

AUTHORITIES_MAX = 32
"""Only the newest so many of a file are reported."""
DAY_S = 86_400
WARN_S_MAX = 30 * DAY_S
WARN_SHARE = 0.2
"""Warnings begin when this share of a certificate's validity is left, but not earlier than `WARN_S_MAX`."""


@dataclass(frozen=True)
class Validity:
    """Times are in seconds since 1970; infinite: not known, as OpenSSL accepts some files that we can't read."""

    expires_s: float = math.inf
    warn_s: float = math.inf
    missing_host: str = ""
    """A host that the certificate should name, but does not."""
    authorities: tuple[str, ...] = ()
    """The labels of those in a file of authorities, the oldest first; for a chain, of those that have signed it."""
    id: str = ""
    """That of the first certificate of a chain."""


def validity_of_chain(file: Path, host: str = "", trusted: Iterable[Path] = ()) -> Validity:
    """Reads a certificate with its intermediate authorities, which ends with the first of them that expires.

    `trusted`: files of authorities, among which its signer is looked for.
    """
    from cryptography.hazmat.primitives.serialization import Encoding

    chain = _read(file)
    if not chain:
        return Validity()
    missing = "" if not host or _names(chain[0], host) else host
    signers = tuple(
        label_of(authority)
        for each in trusted
        for authority in _read(each)
        if any(is_signed_by(link, authority) for link in chain)
    )
    id = identify_pem(chain[0].public_bytes(Encoding.PEM)).id
    return Validity(*min(map(_times, chain)), missing, signers, id)


def validity_of_authorities(file: Path) -> Validity:
    """Reads trusted authorities, which end with the last of them: the file may still have one that was replaced."""
    found = sorted(_read(file), key=lambda each: each.not_valid_before_utc)
    labels = tuple(dict.fromkeys(map(label_of, found)))[-AUTHORITIES_MAX:]
    return Validity(*max(map(_times, found), default=(math.inf, math.inf)), authorities=labels)


def completed_chain(file: Path, authorities: Path) -> bytes:
    """Returns a single certificate followed by its issuers, in PEM; empty: there is nothing to add."""
    from cryptography.hazmat.primitives.serialization import Encoding

    chain, known = _read(file), _read(authorities)
    if len(chain) != 1:
        return b""
    while found := [each for each in known if each not in chain and is_signed_by(chain[-1], each)]:
        chain.append(max(found, key=_times))
    return b"".join(each.public_bytes(Encoding.PEM) for each in chain) if chain[1:] else b""


def label_of(authority: x509.Certificate) -> str:
    """Returns a text by which people and members tell authorities apart."""
    from cryptography import x509

    names = authority.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    mark = hashlib.sha256(authority.tbs_certificate_bytes).hexdigest()[:8]
    return f"{str(names[0].value)[:64] if names else 'authority'} ({mark})"


def is_signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Returns whether an authority has signed a certificate itself."""
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

    with contextlib.suppress(ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        certificate.verify_directly_issued_by(authority)
        return True
    return False


def _read(file: Path) -> list[x509.Certificate]:
    from cryptography import x509  # slow to import, and not needed without TLS

    try:
        return x509.load_pem_x509_certificates(file.read_bytes())
    except (OSError, ValueError, x509.InvalidVersion):
        return []


def _times(certificate: x509.Certificate) -> tuple[float, float]:
    begins_s = certificate.not_valid_before_utc.timestamp()
    expires_s = certificate.not_valid_after_utc.timestamp()
    return expires_s, expires_s - min(WARN_S_MAX, WARN_SHARE * (expires_s - begins_s))


def _names(certificate: x509.Certificate, host: str) -> bool:
    """Returns whether clients accept a certificate for a host (RFC 9525, sections 6.3 and 6.4)."""
    from cryptography import x509

    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        names = x509.SubjectAlternativeName(())
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return True
    try:
        return ipaddress.ip_address(host) in names.get_values_for_type(x509.IPAddress)
    except ValueError:
        # OpenSSL still takes the common name of a certificate without DNS names.
        common = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        patterns = names.get_values_for_type(x509.DNSName) or [str(each.value) for each in common]
        return _matches(patterns, host)


def _matches(patterns: Iterable[str], host: str) -> bool:
    host = host.lower().removesuffix(".")
    return not {host, f"*.{host.partition('.')[2]}"}.isdisjoint(map(str.lower, patterns))
