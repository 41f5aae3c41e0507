"""Tests the files that `coordinator certs replace-authority` writes.

tests/cluster/test_trust.py uses the command on a running cluster.
"""

import itertools
import os
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography import x509

from coordinator.cli import main
from coordinator.consensus.encryption import PeerTls
from coordinator.errors import ConfigError
from coordinator.tools.certs.replacement import Replacement
from coordinator_common.certificates.revocation import LIST
from coordinator_common.diagnosis.facts import Certificate, Vitals
from tests.support.ports import NOWHERE


def coordinator(*arguments: object, code: int = 0) -> str:
    done = CliRunner(catch_exceptions=False).invoke(main, list(map(str, arguments)))
    assert done.exit_code == code, done.output
    return done.output


def step(setup: Path, name: str) -> str:
    return coordinator("certs", "replace-authority", setup, name, "--force")


@pytest.fixture
def setup(tmp_path: Path) -> Path:
    coordinator("init", "127.0.0.1", "--dir", tmp_path / "setup")
    (tmp_path / "setup/admin/context.json").write_text(f'{{"endpoints": "{NOWHERE}"}}')
    return tmp_path / "setup"


class Killed(BaseException):
    pass


@pytest.mark.ci
def test_a_step_that_was_killed_is_repeated(setup: Path, tmp_path: Path) -> None:
    old, replace = (setup / "n1/ca.pem").read_bytes(), os.replace
    for survived in itertools.count():
        folder, left = shutil.copytree(setup, tmp_path / str(survived)), [survived]

        def replace_or_die(source: Path, target: Path, left: list[int] = left) -> None:
            left[0] -= 1
            if left[0] == -1:
                raise Killed
            replace(source, target)

        for name in ("trust", "switch", "finish"):
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(os, "replace", replace_or_die)
                try:
                    step(folder, name)
                except Killed:
                    step(folder, name)
            PeerTls(
                "n1", *(folder / "n1" / each for each in ("node-n1.pem", "node-n1.key", "ca.pem"))
            )
        new = (folder / "n1/ca.pem").read_bytes()
        assert new == (folder / "admin/ca.pem").read_bytes() != old
        assert len(x509.load_pem_x509_certificates(new)) == 1
        if left[0] >= 0:
            break
    assert survived > 10


def test_the_list_of_the_old_authority_lasts_as_long_as_it_is_trusted(setup: Path) -> None:
    admin = setup / "admin"
    for name in ("ann", "bob"):
        coordinator("certs", "user", admin, name)
    coordinator("certs", "revoke", admin, admin / "user-bob.pem")
    step(setup, "trust")
    assert "user-bob.pem  not replaced" in step(setup, "switch")
    coordinator("certs", "revoke", admin, admin / "user-ann.pem")
    own, _ = LIST.findall((admin / "revoked.pem").read_bytes())
    step(setup, "finish")
    assert (admin / "revoked.pem").read_bytes() == own


def test_a_step_waits_for_the_members(setup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coordinator.tools.certs.replacement.RELOAD_S", 0)
    step(setup, "trust")
    before = (setup / "admin/ca.key").read_bytes()
    assert "can't ask" in coordinator("certs", "replace-authority", setup, "switch", code=2)
    files = (Certificate(setting="peer_tls_ca_file", authorities=("another",)),)
    replacement = Replacement(setup, lambda: {"n1": Vitals(certificates=files)})
    with pytest.raises(ConfigError, match="not trusted by n1"):
        list(replacement.switch(1))
    assert (setup / "admin/ca.key").read_bytes() == before
    step(setup, "switch")
    with pytest.raises(ConfigError, match="not in use on n1"):
        list(Replacement(setup, lambda: {"n1": Vitals(certificates=files)}).finish())
