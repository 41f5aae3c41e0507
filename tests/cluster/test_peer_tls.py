"""Tests TLS between members: which members are accepted, and how a running cluster gets or replaces certificates.

Clients write all the time, and no write may fail. test_shared_network.py does the same on several machines.
"""

import threading
from pathlib import Path

import pytest

from coordinator_client import Tls
from tests.cluster.harness import wait_until
from tests.cluster.tls_fleet import NUMBERS, Fleet, running, writing
from tests.support.certificates import Authority, needs_openssl
from tests.support.hosts import HOST

pytestmark = needs_openssl


@pytest.fixture
def fleet(tmp_path: Path) -> Fleet:
    return Fleet(tmp_path)


def test_a_member_with_a_wrong_certificate_never_takes_part(
    fleet: Fleet, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    for name in ("ours", "other"):
        (tmp_path / name).mkdir()
    ours, other = Authority(tmp_path / "ours"), Authority(tmp_path / "other")
    for i in NUMBERS:
        fleet.files[i].certify(ours)
        fleet.files[i].trust(ours)
        fleet.settings[f"n{i}"] |= fleet.files[i].settings("peer_tls_")
    with running(fleet, request) as cluster, writing(cluster.endpoints[:2]):
        cluster.end(3)
        fleet.files[3].certify(other)
        fleet.files[3].trust(ours, other)
        begun = [len(cluster.log(i)) for i in NUMBERS]
        restart = threading.Thread(target=cluster.restart, args=(3,))
        restart.start()
        try:
            # Of two members, the one with the higher id connects, so either side may be the one that refuses.
            for i in (1, 2):
                fleet.wait_log(i, "its certificate is not accepted", begun[i - 1])
            assert "connected to member" not in cluster.log(3)[begun[2] :]
        finally:
            # With a valid certificate the member takes part again, without a restart.
            fleet.files[3].certify(ours)
            restart.join()
        fleet.wait_log(3, "connected to member", begun[2])


@pytest.mark.full
@pytest.mark.skipif(
    HOST != "front", reason="grpcio's server only looks for changed files when a client connects"
)
def test_an_authority_is_replaced(
    fleet: Fleet, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """All nodes trust both CAs, then get certificates from the new CA, then trust only the new CA.

    No node is restarted.
    """
    for name in ("old", "new", "lasting"):
        (tmp_path / name).mkdir()
    old, new = Authority(tmp_path / "old"), Authority(tmp_path / "new")
    # The harness needs a CA that stays valid, and a file that trusts both other CAs, to query the nodes at any time.
    lasting = Authority(tmp_path / "lasting")
    both = tmp_path / "both.pem"
    both.write_bytes(old.file.read_bytes() + new.file.read_bytes())
    for i in NUMBERS:
        fleet.files[i].certify(old)
        fleet.files[i].trust(old, lasting)
        fleet.settings[f"n{i}"] |= fleet.files[i].settings("tls_", "peer_tls_")
    before, after = Tls(both, *old.certify("user", "ann")), Tls(both, *new.certify("user", "ann"))

    def change(i: int, files: int) -> None:
        """Waits until node `i` uses changed files for clients and members."""
        used = "changed certificate files are in use"
        wait_until(
            lambda: cluster.log(i).count(used) >= files, 20, lambda: f"n{i} keeps its old files"
        )

    certificate, key = lasting.certify("user", "harness")
    with pytest.MonkeyPatch.context() as patch:
        for variable, file in (
            ("CACERT", both),
            ("CERT", certificate),
            ("KEY", key),
        ):
            patch.setenv(f"COORDINATOR_{variable}", str(file))
        with running(fleet, request) as cluster:
            with writing(cluster.endpoints, before):
                for i in NUMBERS:
                    fleet.files[i].trust(old, new, lasting)
                for i in NUMBERS:
                    change(i, 2)
                with writing(cluster.endpoints, after):
                    for i in NUMBERS:
                        fleet.files[i].certify(new)
                    for i in NUMBERS:
                        change(i, 4)
            with writing(cluster.endpoints, after):
                for i in NUMBERS:
                    fleet.files[i].trust(new, lasting)
                for i in NUMBERS:
                    change(i, 6)
                # Connections made from now on do not use the old authority.
                cluster.kill(cluster.leader())


@pytest.mark.full
def test_tls_is_enabled_in_a_running_cluster(
    fleet: Fleet, tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Enabling TLS takes two rolling restarts.

    After the first, all nodes support TLS; after the second, all require it.
    """
    authority = Authority(tmp_path)
    certificate, key = authority.certify("user", "ann")
    optional = ("tls_optional", "peer_tls_optional") if HOST == "front" else ("peer_tls_optional",)
    prefixes = ("tls_", "peer_tls_") if HOST == "front" else ("peer_tls_",)

    def restart_all(mode: str) -> None:
        for i in NUMBERS:
            begun = len(cluster.log(i))
            cluster.restart(i)
            fleet.wait_log(i, f"peer_tls={mode}", begun)
        # All others already had TLS when the last one started.
        assert "without TLS" not in cluster.log(i)[begun:]

    with running(fleet, request) as cluster:
        for i in NUMBERS:
            fleet.files[i].certify(authority)
            fleet.files[i].trust(authority)
            fleet.settings[f"n{i}"] |= fleet.files[i].settings(*prefixes)
            fleet.settings[f"n{i}"] |= dict.fromkeys(optional, True)
        with writing(cluster.endpoints):
            restart_all("optional")
        tls = None
        if HOST == "front":
            tls = Tls(authority.file, certificate, key)
            for variable, file in (
                ("CACERT", authority.file),
                ("CERT", certificate),
                ("KEY", key),
            ):
                monkeypatch.setenv(f"COORDINATOR_{variable}", str(file))
            cluster.use_environment()
        for i in NUMBERS:
            fleet.settings[f"n{i}"] |= dict.fromkeys(optional, False)
        with writing(cluster.endpoints, tls):
            restart_all("on")
