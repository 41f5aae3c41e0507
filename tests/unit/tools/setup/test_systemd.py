"""Tests what `coordinator systemd` refuses, keeps and rolls back. A folder stands in for the machine; no node runs."""

import ast
import os
import pwd
import shutil
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from coordinator import __version__
from coordinator.certificates.revoked_by_cluster import remember
from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.folder import FORMAT_VERSION, Identity, write_identity
from coordinator.consensus.interface import Peer
from coordinator.consensus.member_set import member_set_of
from coordinator.errors import ConfigError, FatalError
from coordinator.server.bootstrap import first_members
from coordinator.settings.core import parse_cluster
from coordinator.state.model import VERSION
from coordinator.tools.certs.folder import CertificateFolder
from coordinator.tools.recovery.cluster_setting import StaleSetting
from coordinator.tools.setup import change, checks, folders, members, programs, systemd
from coordinator_client.pb.cluster_pb2 import Member, MemberListResponse, StatusResponse
from coordinator_common.certificates.revocation import LIST
from coordinator_common.certificates.revoked import identify_pem
from tests.unit.tools.recovery.stage import write_snapshot


class Machine:
    """A machine with n1 installed, including its data.

    `down` names the members that are down, and `learners` names the members that don't vote.
    """

    def __init__(self, top, patch):
        self.top, self.calls, self.starts, self.running = top, [], True, False
        self.numbers, self.ids, self.cluster_id = [1, 2, 3], {}, 0
        self.down, self.learners, self.leader, self.refused = set(), set(), 2, b""
        account = pwd.getpwuid(os.getuid())
        for name, value in (
            ("_check_machine", lambda: None),
            ("_program", lambda: "coordinator"),
            ("_provide", lambda folder: None),
            ("_account", lambda: account),
            ("_systemctl", self.systemctl),
        ):
            patch.setattr(systemd, name, value)
        patch.setattr(programs, "check_readable", lambda python, user: None)
        patch.setattr(os, "fsync", lambda _: None)
        patch.setattr(folders, "STATE_DIR", str(top))
        patch.setattr(members, "PAUSE_S", 0)
        patch.setattr(members, "RETURN_S", 0)
        patch.setattr(members.Members, "_ask", lambda *arguments: self.answer(*arguments))
        for name in ("setup", "foreign"):
            hosts = folders.machines_of(["127.0.0.1", "127.0.0.2", "127.0.0.3"])
            folders.write_folders(top / name, hosts, ())
        self.service = systemd.Service(top / "etc", top / "units", top / "bin")
        self.install()
        first = first_members(checks.settings_in(top / "etc"))
        peers = member_set_of(first.peers)
        (top / "data").mkdir()
        identity = Identity(FORMAT_VERSION, first.cluster_key, first.this.id, "n1", peers)
        write_identity(LocalDisk(top / "data"), identity)
        self.calls.clear()

    def systemctl(self, verb, check=True):
        self.calls.append(verb)
        if verb == "start" and check and not self.starts:
            raise ConfigError("it failed")
        self.running = {"start": True, "stop": False}.get(verb, self.running)
        return self.running

    def answer(self, asking, address, method, request):
        if Path(asking._client.tls_cert_file).read_bytes() == self.refused:
            return None
        if method == "Status":
            cut_off = not address and asking._settings.peer_address.endswith(":2999")
            return StatusResponse(
                header={"cluster_id": self.cluster_id},
                name=address or "n1",
                leader_id=self.leader * (not cut_off),
                format=3,
            )
        return MemberListResponse(
            members=[
                Member(
                    name=f"n{n}",
                    id=self.ids.get(n, 0),
                    peer_address=f"127.0.0.{n}:2380",
                    client_address="" if n == 1 and n in self.down else f"n{n}",
                    voter=n not in self.learners,
                    connected=n not in self.down,
                    leader=n == self.leader,
                )
                for n in self.numbers
            ]
        )

    def install(self, folder="setup/n1", *, rejoin=False, force=False, **options):
        files = systemd.read_folder(self.top / folder)
        return self.service.install(files, rejoin=rejoin, force=force, **options)

    def edit(self, old="\n\n", new='\nlog_level = "debug"\n'):
        file = self.top / "setup/n1/coordinator.toml"
        file.write_text(file.read_text().replace(old, new, 1))

    def files(self):
        found = [
            file for name in ("etc", "units", "data*") for file in self.top.glob(f"{name}/**/*")
        ]
        return {file: file.read_bytes() for file in found if file.is_file()}

    def refuses(self, message, *arguments, **options):
        before = self.files()
        with pytest.raises(ConfigError, match=message):
            self.install(*arguments, **options)
        assert self.files() == before and "stop" not in self.calls

    def revoke(self, *serial_numbers):
        admin = CertificateFolder(self.top / "setup/admin")
        return admin.revoke((), serial_numbers).read_bytes()

    def append(self, name, content):
        with (self.top / name).open("ab") as file:
            file.write(content)


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path, monkeypatch)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("\n\n", '\nlog_levle = "debug"\n', "no setting log_levle"),
        ("\n\n", "\n[[", "file coordinator.toml is not TOML"),
        ("\n\n", '\ncluster_token = "other"\n', "check the cluster token"),
        ('/data"', '/elsewhere"', "correct data_dir"),
        ("node-n1.key", "missing.key", "can't read .*missing.key"),
        ('name = "n1"', 'name = "n2"', "is that of n1"),
    ],
)
def test_wrong_settings_change_nothing(machine, old, new, message):
    machine.edit(old, new)
    machine.refuses(message, force=True, allow_outage=True)


