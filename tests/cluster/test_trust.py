"""Tests revocations, a new CA, regaining root and restores on real nodes set up by `coordinator init`."""

import contextlib
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator.cli import main
from coordinator.settings.core import Settings
from coordinator.tools.recovery.new_cluster import restore_as
from coordinator_client import CoordinatorError, Tls, connect
from coordinator_common.certificates.revoked import identify_pem
from tests.cluster.harness import wait_until
from tests.cluster.tls_fleet import NUMBERS, Fleet, running, writing
from tests.support.hosts import HOST
from tests.support.ports import find_free_ports

pytestmark = [
    pytest.mark.skipif(HOST != "front", reason="grpcio's server knows no users by certificate"),
]

WAIT_S = 30


class Site(Fleet):
    """Three nodes, each with copies of the files in its folder below `setup`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.setup, self.admin = folder / "setup", folder / "setup/admin"
        hosts = [f"127.0.0.{i}" for i in NUMBERS]
        self.coordinator("init", *hosts, "--alias", "127.0.0.1", "--dir", self.setup)
        # Hide the context until the ports of the nodes are known.
        self._context = json.loads((self.admin / "context.json").read_text())
        (self.admin / "context.json").unlink()
        for i in NUMBERS:
            self.install(i)
            self.settings[f"n{i}"] |= self.files[i].settings("tls_", "peer_tls_")
            self.settings[f"n{i}"]["auth_from_start"] = "true"

    def write_context(self) -> None:
        context = self._context | {"endpoints": ",".join(self.cluster.endpoints)}
        (self.admin / "context.json").write_text(json.dumps(context))

    def install(self, i: int) -> None:
        for source, target in (
            ("ca.pem", f"n{i}-ca.pem"),
            (f"node-n{i}.key", f"n{i}.key"),
            (f"node-n{i}.pem", f"n{i}.pem"),
        ):
            shutil.copy(self.setup / f"n{i}" / source, self.folder / "draft")
            (self.folder / "draft").replace(self.folder / target)

    def tls(self, user: str) -> Tls:
        return Tls(
            *(self.admin / name for name in ("ca.pem", f"user-{user}.pem", f"user-{user}.key"))
        )

    def coordinator(self, *arguments: object, code: int = 0, stdin: str = "") -> str:
        done = CliRunner(catch_exceptions=False).invoke(main, list(map(str, arguments)), stdin)
        assert done.exit_code == code, done.output
        return done.output

    def coordctl(self, *arguments: object, code: int | None = 0) -> str:
        given = ["--context", self.admin, "--timeout", "10", *arguments]
        done = CliRunner(catch_exceptions=False).invoke(root, list(map(str, given)))
        assert code in (None, done.exit_code), done.output
        return done.output

    def wait_for(self, text: str, *arguments: str) -> None:
        """Waits until a command of `coordctl` prints a text."""
        wait_until(
            lambda: text in self.coordctl(*arguments, code=None),
            WAIT_S,
            lambda: f"no {text!r} in: {self.coordctl(*arguments, code=None)}",
            poll_s=0.2,
        )

    def add_user(self, name: str) -> None:
        self.coordinator("certs", "user", self.admin, name)
        self.coordctl("user", "add", name, "--no-password")
        self.coordctl("user", "grant", name, "root")

    def serves(self, i: int, tls: Tls) -> bool:
        with connect(self.cluster.endpoints[i - 1], tls=tls, timeout_s=1) as client:
            try:
                client.get("/x", local=True)
            except CoordinatorError:
                return False
        return True


@pytest.fixture
def site(
    tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Site]:
    site = Site(tmp_path)
    for name, file in (("CACERT", "ca.pem"), ("CERT", "user-root.pem"), ("KEY", "user-root.key")):
        monkeypatch.setenv(f"COORDINATOR_{name}", str(site.admin / file))
    with running(site, request):
        site.write_context()
        site.wait_for("authentication is on", "auth", "status")
        yield site


@pytest.mark.ci
def test_a_certificate_is_revoked_on_all_nodes_for_good(site: Site) -> None:
    cluster, bob, backup = site.cluster, site.admin / "user-bob.pem", site.folder / "backup"
    site.add_user("bob")
    site.coordctl("snapshot", "save", backup)
    wait_until(lambda: site.serves(1, site.tls("bob")), WAIT_S)
    for file, refusal in (
        ("admin/user-root.pem", "connects with that certificate"),
        ("admin/ca.pem", "can only be replaced"),
        ("admin/ca.key", "not a certificate"),
        ("n2/node-n2.pem", "in use by n2"),
    ):
        assert refusal in site.coordctl("cert", "revoke", site.setup / file, code=2)

    cluster.end(3)
    cluster.wait_ready()
    of_n2 = site.setup / "n2/node-n2.pem"
    assert "no majority" in site.coordctl("cert", "revoke", "--force", of_n2, code=2)
    said = site.coordctl("cert", "revoke", bob, code=1)
    assert "n3 has not confirmed" in said
    cluster.restart(3)
    assert "(bob)" in site.coordctl("cert", "revoke", bob)
    assert "it is revoked" in site.coordinator("certs", "renew", site.setup, "bob", code=2)

    site.coordctl("del", "/system/revoked/", "--prefix")
    assert not any(site.serves(i, site.tls("bob")) for i in NUMBERS)
    site.wait_for("bob", "cert", "list")

    before, restored = Path(cluster.nodes[0].data_dir), site.folder / "restored"
    restore_as(Settings(data_dir=str(before)), backup, 1000, restored)
    assert (restored / "revoked.json").read_bytes() == (before / "revoked.json").read_bytes()


@pytest.mark.full
def test_a_drill_changes_nothing_and_a_recovery_works(site: Site) -> None:
    cluster, backup = site.cluster, site.folder / "backup"
    site.coordctl("put", "/color", "blue")
    site.coordctl("snapshot", "save", backup)
    site.coordctl("put", "/color", "red")
    leader, logs = cluster.leader(), [len(cluster.log(i)) for i in NUMBERS]

    def drill(name: str, *options: str, code: int = 0) -> str:
        address = f"127.0.0.1:{find_free_ports(1)[0]}"
        place = "--name", name, "--data-dir", site.folder / name, "--peer-address", address
        return site.coordinator("restore", backup, *place, *options, code=code)

    assert "has a leader" in drill("s1", code=2) and not (site.folder / "s1").exists()
    assert "is a clone" in drill("s1", "--clone")
    assert cluster.leader() == leader and "red" in site.coordctl("get", "/color")
    assert not any("closed the connection" in cluster.log(i)[logs[i - 1] :] for i in NUMBERS)

    # The others are just electing a leader when they are asked.
    cluster.kill(leader)
    folder = cluster.nodes[leader - 1].data_dir
    assert "has a leader" in site.coordinator("force-new-cluster", "--data-dir", folder, code=2)
    copy = site.folder / "copy"
    site.coordinator("salvage", folder, "--output", copy)
    site.coordinator("restore", copy, "--data-dir", site.folder / "s2", "--clone")
    cluster.restart(leader)
    site.wait_for("red", "get", "/color")

    # The old cluster has a leader while the first machine is restored.
    peers = ",".join(f"{each.name}={each.peer}" for each in cluster.nodes)
    for i, node in enumerate(cluster.nodes, 1):
        cluster.kill(i)
        shutil.rmtree(node.data_dir)
        place = "--name", node.name, "--data-dir", node.data_dir, "--cluster", peers
        site.coordinator("restore", backup, *place)
    cluster.recover()
    site.wait_for("blue", "get", "/color")
    cluster.wait_digests_equal()
    leader = cluster.leader()

    # A leader that has just lost its majority does not keep the other survivor from taking over.
    lost, survivor = (i for i in NUMBERS if i != leader)
    cluster.kill(lost)
    cluster.kill(survivor)
    site.coordinator("force-new-cluster", "--data-dir", cluster.nodes[survivor - 1].data_dir)
    cluster.kill(leader)
    cluster.forget(leader)
    cluster.forget(lost)
    cluster.restart(survivor)
    site.wait_for("blue", "get", "/color")


@pytest.mark.full
def test_a_member_is_cut_off_and_returns_with_a_new_certificate(site: Site) -> None:
    leader = site.cluster.leader()
    name = f"n{leader}"
    site.coordctl("cert", "revoke", "--force", site.setup / name / f"node-{name}.pem")
    site.wait_for(f"The certificate of {name} is revoked", "doctor")
    site.wait_log(leader % 3 + 1, ") is revoked")
    site.wait_for("revision", "put", "/goes", "on")
    assert site.cluster.leader() != leader

    site.coordinator("certs", "node", site.admin, name, "127.0.0.1")
    for ending in ("pem", "key"):
        shutil.copy(site.admin / f"node-{name}.{ending}", site.setup / name)
    site.install(leader)
    site.wait_for("on", "--endpoints", site.cluster.endpoints[leader - 1], "get", "/goes")


@pytest.mark.full
def test_the_authority_is_replaced_while_clients_write(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coordinator.tools.certs.replacement.RELOAD_S", 0)

    def step(name: str, code: int = 0) -> str:
        return site.coordinator("certs", "replace-authority", site.setup, name, code=code)

    def connect_anew() -> None:
        """Forces new connections, because members and clients present their certificates only when they connect."""
        site.cluster.use_environment()
        site.cluster.restart(site.cluster.leader())
        site.cluster.wait_ready()

    site.add_user("ann")
    site.add_user("bob")
    site.coordctl("cert", "revoke", site.admin / "user-bob.pem")
    kept = [shutil.copy(site.admin / f"user-ann.{end}", site.folder) for end in ("pem", "key")]
    of_old_authority = Tls(site.admin / "ca.pem", *kept)
    with contextlib.ExitStack() as stack:
        stack.enter_context(writing(site.cluster.endpoints, site.tls("ann")))
        assert "first step is `trust`" in step("switch", 2)
        assert step("trust") == step("trust")
        site.install(1)
        site.wait_for("trust different authorities", "doctor")
        # A node reloads the files for its members and for its clients at different moments.
        wait_until(lambda: "not trusted by n2, n3" in step("switch", 2))
        assert "must come first" in step("finish", 2)
        site.install(2)
        site.install(3)
        site.wait_for("replace-authority DIR switch", "doctor")
        connect_anew()

        assert "user-bob.pem  not replaced: it is revoked" in step("switch")
        site.install(2)
        site.wait_for("on n1 and n3 yet", "doctor")
        assert "not in use on n1, n3" in step("finish", 2)
        connect_anew()
        site.install(1)
        site.install(3)
        site.wait_for("replace-authority DIR finish", "doctor")
        wait_until(lambda: site.serves(1, of_old_authority), WAIT_S)
        assert not site.serves(1, site.tls("bob"))

        step("finish")
        for i in NUMBERS:
            site.install(i)
        wait_until(lambda: "(authorities)" not in site.coordctl("doctor", code=None), WAIT_S)
        connect_anew()
        for i in NUMBERS:
            wait_until(lambda i=i: not site.serves(i, of_old_authority), WAIT_S)
            wait_until(lambda i=i: site.serves(i, site.tls("ann")), WAIT_S)
    assert sorted(file.name for file in site.admin.glob("ca*")) == ["ca.key", "ca.pem"]


@pytest.mark.ci
def test_root_is_regained_with_a_machine_or_the_key_of_the_authority(site: Site) -> None:
    regain = ("regain-root", "--data-dir", site.cluster.nodes[1].data_dir)
    site.coordinator(*regain, stdin="new\n")
    options = {"tls": site.tls("root"), "user": "root", "password": "new", "timeout_s": WAIT_S}
    with connect(site.cluster.endpoints, **options) as client:
        assert client.users() == ("root",)
    of_node = Tls(site.admin / "ca.pem", site.folder / "n2.pem", site.folder / "n2.key")
    for password in ("first", "second"):
        site.coordinator(*regain, "--user", "rescue", stdin=f"{password}\n")
        options = {"tls": of_node, "user": "rescue", "password": password, "timeout_s": WAIT_S}
        with connect(site.cluster.endpoints, **options) as client:
            assert client.users() == ("rescue", "root")
    site.wait_for("regain root name=rescue", "audit")

    site.coordinator("certs", "user", site.admin, "root", "--force")
    serial = identify_pem((site.admin / "user-root.pem").read_bytes()).serial
    site.wait_for(serial, "audit")
