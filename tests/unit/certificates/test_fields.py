"""The fields of the certificates that our own CA issues, and when a client loads the package that reads them."""

import hashlib
import subprocess
import sys

import pytest
from cryptography import x509

from coordinator.tools.certs.authority import Use, create_authority
from coordinator.tools.certs.folder import AUTHORITY, CertificateFolder
from coordinator_common.certificates.x509 import parse_pem

LOAD = """
import sys
from coordinator_common.certificates.tls import Tls, fault_of_own_certificate, secured
secured(Tls())
assert "cryptography" not in sys.modules
tls = Tls(cert_file=sys.argv[1], key_file=sys.argv[2], ca_file=sys.argv[3])
context = secured(tls).context
before = set(sys.modules)
context.get(force=True)
assert not fault_of_own_certificate(tls)
assert set(sys.modules) == before, set(sys.modules) - before
"""


@pytest.fixture
def files(tmp_path):
    folder = CertificateFolder(tmp_path)
    folder.store(AUTHORITY, create_authority(10), replace=True)
    issued = folder.authority().issue(Use.NODE, "n1", ["n1.example", "::1"], 5)
    folder.store("n1", issued, replace=True)
    return folder.pair("n1").certificate, folder.pair("n1").key, folder.pair(AUTHORITY).certificate


def test_the_fields(files):
    (own,), (authority,) = (parse_pem(file.read_bytes()) for file in files[::2])
    theirs = x509.load_der_x509_certificate(authority.der)
    mark = hashlib.sha256(theirs.tbs_certificate_bytes).hexdigest()[:8]
    assert authority.label == f"{authority.name} ({mark})"
    key_id = theirs.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest
    assert own.issuer_key_id == authority.key_id == key_id
    assert (own.hosts, own.addresses) == (("n1.example",), (bytes(15) + b"\x01",))


@pytest.mark.ci
def test_a_client_imports_cryptography_for_its_files_and_not_in_the_background(files):
    subprocess.run([sys.executable, "-c", LOAD, *files], check=True, timeout=60)