@pytest.mark.ci
def test_a_wrong_folder_or_certificate_changes_nothing(machine):
    machine.refuses("belongs to member 'n1'", "setup/n2", force=True, allow_outage=True)
    machine.refuses("another node or cluster", "foreign/n1")
    machine.refuses("another cluster", "foreign/n1", force=True)
    shutil.copy(machine.top / "foreign/n1/node-n1.key", machine.top / "setup/n1")
    machine.refuses("is not that of the certificate")
    shutil.copy(machine.top / "foreign/n1/node-n1.pem", machine.top / "setup/n1")
    machine.refuses("other members would refuse")


@pytest.mark.ci
def test_a_certificate_that_the_running_node_refuses_is_not_installed(machine):
    machine.append("setup/n1/node-n1.pem", b"\n")
    machine.refused = (machine.top / "setup/n1/node-n1.pem").read_bytes()
    machine.refuses("refuses the new certificate")


@pytest.mark.ci
def test_a_certificate_that_the_cluster_has_revoked_is_not_installed(machine):
    machine.running = False
    revoked = identify_pem((machine.top / "setup/n1/node-n1.pem").read_bytes())
    remember(machine.top / "data", {revoked.id: ""})
    machine.refuses("the cluster has revoked node-n1.pem")


@pytest.mark.ci
def test_doing_nothing_of_what_was_asked_is_an_error(machine):
    assert machine.install() == ["n1 runs"]
    machine.edit()
    machine.refuses("nothing was installed")
    machine.append("setup/n1/node-n1.pem", b"\n")
    assert "which differs" in machine.install()[0] and "stop" not in machine.calls


@pytest.mark.ci
def test_what_is_revoked_in_files_stays_revoked(machine):
    older, newer = machine.revoke(1), machine.revoke(2)

    def lists():
        return LIST.findall((machine.top / "etc/ca.pem").read_bytes())

    machine.append("etc/ca.pem", newer)
    assert machine.install() == ["n1 runs"]
    machine.edit()
    machine.install(force=True)
    assert lists() == [newer]
    machine.append("setup/n1/ca.pem", older)
    machine.install(force=True)
    assert newer in lists()
    shutil.copy(machine.top / "setup/admin/ca.pem", machine.top / "setup/n1")
    machine.append("setup/n1/ca.pem", newest := machine.revoke(3))
    machine.install(force=True)
    assert lists() == [newest]
    machine.calls.clear()
    machine.edit("/etc/coordinator/ca.pem", str(machine.top / "setup/admin/ca.pem"))
    machine.refuses("lacks certificates that are revoked", force=True)


@pytest.mark.ci
def test_a_node_that_is_needed_for_the_majority_is_not_restarted(machine):
    machine.edit()
    machine.down = {3}
    machine.refuses("bring back n3 first, or go on with --allow-outage", force=True)
    machine.down, machine.learners = set(), {3}
    machine.refuses("add a third voter", force=True)
    machine.install(force=True, allow_outage=True)
    assert "stop" in machine.calls


