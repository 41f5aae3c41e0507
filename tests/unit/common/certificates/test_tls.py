"""Encrypted connections: the files that are accepted. tests/cluster/test_tls.py has real connections."""

import subprocess
from pathlib import Path
from typing import Any

import pytest

import coordinator_client
from coordinator_client import InvalidArgument, Tls, aio
from coordinator_common.certificates.tls import _read, secured
from coordinator_common.grpc_options import CHANNEL_OPTIONS
from tests.support.certificates import Authority, needs_openssl
from tests.support.ports import NOWHERE


def test_from_the_environment() -> None:
    assert Tls.from_environment({}) is None
    assert (
        Tls.from_environment({"COORDINATOR_CACERT": "", "COORDINATOR_TLS_CERT_FILE": "x"}) is None
    )
    environment = {
        "COORDINATOR_CACERT": "ca",
        "COORDINATOR_CERT": "c",
        "COORDINATOR_KEY": "k",
        "COORDINATOR_SERVER_NAME": "n",
    }
    assert Tls.from_environment(environment) == Tls("ca", "c", "k", "n")


@pytest.mark.ci
@needs_openssl
def test_valid_files(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("somebody")
    assert secured(Tls()).options == CHANNEL_OPTIONS
    assert secured(Tls(authority.file, str(certificate), key)).options == CHANNEL_OPTIONS
    named = secured(Tls(authority.file, server_name="n1"))
    assert dict(named.options)["grpc.ssl_target_name_override"] == "n1"


@pytest.mark.ci
@needs_openssl
def test_unusable_files_are_refused(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("somebody")
    _, other = authority.issue("other")
    locked, text = tmp_path / "locked.key", tmp_path / "text.pem"
    lock = ("openssl", "ec", "-in", key, "-aes256", "-passout", "pass:x", "-out", locked)
    subprocess.run(lock, check=True, capture_output=True)
    text.write_text("no certificate")
    nothing = tmp_path / "nothing.pem"
    wrong: list[tuple[Any, str]] = [
        (Tls(cert_file=certificate), "`cert_file` and `key_file`"),
        (Tls(key_file=key), "`cert_file` and `key_file`"),
        (Tls(nothing), r"can't read .*nothing\.pem: No such file"),
        (Tls(str(nothing)), r"can't read .*nothing\.pem: No such file"),
        (Tls("a\0b"), "null"),
        (Tls(3), "3 is not the name of a file"),  # type: ignore[arg-type]  # on purpose
        (Tls(text), r"no certificate in PEM in .*text\.pem"),
        (Tls(None, nothing, key), r"can't read .*nothing\.pem"),
        (Tls(None, certificate, tmp_path), "Is a directory"),
        (Tls(None, certificate, other), r"somebody\.pem and .*other\.key are not a certificate"),
        (Tls(None, certificate, locked), "without a password"),
        (Tls(authority.file, server_name=3), "server_name is 3, not text"),  # type: ignore[arg-type]  # on purpose
        ("ca.pem", "tls is 'ca.pem', not a Tls"),
    ]
    for tls, words in wrong:
        for connect in (coordinator_client.connect, aio.connect):
            with pytest.raises(InvalidArgument, match=words):
                connect(NOWHERE, tls=tls)


def test_grpc_gets_files_without_a_byte_order_mark(tmp_path):
    (tmp_path / "ca.pem").write_bytes(b"\xef\xbb\xbf-----BEGIN")
    assert _read(tmp_path / "ca.pem") == b"-----BEGIN"
