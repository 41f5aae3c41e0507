"""The fields of unusual certificates, and the ids and labels that release 0.8.0 has given them."""

import hashlib
import random
import ssl

import pytest

from coordinator_common.certificates import revoked
from coordinator_common.certificates.x509 import fault_of_pem, parse, parse_pem, why_unreadable
from tests.support import odd_certificates as odd
from tests.support.odd_certificates import attribute, certificate, key, name, named, value

MISTAKES = {
    "latin-1": ((), name([attribute(odd.COMMON_NAME, "café", odd.TELETEX)])),
    "default": ([odd.extension(19, value(0x30, value(0x01, b"\0")))], None),
    "twice": ([odd.AUTHORITY] * 2, None),
}
"""Extensions and subjects that break RFC 5280."""


def plain(*extensions, subject=None, **fields):
    return certificate(subject or named("ann"), key(1), named("CA"), key(0), extensions, **fields)


def pem(der):
    return ssl.DER_cert_to_PEM_cert(der).encode()


def test_the_fields_are_those_of_release_0_8_0():
    # The RSA keys are random, so the fields that depend on a key are left out.
    names = "id name serial begins_s expires_s is_authority is_root purposes purposes_as_issuer hosts addresses"
    found = (parse(odd.random_certificate(random.Random(seed))) for seed in range(200))
    fields = [tuple(getattr(each, name) for name in names.split()) for each in found]
    assert hashlib.sha256(repr(fields).encode()).hexdigest()[:16] == "43d671319c2359ea"


@pytest.mark.parametrize(
    ("serial", "id", "mark"),
    [
        (1, "1", "2a139a29"),
        (0, "0", "c5890e1b"),
        (-5, "FB", "66b62617"),
        (-129, "FF7F", "e839c28d"),
    ],
)
def test_ids_and_labels_are_those_of_release_0_8_0(serial, id, mark):
    found = parse(plain(serial=serial))
    assert (found.serial, found.id, found.label) == (
        serial,
        f"{id}-ae5888f07bfd453d",
        f"ann ({mark})",
    )


def test_a_teletex_string_is_read_as_openssl_reads_it():
    both = name([attribute(odd.COMMON_NAME, "cafÃ©", odd.TELETEX)])
    found = parse(certificate(both, key(0), both, key(0)))
    assert (found.id, found.label) == ("1-758285f0ba4b36e8", "cafÃ© (4172a566)")


@pytest.mark.parametrize("kind", odd.KEY_KINDS)
def test_versions_of_a_certificate_have_the_same_key(kind):
    first, second, other = (
        parse(certificate(named("CA"), key(number, kind), named("CA"), key(0), serial=serial))
        for number, serial in ((0, 1), (0, 2), (1, 1))
    )
    assert first.is_version_of(second) and not first.is_version_of(other)


@pytest.mark.parametrize("tag", [odd.UTF8, odd.UNIVERSAL, odd.BMP])
def test_encoding_case_and_spaces_do_not_matter_in_a_name(tag):
    spellings = (
        name([attribute(odd.COMMON_NAME, " OUR  café ", tag)]),
        named("our café"),
        named("ourcafé"),
    )
    spelled, same, other = (parse(plain(subject=each)).subject for each in spellings)
    assert spelled == same != other


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_certificate_that_only_openssl_reads_is_named(mistake):
    extensions, subject = MISTAKES[mistake]
    content = pem(plain()) + pem(plain(*extensions, subject=subject))
    assert len(parse_pem(content)) == 1 and not fault_of_pem(pem(plain()))
    assert fault_of_pem(content).startswith("certificate 2: it is not a certificate that follows")
    assert "RFC 5280" in why_unreadable("a.pem", content)
    assert why_unreadable("a.pem", b"text") == "a.pem is not a certificate in PEM"


@pytest.mark.parametrize("serial", [1, 0xF, 0x80, 0xABC, 0xFF00, 1 << 63, (1 << 160) - 1])
def test_a_certificate_is_revoked_by_the_serial_number_that_openssl_prints(serial):
    found = revoked.identify_pem(pem(plain(serial=serial)))
    printed = serial.to_bytes((serial.bit_length() + 7) // 8).hex(":")
    assert revoked.ID.fullmatch(found.id)
    assert revoked.is_among(found.id, {f"{revoked.serial_number(printed):X}"})
    assert not revoked.is_among(found.id, {f"{serial:X}0"})


def test_an_id_depends_on_the_issuer_but_not_on_the_signature():
    one, again = parse(plain()), parse(plain())
    other = parse(certificate(named("ann"), key(1), named("Other CA"), key(0)))
    assert one.der != again.der and revoked.is_among(again.id, {one.id})
    assert not revoked.is_among(other.id, {one.id})


@pytest.mark.parametrize(
    ("issuer", "bits", "revocable"), [("Root", 57, True), ("Root", 56, False), ("CA", 57, False)]
)
def test_only_an_intermediate_with_a_long_number_is_revocable(issuer, bits, revocable):
    der = certificate(named("CA"), key(0), named(issuer), key(0), serial=1 << bits - 1)
    assert revoked.is_revocable_issuer(parse(der)) is revocable


def test_a_truncated_certificate_is_refused():
    whole = plain(odd.AUTHORITY)
    for size in range(len(whole)):
        with pytest.raises(ValueError, match="not a certificate"):
            parse(whole[:size])


def test_a_serial_number_must_be_an_integer():
    with pytest.raises(ValueError, match="not a certificate"):
        parse(plain(serial=0x1234).replace(b"\x02\x02\x12\x34", b"\x04\x02\x12\x34", 1))


def test_a_file_may_have_damaged_blocks_and_trust_settings():
    der, settings = plain(), value(0x30, value(0x30))
    trusted = pem(der + settings).replace(b" CERTIFICATE", b" TRUSTED CERTIFICATE")
    first, second = parse_pem(pem(der[:-1]) + trusted + pem(der))
    assert (first.der, second.der) == (der + settings, der) and first.label == second.label