@pytest.mark.ci
@pytest.mark.parametrize(
    ("down", "learners", "leader"), [({2, 3}, set(), 0), ({3}, {1}, 2), (set(), {2, 3}, 1)]
)
def test_a_node_is_restarted_if_waiting_would_not_help(machine, down, learners, leader):
    machine.down, machine.learners, machine.leader = down, learners, leader
    machine.edit()
    assert machine.install(force=True) == ["n1 runs"] and "stop" in machine.calls


@pytest.mark.ci
@pytest.mark.parametrize("problem", ["it failed", "does not reach its cluster"])
def test_the_earlier_files_return_if_the_node_does_not(machine, problem):
    before, machine.starts = machine.files(), problem != "it failed"
    machine.edit("0.0.0.0:2380", "0.0.0.0:2999")
    with pytest.raises(FatalError, match=f"put back.*{problem}"):
        machine.install(force=True)
    assert machine.files() == before and machine.running


@pytest.mark.ci
def test_only_a_member_that_was_replaced_gives_up_its_data(machine):
    machine.running = False
    machine.refuses("member replace n1", rejoin=True)
    machine.learners = {1}
    assert "the earlier data is in" in machine.install(rejoin=True)[0]
    assert not (machine.top / "data").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_files_keep_their_owner(machine):
    os.chown(machine.top / "etc/coordinator.toml", 4242, -1)
    machine.edit()
    machine.install(force=True)
    assert (machine.top / "etc/coordinator.toml").stat().st_uid == 4242


@pytest.mark.ci
def test_another_version_gets_a_unit_that_fits_it_and_stays_when_settings_change(
    machine, monkeypatch
):
    (python := machine.top / "old/bin/python").parent.mkdir(parents=True)
    python.touch()
    release = SimpleNamespace(version="0.8.0", format_max=2)
    monkeypatch.setattr(programs, "examine", lambda *_: release)
    monkeypatch.setattr(programs, "HIDDEN_FROM_SERVICE", ())

    def unit():
        return b"".join(text for file, text in machine.files().items() if "units" in file.parts)

    with pytest.raises(ConfigError, match="has switched to format 3"):
        machine.service.switch(python, allow_outage=False)
    release.format_max = 3
    machine.service.switch(python, allow_outage=False)
    machine.edit()
    machine.install(force=True)
    assert all(text in unit() for text in (bytes(python), b"HOLD_FORMAT=true"))
    machine.service.switch(Path(sys.executable), allow_outage=False)
    assert bytes(python) not in unit()
    assert unit().count(b"ExecReload=") == 1

    # The unit of an earlier release can't reload.
    file, line = machine.top / "units/coordinator.service", b"ExecReload=/bin/kill -HUP $MAINPID\n"
    file.write_bytes(file.read_bytes().replace(line, b""))
    machine.service.switch(Path(sys.executable), allow_outage=False)
    assert line in unit()


@pytest.mark.ci
def test_an_installation_says_what_it_knows_and_which_settings_it_refuses(tmp_path, monkeypatch):
    monkeypatch.setattr(programs, "HIDDEN_FROM_SERVICE", ())
    (file := tmp_path / "coordinator.toml").write_text("hold_format = true")
    found = programs.examine(Path(sys.executable), file)
    assert found == programs.Release(__version__, VERSION)
    file.write_text("of_the_future = true")
    with pytest.raises(
        ConfigError, match="refuses the settings: there is no setting of_the_future"
    ):
        programs.examine(Path(sys.executable), file)


def test_a_release_that_is_too_old_is_refused_by_its_version(tmp_path, monkeypatch):
    (tmp_path / "coordinator").mkdir()
    (tmp_path / "coordinator/__init__.py").write_text('__version__ = "0.7.0"')
    (tmp_path / "coordinator/cli.py").write_text("raise ImportError")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with pytest.raises(ConfigError, match=r"has version 0\.7\.0.* with 0\.8\.0 or later"):
        programs.examine(Path(sys.executable), tmp_path / "coordinator.toml")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run a program as another user")
@pytest.mark.parametrize("user", ["nobody", "not-yet-created"])
def test_a_python_that_only_root_can_run_is_refused(tmp_path, user):
    tmp_path.chmod(0o700)
    (python := tmp_path / "python").write_text("#!/bin/sh\necho /opt/python\n")
    python.chmod(0o755)
    programs.check_readable(python, "root")
    with pytest.raises(ConfigError, match="with `umask 022`"):
        programs.check_readable(python, user)


