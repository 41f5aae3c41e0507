"""Reads the certificate revocation lists (CRLs) in the CA file, and checks certificates against them.

OpenSSL could do this check itself. But it would then refuse all certificates of a CA that has no list, or an expired
list, which would make it very hard to replace a CA.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from coordinator.errors import ConfigError

if TYPE_CHECKING:
    from cryptography import x509

LIST = re.compile(rb"-----BEGIN X509 CRL-----.*?-----END X509 CRL-----\s*", re.DOTALL)


class Revocations:
    """The lists of all authorities in a file."""

    def __init__(self, lists: Iterable[x509.CertificateRevocationList] = ()) -> None:
        self._lists = tuple(lists)

    def include(self, certificate: bytes | None) -> bool:
        """Returns whether a certificate, in DER, is revoked."""
        if not self._lists or not certificate:
            return False
        from cryptography import x509

        found = x509.load_der_x509_certificate(certificate)
        return any(
            each.issuer == found.issuer
            and each.get_revoked_certificate_by_serial_number(found.serial_number) is not None
            for each in self._lists
        )

    def __bool__(self) -> bool:
        """Whether there are any lists."""
        return bool(self._lists)


def read_revocations(authorities: Path) -> Revocations:
    """Reads the lists in a file of authorities. Raises ConfigError."""
    try:
        content = authorities.read_bytes()
    except OSError as error:
        raise ConfigError(f"can't read {authorities}: {error.strerror}") from None
    found = LIST.findall(content)
    if not found:
        return Revocations()
    from cryptography import x509  # slow to import

    try:
        lists = [x509.load_pem_x509_crl(each) for each in found]
        issuers = x509.load_pem_x509_certificates(content)
        for each in lists:
            if not any(has_signed(issuer, each) for issuer in issuers):
                raise ConfigError(
                    f"{authorities} has a revocation list of {each.issuer.rfc4514_string()}, but not this authority"
                )
    except (ValueError, x509.InvalidVersion) as error:
        raise ConfigError(f"can't read the revocation lists in {authorities}: {error}") from None
    return Revocations(lists)


def has_signed(issuer: x509.Certificate, listed: x509.CertificateRevocationList) -> bool:
    """Returns whether a list is that of an authority."""
    if issuer.subject != listed.issuer:
        return False
    try:
        return listed.is_signature_valid(issuer.public_key())  # type: ignore[arg-type]  # others raise TypeError
    except TypeError:
        return False
