"""Describes the certificates in a file: which certificates they are, when they expire, and for which hosts."""

from __future__ import annotations

import contextlib
import ipaddress
import math
import time
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from coordinator_common.certificates.chains import Authorities, Chain, as_sent
from coordinator_common.certificates.revoked import is_revocable_issuer
from coordinator_common.certificates.x509 import Certificate, comparable, parse

if TYPE_CHECKING:
    from cryptography import x509

AUTHORITIES_MAX = 32
"""The maximum number of authorities that are reported for a file. The newest ones are chosen."""
DAY_S = 86_400
WARN_S_MAX = 30 * DAY_S
WARN_SHARE = 0.2
"""Warnings begin when this fraction of the validity period is left, but at most `WARN_S_MAX` before the expiry."""


@dataclass(frozen=True)
class Validity:
    """The status of one file of certificates.

    Times are in seconds since 1970. They are infinite if unknown, as OpenSSL accepts some files that we can't parse.
    """

    expires_s: float = math.inf
    warn_s: float = math.inf
    missing_host: str = ""
    """A host that the certificate should name, but does not."""
    authorities: tuple[str, ...] = ()
    """The `Certificate.label` of each CA, oldest first.

    For a CA file, all its CAs are listed. For a node's certificate, the CAs that signed its chain are listed.
    """
    id: str = ""
    """The `Certificate.id` of the first certificate of a chain."""
    revoked: bool = False
    issuer_ids: tuple[str, ...] = ()
    expiring_authority: str = ""
    parents: tuple[str, ...] = ()
    intermediates: tuple[str, ...] = ()
    fault: str = ""
    reload_error: str = ""
    """`ExamineResponse` in cluster.proto describes the fields from `revoked` to `reload_error`."""

    def limited_by(self, authorities: Iterable[Certificate]) -> Validity:
        """Returns a copy whose expiry is the earliest among `self` and the CAs in `authorities`."""
        dates = [(*_times(each), each.name[:64] or "authority") for each in authorities]
        dates.append((self.expires_s, self.warn_s, self.expiring_authority))
        expires_s, warn_s, name = min(dates)
        return replace(self, expires_s=expires_s, warn_s=warn_s, expiring_authority=name)


def validity_of_chain(own: Chain, authorities: Authorities, host: str = "") -> Validity:
    """Describes a node's certificate. The expiry is the earliest in its chain, including CAs from the CA file."""
    if not own:
        return Validity()
    chain = authorities.extended(authorities.chain_of(own))
    issuers = dict.fromkeys([*as_sent(own)[1:], *chain[1:]])
    first = min([*authorities.needed_of(own), *chain], key=lambda each: each.expires_s)
    named = not host or _names(own[0], host)
    return Validity(
        *_times(first),
        missing_host="" if named else host,
        authorities=_labels(_signers(chain, authorities)),
        id=own[0].id,
        issuer_ids=tuple(each.id for each in issuers if is_revocable_issuer(each)),
        expiring_authority="" if first is own[0] else first.name[:64] or "authority",
        intermediates=_labels(each for each in issuers if not each.is_root),
    )


def validity_of_authorities(authorities: Authorities, own: Chain = ()) -> Validity:
    """Describes a CA file.

    The reported expiry is the earliest among the CAs in use. If no CA is in use, it is the latest expiry in the file.

    The CAs in the chain of the node's `own` certificate count as in use. So does each valid intermediate CA; if it has
    several certificates, the one that expires last counts. If no intermediate is valid, the intermediate with the
    latest expiry counts. Other CAs don't count, because they may be old CAs that were left in the file after being
    replaced.
    """
    found, now_s = sorted(authorities.certificates, key=_times), time.time()
    intermediates = [each for each in found if each.is_authority and not each.is_root]
    roots = [each for each in found if each.is_authority and each.is_root]
    newest = {each.subject: each for each in intermediates if each.is_valid_at(now_s)}
    issuing = list(newest.values()) or intermediates[-1:]
    in_use = [link for each in issuing for link in authorities.extended([each])]
    in_use += [each for each in authorities.extended(authorities.chain_of(own)) if each in found]
    parents = _signers(intermediates, authorities)
    if replace(authorities, certificates=[*roots, *intermediates]).rootless:
        # The file lacks the issuer of some intermediate CA, so its chain can't be followed. Report every root CA as an
        # issuer of intermediates (`parents`), because the chain could lead to any of them.
        parents += roots
    return Validity(
        authorities=_labels(authorities.certificates),
        parents=_labels(parents),
        intermediates=_labels(intermediates),
    ).limited_by([*found[-1:], *in_use])


def _signers(signed: Chain, authorities: Authorities) -> list[Certificate]:
    """Returns the authorities that have signed any certificate in `signed`."""
    return [
        each
        for each in authorities.certificates
        if any(authorities.links(link, each) for link in signed)
    ]


def _labels(authorities: Iterable[Certificate]) -> tuple[str, ...]:
    ordered = sorted(dict.fromkeys(authorities), key=lambda each: each.begins_s)
    return tuple(each.label for each in ordered[-AUTHORITIES_MAX:])


def label_of(authority: x509.Certificate) -> str:
    """Returns the `Certificate.label` of an authority."""
    from cryptography.hazmat.primitives.serialization import Encoding

    return parse(authority.public_bytes(Encoding.DER)).label


def is_signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Returns whether an authority is the direct issuer of a certificate, by verifying the signature."""
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric import dsa, ec, ed448, ed25519, padding, rsa

    # Avoid `verify_directly_issued_by` where possible: unlike OpenSSL, it requires that the issuer's name is encoded
    # identically in both certificates.
    with contextlib.suppress(ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        if comparable(certificate.issuer) != comparable(authority.subject):
            return False
        key, digest = authority.public_key(), certificate.signature_hash_algorithm
        signed = certificate.signature, certificate.tbs_certificate_bytes
        if isinstance(key, ed25519.Ed25519PublicKey | ed448.Ed448PublicKey):
            key.verify(*signed)
        elif digest and isinstance(key, rsa.RSAPublicKey):
            named = certificate.signature_algorithm_parameters
            key.verify(
                *signed, named if isinstance(named, padding.PSS) else padding.PKCS1v15(), digest
            )
        elif digest and isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(*signed, ec.ECDSA(digest))
        elif digest and isinstance(key, dsa.DSAPublicKey):
            key.verify(*signed, digest)
        else:
            certificate.verify_directly_issued_by(authority)
        return True
    return False


def warning_time_s(begins_s: float, expires_s: float) -> float:
    """Returns when a certificate with this validity is due for renewal."""
    return expires_s - min(WARN_S_MAX, WARN_SHARE * (expires_s - begins_s))


def _times(certificate: Certificate) -> tuple[float, float]:
    return certificate.expires_s, warning_time_s(certificate.begins_s, certificate.expires_s)


def _names(certificate: Certificate, host: str) -> bool:
    """Returns whether clients accept a certificate for a host (RFC 9525, sections 6.3 and 6.4)."""
    try:
        return ipaddress.ip_address(host).packed in certificate.addresses
    except ValueError:
        return _matches(certificate.hosts, host)


def _matches(patterns: Iterable[str], host: str) -> bool:
    host = host.lower().removesuffix(".")
    return not {host, f"*.{host.partition('.')[2]}"}.isdisjoint(map(str.lower, patterns))