def test_the_python_of_the_last_release_can_parse_the_program_that_undoes_a_switch():
    ast.parse(Path(change.__file__).read_text(), feature_version=(3, 11))


FOUR = ",".join(f"n{n}=127.0.0.{n}:2380" for n in (1, 2, 3, 4))


@pytest.mark.ci
def test_the_present_members_are_installed_without_a_restart(machine):
    machine.numbers.append(4)
    assert "does not name the present members" in machine.install()[0]
    machine.append("etc/coordinator.toml", b"# mine\n")
    machine.edit('3:2380"', '3:2380,n4=127.0.0.4:2380"')
    assert machine.install()[1:] == ["n1 runs"] and "stop" not in machine.calls
    installed = (machine.top / "etc/coordinator.toml").read_text()
    assert FOUR in installed and "# mine" in installed
    # An old copy of the folder does not bring the stale setting back.
    machine.edit(",n4=127.0.0.4:2380", "")
    machine.refuses("nothing was installed")


@pytest.mark.ci
def test_a_node_without_data_founds_no_cluster_beside_its_own(machine):
    shutil.rmtree(machine.top / "data")
    machine.running, machine.ids = False, {1: 1, 2: 2}
    machine.refuses("has lost its data")
    machine.learners = {1}
    machine.refuses("add --rejoin")
    machine.learners, machine.down = set(), {1}
    assert machine.install() == ["n1 runs"]


def backup_of_four(machine):
    peers = tuple(Peer(n, f"n{n}", f"127.0.0.{n}:2380") for n in (1, 2, 3, 4))
    return machine.top / write_snapshot(LocalDisk(machine.top), 1, member_set_of(peers)).name


@pytest.mark.ci
def test_a_restore_refuses_a_stale_setting_and_corrects_it(machine):
    backup, before = backup_of_four(machine), machine.files()
    with pytest.raises(StaleSetting, match="lacks n4"):
        machine.service.restore(backup, 1)
    assert machine.files() == before and "stop" not in machine.calls
    machine.service.restore(backup, 1, cluster := parse_cluster("", FOUR))
    settings = checks.settings_in(machine.top / "etc")
    assert settings.cluster == cluster and len(checks.member_in(settings).member_set.voters) == 4


@pytest.mark.ci
def test_a_restore_from_another_file_than_on_the_other_nodes_is_refused(machine):
    machine.cluster_id, machine.ids, machine.down = 5, {1: 77}, {1}
    with pytest.raises(ConfigError, match="restored from another file"):
        machine.service.restore(backup_of_four(machine), 1, parse_cluster("", FOUR))
    assert "stop" not in machine.calls


@pytest.mark.ci
def test_only_a_removed_node_is_uninstalled(machine):
    with pytest.raises(ConfigError, match="still a member"):
        machine.service.uninstall()
    assert machine.running
    machine.numbers.remove(1)
    kept = machine.service.uninstall()[0].rpartition(" ")[2]
    assert list(machine.files()) == [Path(kept, "identity.json")] and not machine.running


def test_other_keys_in_the_settings_folder_are_left_alone(machine):
    own = [machine.top / "etc" / name for name in ("node-exporter.key", "node-n1-old.pem")]
    for file in own:
        file.write_text("the operator's")
    assert machine.install() == ["n1 runs"]
    machine.numbers.remove(1)
    machine.service.uninstall()
    assert sorted((machine.top / "etc").iterdir()) == own


@pytest.mark.ci
def test_the_last_member_no_longer_rejoins(machine):
    machine.running, machine.learners = False, {1}
    machine.install(rejoin=True)
    assert any(file.name == "rejoin.conf" for file in machine.files())
    machine.numbers, machine.learners, machine.leader = [1], set(), 1
    machine.edit(",n2=127.0.0.2:2380,n3=127.0.0.3:2380", "")
    assert machine.install() == ["n1 runs"]
    assert not any(file.name == "rejoin.conf" for file in machine.files())


@pytest.mark.ci
def test_a_node_is_restored_as_a_clone(machine):
    lines = machine.service.restore(backup_of_four(machine), 1, parse_cluster("", FOUR), clone=True)
    assert "is a clone" in lines[-1]
