"""Our parser reads generated certificates as `cryptography` does. SEED=5 repeats seed 5."""

import os
import random
import ssl

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from coordinator_common.certificates import revoked
from coordinator_common.certificates.x509 import first_value, parse, parse_name, parse_pem
from tests.fuzz.certificates import assert_fields, expected_fields
from tests.support import odd_certificates as odd
from tests.support.odd_certificates import attribute, certificate, key, name, named, value

SEED = int(os.environ.get("SEED") or random.randrange(1 << 32))


def plain(*extensions, subject=None, **fields):
    return certificate(subject or named("ann"), key(1), named("CA"), key(0), extensions, **fields)


def pem(der):
    return ssl.DER_cert_to_PEM_cert(der).encode()


@pytest.mark.parametrize(
    ("first", "count"),
    [(0, 30), pytest.param(SEED, 600, marks=pytest.mark.ci)],
    ids=["fixed", "new"],
)
def test_every_field_agrees(first, count):
    print(f"SEED={first}")
    for seed in range(first, first + count):
        der = odd.random_certificate(random.Random(seed))
        ours = parse(der)
        try:
            expected = expected_fields(der)
        except ValueError:
            # Some versions of `cryptography` refuse such serial numbers, although OpenSSL accepts them.
            assert ours.serial <= 0, seed
        else:
            assert_fields(ours, expected)


@pytest.mark.parametrize("kind", odd.KEY_KINDS)
def test_each_kind_of_key_is_read(kind):
    der = certificate(named("CA"), key(0, kind), named("CA"), key(0, kind))
    theirs = x509.load_der_x509_certificate(der)
    theirs.verify_directly_issued_by(theirs)
    public = theirs.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    assert value(0x30, parse(der).public_key) == public


@pytest.mark.parametrize("tag", [odd.UTF8, odd.TELETEX, odd.UNIVERSAL, odd.BMP])
def test_encoding_case_and_spaces_do_not_matter_in_a_name(tag):
    spelled = name([attribute(odd.COMMON_NAME, " OUR  café ", tag)])
    assert parse_name(spelled) == parse_name(named("our café")) != parse_name(named("ourcafé"))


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
    assert first_value(first.der) == second.der == der and first.label == second.label
