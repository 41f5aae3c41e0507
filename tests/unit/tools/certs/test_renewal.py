"""`coordinator certs show` and `renew`."""

import datetime
import os

import pytest

from coordinator.tools.certs import authority
from tests.unit.tools.certs.commands import certs, read


@pytest.fixture
def folder(tmp_path):
    certs("ca", tmp_path)
    certs("node", tmp_path, "n1", "10.0.0.1", "--days", 2)
    certs("user", tmp_path, "ann", "--days", 2)
    return tmp_path


def changed_by(folder, *arguments):
    before = {file: file.read_bytes() for file in folder.iterdir()}
    certs("renew", folder, *arguments)
    return sorted(file.name for file in folder.iterdir() if file.read_bytes() != before.get(file))


def test_show(folder, monkeypatch):
    ca, node, user = (line.split("  ")[1:] for line in certs("show", folder).splitlines())
    assert ca[0].startswith("authority") and user[0] == "user ann"
    expires = read(folder / "node-n1.pem").not_valid_after_utc
    assert node == ["node n1", "10.0.0.1", f"valid until {expires:%Y-%m-%d} (1 days)"]
    monkeypatch.setattr(authority, "now", lambda: expires + datetime.timedelta(seconds=1))
    assert "EXPIRED" in certs("show", folder / "node-n1.pem")
    assert "not a certificate" in certs("show", folder / "ca.key", exit_code=2)
    assert "can't read" in certs("show", folder / "missing.pem", exit_code=2)
    (folder / "empty").mkdir()
    assert "name the files" in certs("show", folder / "empty", exit_code=2)


def test_renewed_certificates_name_the_same(folder):
    files = (folder / "node-n1.pem", folder / "user-ann.pem")
    before = [read(file) for file in files]
    assert changed_by(folder) == ["node-n1.key", "node-n1.pem", "user-ann.key", "user-ann.pem"]
    for old, new in zip(before, map(read, files), strict=True):
        new.verify_directly_issued_by(read(folder / "ca.pem"))
        assert new.subject == old.subject
        assert new.not_valid_after_utc > old.not_valid_after_utc
        differing = [each.oid._name for each in old.extensions if each not in new.extensions]
        assert differing == ["subjectKeyIdentifier"]


def test_one_certificate_gets_another_host(folder):
    assert changed_by(folder, "n1", "--add-host", "a.example") == ["node-n1.key", "node-n1.pem"]
    assert "10.0.0.1  a.example" in certs("show", folder)
    assert "no certificate of n2" in certs("renew", folder, "n2", exit_code=2)


def test_revoked_and_foreign_certificates_are_not_renewed(folder, tmp_path_factory):
    other = tmp_path_factory.mktemp("other")
    certs("ca", other)
    certs("user", other, "root")
    for file in other.glob("user-root.*"):
        file.rename(folder / file.name)
    certs("revoke", folder, folder / "user-ann.pem")
    assert changed_by(folder) == ["node-n1.key", "node-n1.pem"]


def test_renewing_nothing_is_an_error(folder):
    certs("revoke", folder, folder / "user-ann.pem")
    assert "nothing was renewed" in certs("renew", folder, "ann", exit_code=2)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_service_can_read_its_key_after_root_has_renewed_it(folder):
    os.chown(key := folder / "node-n1.key", 0, 4242)
    key.chmod(0o640)
    certs("renew", folder)
    assert (key.stat().st_gid, key.stat().st_mode & 0o777) == (4242, 0o640)
