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


def test_a_certificate_that_only_openssl_reads_is_logged(tmp_path):
    root = Issued("Root CA")
    files = install(tmp_path, [Issued("n1", root)], root)
    old = odd.name([odd.attribute(odd.COMMON_NAME, "café", odd.TELETEX)])
    der = odd.certificate(old, odd.key(0), old, odd.key(0), [odd.AUTHORITY])
    files[2].write_text(files[2].read_text() + ssl.DER_cert_to_PEM_cert(der))
    with structlog.testing.capture_logs() as lines:
        Encryption(*files)
    (line,) = (each for each in lines if "have it issued again" in each["event"])
    assert line["file"] == str(files[2]) and line["reason"].startswith("certificate 2: ")
