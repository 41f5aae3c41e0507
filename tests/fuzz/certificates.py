"""Fuzz target: certificates in DER and PEM."""

import contextlib
import random
import ssl

from coordinator_common.certificates import revoked
from coordinator_common.certificates.chains import Authorities, fault_of, spell_time
from coordinator_common.certificates.x509 import fault_of_pem, parse, parse_pem
from tests.fuzz.target import Target
from tests.support.odd_certificates import random_certificate


def check_certificate(content: bytes) -> None:
    parse_pem(content)
    with contextlib.suppress(ValueError):
        revoked.identify_pem(content)
    pem = ssl.DER_cert_to_PEM_cert(content).encode()
    try:
        ours = parse(content)
    except ValueError:
        assert not parse_pem(pem) and fault_of_pem(pem)
        return
    assert parse_pem(pem) == [ours]
    assert revoked.identify_pem(pem).id == ours.id
    assert Authorities([ours]).extended([ours]) == [ours]
    fault_of([ours, ours], ("server", "client"))
    spell_time(ours.begins_s), spell_time(ours.expires_s)
    assert ours.is_version_of(ours)


def seeds() -> list[bytes]:
    found = [random_certificate(random.Random(seed)) for seed in range(24)]
    return [*found, "".join(map(ssl.DER_cert_to_PEM_cert, found[:2])).encode()]


TARGETS = [Target("certificate", check_certificate, seeds)]
