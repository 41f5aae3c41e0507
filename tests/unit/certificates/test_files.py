"""Files of certificates that change, vanish or expire."""

import ssl
import time

import pytest
import structlog.testing

from coordinator.certificates import contexts
from coordinator.certificates.contents import Contents
from coordinator.certificates.validity import DAY_S
from coordinator.errors import ConfigError
from coordinator.net.encryption import Encryption
from tests.support import odd_certificates as odd
from tests.support.certificates import Authority, needs_openssl
from tests.support.company import Issued, install


def test_authorities_that_are_deleted_while_they_are_read_are_an_error(tmp_path):
    root = Issued("Root CA")
    files = install(tmp_path, [Issued("n1", root)], root)
    contents = Contents(*files, ("server",))
    files[2].unlink()
    with pytest.raises(ConfigError, match=r"can't read .*ca\.pem: No such file"):
        contexts.make_context(contents)


@needs_openssl
@pytest.mark.parametrize(("days", "warned_days"), [(1, 0.4), (100, 20.2), (1000, 30)])
def test_a_certificate_that_expires_soon_is_logged_once_a_day(
    tmp_path, monkeypatch, days, warned_days
):
    authority = Authority(tmp_path, days=2000)
    files = authority.certify("node", "n1", days=days)
    started_s = time.time()
    expires_s = started_s + days * DAY_S
    loaded = Encryption(*files)

    def logged(at_s):
        monkeypatch.setattr(time, "time", lambda: at_s)
        with structlog.testing.capture_logs() as lines:
            assert not loaded.renew()
        return [line["event"] for line in lines]

    first_s = expires_s - warned_days * DAY_S
    assert logged(first_s - 0.05 * DAY_S) == []
    assert logged(first_s + 60) == ["a certificate expires soon"]
    assert logged(first_s + 61) == []
    after_s = max(expires_s, first_s + DAY_S) + 120
    assert logged(after_s) == ["a certificate has expired"]
    # A new certificate ends the warnings.
    monkeypatch.undo()
    authority.certify("node", "n1", days=days)
    assert loaded.renew()
    assert logged(started_s + 1) == []


def only_for_openssl():
    """Returns a certificate in PEM that OpenSSL reads, but a node does not."""
    old = odd.name([odd.attribute(odd.COMMON_NAME, "café", odd.TELETEX)])
    der = odd.certificate(old, odd.key(0), old, odd.key(0), [odd.AUTHORITY])
    return ssl.DER_cert_to_PEM_cert(der).encode()


@pytest.mark.parametrize(
    ("file", "place"), [(0, 0), (0, 1), (2, 0), (2, 1)], ids=["leaf", "issuer", "root", "middle"]
)
def test_a_chain_with_an_unreadable_link_is_refused(tmp_path, file, place):
    """Without that link, its neighbour would be taken for the node's certificate, or for a trust anchor."""
    root = Issued("Root CA")
    middle = Issued("Middle CA", root)
    issuing = Issued("Issuing CA", middle)
    own = Issued("n1", issuing)
    files = install(tmp_path, [own, issuing], root, middle, issuing)
    links = [each.pem for each in ((root, middle, issuing) if file else (own, issuing))]
    links[place] = only_for_openssl()
    files[file].write_bytes(b"".join(links))
    with pytest.raises(
        ConfigError, match=f"{files[file].name}: certificate {place + 1}.*issued again"
    ):
        Encryption(*files)


def test_grpcio_judges_no_issuer_in_place_of_an_unreadable_certificate(tmp_path):
    root = Issued("Root CA")
    encryption = Encryption(*install(tmp_path, [Issued("n1", root)], root))
    shown = only_for_openssl() + Issued("Issuing CA", root).pem
    assert "can't be read" in encryption.refusal_of_call(shown, "host:1", resumed=True)


def test_an_unreadable_root_that_no_listed_authority_needs_is_only_logged(tmp_path):
    root = Issued("Root CA")
    files = install(tmp_path, [Issued("n1", root)], root)
    files[2].write_bytes(files[2].read_bytes() + only_for_openssl())
    with structlog.testing.capture_logs() as lines:
        Encryption(*files)
    (line,) = (each for each in lines if "have it issued again" in each["event"])
    assert line["file"] == str(files[2]) and line["reason"].startswith("certificate 2: ")
