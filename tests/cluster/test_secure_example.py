"""examples/shop.py on a cluster with TLS and users, as the user that the guide creates.

tests/test_docs.py runs the same file on a local cluster.
"""

import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from scripts.environment import ROOT
from tests.cluster.harness import Cluster
from tests.support.commands import Commands
from tests.support.doc_blocks import read_blocks
from tests.support.hosts import HOST
from tests.support.preloaded import Python

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(HOST != "front", reason="grpcio's server knows no users by certificate"),
]

EXAMPLE = ROOT / "examples/shop.py"
(CREATE_USER,) = (
    block.text
    for block in read_blocks(ROOT / "docs/guides/python.md")
    if "user add shop" in block.text
)
RIGHTS = re.findall(r"(--\w+) shop", CREATE_USER)


@dataclass
class Site:
    folder: Path
    python: Python

    def administer(self, script: str) -> None:
        patient = 'coordctl() { command coordctl --timeout 60 "$@"; }\n'
        subprocess.run(["bash", "-ec", patient + script], cwd=self.folder, check=True, timeout=120)

    def certificate_of(self, user: str) -> dict[str, str]:
        return {
            "COORDINATOR_CERT": str(self.folder / f"user-{user}.pem"),
            "COORDINATOR_KEY": str(self.folder / f"user-{user}.key"),
        }

    def run_shop(self) -> subprocess.CompletedProcess[str]:
        variables = {**os.environ, **self.certificate_of("shop")}
        return self.python.run(EXAMPLE, cwd=self.folder, env=variables)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with (
        Commands(tmp_path_factory.mktemp("commands")) as commands,
        Python(tmp_path_factory.mktemp("python"), "tests.support.whole_client") as python,
        pytest.MonkeyPatch.context() as patch,
    ):
        site = Site(tmp_path_factory.mktemp("secure"), python)
        patch.setenv("PATH", str(commands.folder), prepend=os.pathsep)
        site.administer(
            "coordinator certs ca .; coordinator certs node . n1 127.0.0.1\n"
            "coordinator certs user . root; coordinator certs user . shop"
        )
        for name, value in {
            "COORDINATOR_TLS_CERT_FILE": site.folder / "node-n1.pem",
            "COORDINATOR_TLS_KEY_FILE": site.folder / "node-n1.key",
            "COORDINATOR_TLS_CLIENT_CA_FILE": site.folder / "ca.pem",
            "COORDINATOR_CACERT": site.folder / "ca.pem",
            **site.certificate_of("root"),
        }.items():
            patch.setenv(name, str(value))
        cluster = Cluster(site.folder / "cluster")
        try:
            cluster.start(1)
            cluster.wait_accounts()
            patch.setenv("COORDINATOR_ENDPOINTS", ",".join(cluster.endpoints))
            site.administer(
                "coordctl user add root --no-password; coordctl user grant root root\n"
                f"coordctl auth enable\n{CREATE_USER}"
            )
            yield site
        finally:
            cluster.close()


def test_it_runs_and_uses_the_setting_and_the_flag(site: Site) -> None:
    done = site.run_shop()
    assert done.returncode == 0, done.stderr
    assert done.stdout == "tea costs 10 EUR for ann\nsending the daily report\n"

    changes = EXAMPLE.read_text(encoding="utf-8").partition("tea costs 8 CHF:\n\n")[2]
    site.administer(changes.partition("\n\n")[0])
    done = site.run_shop()
    assert done.returncode == 0, done.stderr
    assert done.stdout == "tea costs 8 CHF for ann\nsending the daily report\n"


@pytest.mark.parametrize("right", RIGHTS)
def test_it_needs_each_of_its_rights(site: Site, right: str) -> None:
    site.administer(f"coordctl role revoke shop {right} shop")
    try:
        done = site.run_shop()
    finally:
        site.administer(f"coordctl role grant shop {right} shop")
    assert done.returncode != 0
    assert "PermissionDenied" in done.stderr
