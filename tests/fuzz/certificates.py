"""Fuzz target: certificates in DER and PEM, compared with the package `cryptography`.

Our parser may accept what `cryptography` refuses, because OpenSSL decides whether a certificate is well-formed. It may
also refuse more. If both accept a certificate, every field must agree.
"""

import contextlib
import hashlib
import random
import ssl
import warnings
from typing import Any

from cryptography import x509
from cryptography.x509 import ExtendedKeyUsageOID, NameOID

from coordinator_common.certificates import revoked
from coordinator_common.certificates.chains import Authorities, fault_of, spell_time
from coordinator_common.certificates.x509 import Certificate, Name, parse, parse_pem
from tests.fuzz.target import Target
from tests.support.odd_certificates import TELETEX, random_certificate, value

_REFUSALS = (
    ValueError,
    TypeError,
    KeyError,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)
"""What `cryptography` raises for a certificate that it can't read."""


def check_certificate(content: bytes) -> None:
    parse_pem(content)
    with contextlib.suppress(ValueError):
        revoked.identify_pem(content)
    pem = ssl.DER_cert_to_PEM_cert(content).encode()
    try:
        ours = parse(content)
    except ValueError:
        assert not parse_pem(pem)
        return
    assert parse_pem(pem) == [ours]
    assert revoked.identify_pem(pem).id == ours.id
    assert Authorities([ours]).extended([ours]) == [ours]
    fault_of([ours, ours], ("server", "client"))
    spell_time(ours.begins_s), spell_time(ours.expires_s)
    try:
        expected = expected_fields(content)
    except _REFUSALS:
        return
    assert_fields(ours, expected)


def assert_fields(ours: Certificate, expected: dict[str, Any]) -> None:
    """Compares a certificate with the result of `expected_fields`."""
    for field, theirs in expected.items():
        found = getattr(ours, field)
        if field == "public_key":
            found, theirs = value(0x30, found) in theirs, True
        assert found == theirs, f"{field}: {found!r} instead of {theirs!r}"


def expected_fields(der: bytes) -> dict[str, Any]:
    """Returns the fields of a `Certificate` as `cryptography` reads them, or raises one of its errors.

    The entry `public_key` has the signed bytes that contain the key, because `cryptography` would encode it anew.
    """
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        theirs = x509.load_der_x509_certificate(der)
        serial, subject, issuer = theirs.serial_number, theirs.subject, theirs.issuer
        extensions = {type(each.value): each.value for each in theirs.extensions}
    found: Any = extensions.get
    names = [_text(each) for each in subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    hosts, addresses = (
        [each.value for each in found(x509.SubjectAlternativeName, ()) if isinstance(each, kind)]
        for kind in (x509.DNSName, x509.IPAddress)
    )
    if not all(hasattr(each, "packed") for each in addresses):
        raise ValueError("a network is not an address")
    own_id, issuer_id = found(x509.SubjectKeyIdentifier), found(x509.AuthorityKeyIdentifier)
    usage, extended = found(x509.KeyUsage), found(x509.ExtendedKeyUsage)
    oids = {"server": ExtendedKeyUsageOID.SERVER_AUTH, "client": ExtendedKeyUsageOID.CLIENT_AUTH}
    allowed = tuple(each for each in oids if extended is None or oids[each] in extended)
    signs = usage is None or usage.digital_signature or usage.key_agreement
    # An id has the bytes of a negative serial number, without a sign.
    unsigned = serial if serial >= 0 else serial + 256 ** ((~serial).bit_length() // 8 + 1)
    mark = hashlib.sha256(theirs.tbs_certificate_bytes).hexdigest()[:8]
    fields = {
        "serial": serial,
        "name": names[-1] if names else "",
        "subject": _comparable(subject),
        "issuer": _comparable(issuer),
        "public_key": theirs.tbs_certificate_bytes,
        "begins_s": theirs.not_valid_before_utc.timestamp(),
        "expires_s": theirs.not_valid_after_utc.timestamp(),
        "is_authority": found(x509.BasicConstraints, x509.BasicConstraints(False, None)).ca,
        "purposes": tuple(
            each for each in allowed if signs or (each == "server" and usage.key_encipherment)
        ),
        "purposes_as_issuer": allowed if usage is None or usage.key_cert_sign else (),
        "key_id": own_id.digest if own_id else b"",
        "issuer_key_id": (issuer_id and issuer_id.key_identifier) or b"",
        "hosts": tuple(hosts or names),
        "addresses": tuple(each.packed for each in addresses),
        "label": f"{names[0][:64] if names else 'authority'} ({mark})",
    }
    if not all(each.isascii() for each in hosts):
        # A DNS name must be in ASCII, so no encoding is right for other bytes.
        del fields["hosts"]
    if (encoded := issuer.public_bytes()) in der:
        content = encoded[2 + max(encoded[1] - 0x80, 0) :]
        fields["id"] = f"{unsigned:X}-{hashlib.sha256(content).hexdigest()[:16]}"
    return fields


def _text(attribute: x509.NameAttribute[Any]) -> str:
    text = attribute.value
    if attribute._type.value == TELETEX and not text.isascii():
        raise ValueError("`cryptography` reads this type as UTF-8, but we follow OpenSSL's Latin-1")
    return text if isinstance(text, str) else text.decode(errors="replace")


def _comparable(name: x509.Name) -> Name:
    def plain(each: x509.NameAttribute[Any]) -> tuple[bytes, str]:
        return _encoded(each.oid.dotted_string), " ".join(_text(each).lower().split())

    return tuple(each for group in name.rdns for each in sorted(map(plain, group)))


def _encoded(dotted: str) -> bytes:
    """Returns the content of an OID in DER (X.690, section 8.19)."""
    first, second, *rest = map(int, dotted.split("."))
    return bytes(
        (number >> shift) & 0x7F | (0x80 if shift else 0)
        for number in (40 * first + second, *rest)
        for shift in reversed(range(0, number.bit_length() or 1, 7))
    )


def seeds() -> list[bytes]:
    found = [random_certificate(random.Random(seed)) for seed in range(24)]
    return [*found, "".join(map(ssl.DER_cert_to_PEM_cert, found[:2])).encode()]


TARGETS = [Target("certificate", check_certificate, seeds)]
