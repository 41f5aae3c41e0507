"""Mistakes in renewed certificate files are refused or logged, with their cause."""

import subprocess

import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)
from structlog.testing import capture_logs

from coordinator.consensus.encryption import PeerTls
from coordinator.errors import ConfigError
from coordinator.net.encryption import Encryption
from tests.support.certificates import needs_openssl
from tests.support.company import NAMES, Issued, install
from tests.unit.certificates.samples import ANN, LIST, LIST_IN_DER, NODE, OTHER, OURS, ROOT


def reload_error(tls):
    tls.renew(force=True)
    return tls.validities[0].reload_error


@pytest.mark.parametrize(
    ("content", "words"),
    [(LIST_IN_DER, "openssl crl -inform DER"), (b"<!DOCTYPE html>\n<p>502</p>\n", "an HTML page")],
    ids=["DER", "HTML"],
)
def test_a_list_that_is_not_pem_lets_nobody_back_in(tmp_path, content, words):
    encryption = Encryption(*install(tmp_path, [NODE], OURS, LIST))
    files = install(tmp_path, [NODE], OURS, content)
    assert words in reload_error(encryption)
    refusal = encryption.refusal_of_call(ANN.pem, "ipv4:127.0.0.1:1", resumed=False)
    assert refusal == "its certificate 'ann' (serial number A1B2) is revoked"
    with capture_logs() as lines:
        restarted = Encryption(*files)
    assert words in lines[0]["reason"]
    assert not reload_error(restarted)


def test_text_between_blocks_is_fine(tmp_path):
    encryption = Encryption(*install(tmp_path, [NODE], OURS))
    text = "# Főtanúsítvány <html>\r\nBag Attributes\n\tlocalKeyID: 01 00\n".encode()
    install(tmp_path, [NODE], text, OURS, b"# M\xfcller\n", LIST, b"\x1a")
    assert not reload_error(encryption)


@pytest.mark.parametrize(("trusted", "lost"), [(OURS, ["Our CA"]), (OTHER, [])])
def test_the_log_counts_revocations_and_misses_the_list_of_a_trusted_authority(
    tmp_path, trusted, lost
):
    encryption = Encryption(*install(tmp_path, [NODE], OURS, LIST))
    with capture_logs() as lines:
        assert not encryption.renew()
        install(tmp_path, [NODE], trusted)
        assert encryption.renew()
    assert [each["revocations"] for each in lines if "revocations" in each] == [1, 0]
    assert [each["authority"] for each in lines if each["log_level"] == "warning"] == lost


@pytest.mark.parametrize(
    ("shown", "words"),
    [
        ([NODE, OTHER], "none of the certificates after 'n1' has issued it"),
        ([NODE, Issued("Our CA", ROOT)], "none of the certificates after"),
        ([Issued("n1", OURS, names=NAMES[1:]), OURS], "no longer names 127.0.0.1"),
    ],
)
def test_a_renewal_that_locks_out_clients_takes_a_restart(tmp_path, shown, words):
    encryption = Encryption(*install(tmp_path, [NODE, OURS], OURS), host="127.0.0.1")
    files = install(tmp_path, shown, OURS)
    assert words in reload_error(encryption)
    assert not reload_error(Encryption(*files, host="127.0.0.1"))


def test_a_public_certificate_need_not_name_a_private_address(tmp_path):
    encryption = Encryption(*install(tmp_path, [NODE, OURS], OURS), host="127.0.0.1")
    public = Issued("Public CA", Issued("Public Root CA"))
    install(tmp_path, [Issued("n1", public, names=NAMES[1:2]), public], OURS)
    assert encryption.renew() and encryption.validities[0].missing_host


def test_the_log_says_which_port_refuses_a_shared_file(tmp_path):
    files = install(tmp_path, [NODE], OURS)
    ports = Encryption(*files), PeerTls("n1", *files)
    install(tmp_path, [Issued("n1", OURS, only="SERVER_AUTH")], OURS)
    with capture_logs() as lines:
        assert [each.renew() for each in ports] == [True, False]
    said = {each["setting"]: each["log_level"] for each in lines}
    assert said == {"tls_cert_file": "info", "peer_tls_cert_file": "warning"}
    with pytest.raises(ConfigError, match="'n1' does not allow client authentication"):
        PeerTls("n1", *files)


BROKEN = {
    "put the node's certificate first": ("own.pem", OURS.pem + NODE.pem),
    "own.pem lacks a line break": ("own.pem", NODE.pem.strip() + OURS.pem),
    "openssl pkey -inform DER": (
        "own.key",
        NODE.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()),
    ),
    "own.key is encrypted": (
        "own.key",
        NODE.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"x")),
    ),
    "its X509 CRL block has no END line": ("ca.pem", OURS.pem + LIST[:150]),
    "ca.pem is damaged": ("ca.pem", OURS.pem + ROOT.pem[:40] + ROOT.pem[80:]),
}


@pytest.mark.parametrize("words", BROKEN)
def test_a_broken_file_is_explained(tmp_path, words):
    files = install(tmp_path, [NODE, OURS], OURS)
    encryption = Encryption(*files)
    name, content = BROKEN[words]
    (tmp_path / name).write_bytes(content)
    assert words in reload_error(encryption)
    with pytest.raises(ConfigError, match=words):
        Encryption(*files)


@needs_openssl
def test_a_short_key_is_explained(tmp_path):
    command = "openssl req -x509 -newkey rsa:1024 -nodes -subj /CN=n1 -keyout n1.key -out n1.pem"
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    with pytest.raises(ConfigError, match="at least 2048 bits"):
        Encryption(tmp_path / "n1.pem", tmp_path / "n1.key")
