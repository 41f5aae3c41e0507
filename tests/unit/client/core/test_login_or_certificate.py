"""Whether a stored login or a context's certificate decides the user, in `coordctl` and in the library."""

import json
import socket
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from coordctl.options import Options
from coordinator_client import InvalidArgument, connect
from coordinator_client._transport.credentials import StoredTokens
from tests.support.company import Issued, install


@pytest.fixture
def endpoint():
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{silent.getsockname()[1]}"


@pytest.fixture(params=["coordctl", "library"])
def client_with(request, endpoint, tmp_path, monkeypatch):
    """Returns a function that makes a client whose context has a certificate with this common name."""
    monkeypatch.setenv("COORDINATOR_TOKENS", str(tmp_path / "tokens.json"))
    monkeypatch.setenv("COORDINATOR_CONTEXT", str(tmp_path))

    def client_with(name, **more):
        own = Issued("CA")
        subject = x509.Name.from_rfc4514_string(f"CN={name}" if name else "O=shop")
        now = datetime.now(UTC)
        made = x509.CertificateBuilder(
            own.name, subject, own.key.public_key(), 1, now, now + timedelta(days=1)
        )
        own.pem = made.sign(own.key, SHA256()).public_bytes(Encoding.PEM)
        files = dict(
            zip(
                ("cert_file", "key_file", "ca_file"),
                map(str, install(tmp_path, [own], own)),
                strict=True,
            )
        )
        context = {"endpoints": endpoint, **files, **more}
        (tmp_path / "context.json").write_text(json.dumps(context))
        return connect() if request.param == "library" else Options(**context).connect()

    return client_with


def store(endpoint, tmp_path, made_with):
    """Stores a login of ann. With None, it does so as 0.8.0 does, which records no certificate."""
    path = StoredTokens().store(
        [endpoint], "ann", "secret", 600_000, str(tmp_path / (made_with or ""))
    )
    if made_with is None:
        content = json.loads(path.read_text())
        del content["endpoints"][endpoint]["certificate"]
        path.write_text(json.dumps(content))


@pytest.mark.parametrize(
    ("made_with", "name", "more", "token"),
    [
        ("own.pem", "gate", {}, "secret"),
        ("other.pem", "root", {}, ""),
        ("other.pem", "root", {"user": "ann"}, "secret"),
        (None, "root", {"user": "ann"}, "secret"),
        (None, "ann", {}, "secret"),
        (None, "", {}, "secret"),
    ],
)
def test_a_clear_case_is_decided(client_with, endpoint, tmp_path, made_with, name, more, token):
    store(endpoint, tmp_path, made_with)
    with client_with(name, **more) as client:
        assert client._connection.login.token == token


def test_an_old_login_beside_another_name_is_refused(client_with, endpoint, tmp_path):
    store(endpoint, tmp_path, None)
    with pytest.raises(InvalidArgument, match=r"'ann'.*'root'.*coordctl login.*coordctl logout"):
        client_with("root")
    store(endpoint, tmp_path, "other.pem")
    with client_with("root") as client:
        assert not client._connection.login.token


@pytest.mark.parametrize(
    ("made_with", "token"), [("own.pem", "secret"), ("other.pem", ""), (None, "")]
)
def test_a_later_login_counts_only_for_its_certificate(
    client_with, endpoint, tmp_path, made_with, token
):
    with client_with("root") as client:
        store(endpoint, tmp_path, made_with)
        client._connection.login.may_be_off()
        assert client._connection.login.token == token
