"""Tests certificate revocation lists (CRLs) in the CA file."""

import ssl
import subprocess

import pytest

from coordinator.errors import ConfigError
from coordinator_common.certificates.revocation import readable_revocations
from coordinator_common.certificates.x509 import parse_pem
from tests.support.certificates import Authority, needs_openssl

pytestmark = needs_openssl


def parsed(certificate):
    return parse_pem(certificate.read_bytes())[0]


def read_revocations(file):
    revocations, fault = readable_revocations(file.read_bytes(), file)
    if fault:
        raise ConfigError(fault)
    return revocations


@pytest.fixture
def two(tmp_path):
    """Two authorities, each with the certificates of ann and bob."""
    found = []
    for name in ("one", "two"):
        folder = tmp_path / name
        folder.mkdir()
        authority = Authority(folder)
        found.append((authority, *(authority.certify("user", n)[0] for n in ("ann", "bob"))))
    return found


def test_each_authority_revokes_its_own(two, tmp_path):
    (one, ann, bob), (other, other_ann, _) = two
    assert not read_revocations(one.file)
    one.revoke(ann)
    both = tmp_path / "both.pem"
    both.write_bytes(one.file.read_bytes() + other.file.read_bytes())
    found = read_revocations(both)
    # A CA without a CRL has revoked no certificate.
    assert [found.include(parsed(each)) for each in (ann, bob, other_ann)] == [True, False, False]
    one.revoke(bob)
    found = read_revocations(one.file)
    assert found.include(parsed(ann)) and found.include(parsed(bob))
    # The file is still valid as a file of authorities, also for other programs.
    ssl.create_default_context(cafile=one.file)
    command = ["openssl", "verify", "-crl_check", "-x509_strict", "-CAfile", one.file, ann]
    assert "revoked" in subprocess.run(command, capture_output=True, text=True).stderr


def test_only_certificates_of_the_authority_can_be_revoked(two):
    (one, _, _), (_, other_ann, _) = two
    with pytest.raises(ConfigError, match="another authority signed it"):
        one.revoke(other_ann)


def test_unusable_lists_are_refused(two):
    (one, ann, _), (other, _, _) = two
    one.revoke(ann)
    certificate, _, listed = one.file.read_text().partition("-----BEGIN X509 CRL")
    listed = f"-----BEGIN X509 CRL{listed}"
    other.file.write_text(other.file.read_text() + listed)
    with pytest.raises(ConfigError, match="but not this authority"):
        read_revocations(other.file)
    lines = listed.splitlines()
    one.file.write_text("\n".join((certificate, lines[0], lines[2], lines[-1])))
    with pytest.raises(ConfigError, match="can't read the revocation lists"):
        read_revocations(one.file)
