"""Encrypted connections: the files that are accepted. tests/cluster/test_tls.py has real connections."""

import socket
import ssl
import subprocess
import threading
from contextlib import nullcontext, suppress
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


@pytest.mark.full
@needs_openssl
def test_a_node_that_the_ca_file_revokes_is_refused(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    stolen, kept = (authority.issue(name, "127.0.0.1") for name in ("stolen", "kept"))
    authority.revoke(stolen[0])

    def serve(listener: socket.socket, pair: tuple[Path, Path]) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*pair)
        while True:
            try:
                connection = listener.accept()[0]
            except OSError:
                return
            with suppress(OSError), connection:
                context.wrap_socket(connection, server_side=True).close()

    for pair in stolen, kept:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(10)
            threading.Thread(target=serve, args=(listener, pair), daemon=True).start()
            address, tls = listener.getsockname(), Tls(authority.file)
            with (
                pytest.raises(ssl.SSLError, match="revoked") if pair is stolen else nullcontext(),
                socket.create_connection(address) as plain,
            ):
                secured(tls).context.get().wrap_socket(plain, server_hostname=address[0]).close()
            with (
                coordinator_client.connect(
                    f"127.0.0.1:{address[1]}", tls=tls, timeout_s=2
                ) as client,
                pytest.raises(coordinator_client.Unavailable) as refused,
            ):
                client.get("/a")
            assert ("revoked" in str(refused.value)) == (pair is stolen)
