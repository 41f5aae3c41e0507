"""Tests `coordinator setup` against a fake cluster that consists only of a list of members."""

import json
import os
import tomllib

import grpc
import pytest
from click.testing import CliRunner

from coordinator.cli import main
from coordinator.tools.certs.authority import describe
from coordinator.tools.certs.folder import CertificateFolder
from coordinator.tools.endpoints import Endpoints
from coordinator.tools.setup.systemd import read_folder
from coordinator_client.pb.cluster_pb2 import Member, MemberListResponse, StatusResponse
from coordinator_common.contexts import ContextFile, find_context


class Refused(grpc.RpcError):
    def details(self):
        return "no majority"


class Site:
    def __init__(self, folder):
        self.folder, self.cluster_ids, self.changes_left = folder, {}, 9
        self.members = {n: member(n) for n in (1, 2, 3)}

    def call(self, address, method, request, timeout_s):
        if method == "Status":
            header = {"cluster_id": self.cluster_ids.get(address, 1)}
            return StatusResponse(header=header, leader_id=1)
        if method == "MemberList":
            return MemberListResponse(members=self.members.values())
        self.changes_left -= 1
        if self.changes_left < 0:
            raise Refused
        if method == "MemberRemove":
            return self.members.pop(request.id)
        id = max(self.members) + 1
        self.members[id] = Member(id=id, name=request.name, peer_address=request.peer_address)

    def run(self, *words, code=0):
        done = CliRunner().invoke(main, [*words, "--dir", str(self.folder)])
        assert done.exit_code == code, done.output
        return done.output

    def settings(self, name):
        return tomllib.loads((self.folder / name / "coordinator.toml").read_text())

    def files(self):
        return {file: file.read_bytes() for file in self.folder.rglob("*") if file.is_file()}

    def check(self, *numbers):
        """All settings and contexts name exactly these members."""
        folders = {each.name for each in self.folder.iterdir()}
        assert folders == {"admin", *(f"n{n}" for n in numbers)}
        cluster = ",".join(f"n{n}=10.0.0.{n}:2380" for n in numbers)
        assert {self.settings(f"n{n}")["cluster"] for n in numbers} == {cluster}
        endpoints = ",".join(f"10.0.0.{n}:2379" for n in numbers)
        assert find_context(str(self.folder / "admin"))["endpoints"] == endpoints
        assert find_context("production")["endpoints"] == endpoints
        assert find_context("other")["endpoints"] == "elsewhere:1"


def member(n, voter=True):
    return Member(id=n, name=f"n{n}", peer_address=f"10.0.0.{n}:2380", voter=voter)


@pytest.fixture
def site(tmp_path, monkeypatch):
    site = Site(tmp_path / "setup")
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(Endpoints, "_call", site.call)
    monkeypatch.setenv("COORDINATOR_CONTEXTS", str(tmp_path / "contexts.json"))
    site.run("init", "10.0.0.1", "10.0.0.2", "10.0.0.3", "--alias", "all.example")
    stored = ContextFile()
    stored.contexts["production"] = find_context(str(site.folder / "admin"))
    stored.contexts["other"] = {"endpoints": "elsewhere:1"}
    stored.save()
    return site


def test_a_new_node_gets_the_settings_and_aliases_of_the_others(site):
    with (site.folder / "n1/coordinator.toml").open("a") as file:
        file.write('dns_address = "10.0.0.1:53" # mine\n[timing]\nheartbeat_ms = 77\n')
    revoked = CertificateFolder(site.folder / "admin").revoke((), [7]).read_bytes()
    said = site.run("setup", "add", "10.0.0.4", "10.0.0.5")
    site.check(1, 2, 3, 4, 5)
    assert "n5 . | ssh root@10.0.0.5 coordinator systemd install --rejoin -" in said
    assert "n1 . | ssh root@10.0.0.1 coordinator systemd install -" in said
    new, files = site.settings("n4"), read_folder(site.folder / "n4")
    assert (new["name"], new["dns_address"]) == ("n4", "10.0.0.4:53")
    assert new["timing"] == {"heartbeat_ms": 77} and b"# mine" in files["coordinator.toml"]
    assert b"node-n1" not in files["coordinator.toml"] and revoked in files["ca.pem"]
    assert set(describe(files["node-n4.pem"]).hosts) == {"10.0.0.4", "all.example"}


def test_an_absolute_name_keeps_its_dot_in_the_settings_but_not_in_the_certificate(
    site, monkeypatch
):
    monkeypatch.setattr("coordinator.tools.setup.folders._families", lambda _: set())
    for _ in range(2):
        site.run("setup", "add", "n4.example.")
    assert "n4=n4.example.:2380" in site.settings("n4")["cluster"]
    certificate = (site.folder / "n4/node-n4.pem").read_bytes()
    assert set(describe(certificate).hosts) == {"n4.example", "all.example"}


@pytest.mark.ci
def test_interrupted_commands_can_be_repeated(site):
    for words, numbers in (
        (("add", "10.0.0.4", "10.0.0.5"), (1, 2, 3, 4, 5)),
        (("remove", "n1", "n4"), (2, 3, 5)),
    ):
        site.changes_left = 1
        assert "no majority" in site.run("setup", *words, code=2)
        site.changes_left = 1
        site.run("setup", *words)
        site.check(*numbers)
    before = site.files()
    site.run("setup", "add", "10.0.0.5")
    assert site.files() == before


def test_the_name_of_a_removed_node_is_not_given_to_another(site):
    said = site.run("setup", "remove", "n3")
    assert "ssh root@10.0.0.3 coordinator systemd uninstall" in said
    assert describe((site.folder / "admin/removed-n3.pem").read_bytes()).name == "n3"
    site.run("setup", "add", "10.0.0.4")
    site.check(1, 2, 4)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("add", "n1=10.0.0.4"), "n1 is a member at 10.0.0.1:2380"),
        (("add", "east=10.0.0.1"), "the machine of n1"),
        (("add", "10.0.0.4", "10.0.0.4"), "repeats a host"),
        (("add", "10.0.0.4", "N2=10.0.0.5"), "exists"),
        (("add", "admin=10.0.0.4"), "administrator"),
        (("add", "../x=10.0.0.4"), "letters, digits"),
        (("remove", "n1", "n9"), "no member n9"),
        (("remove", "n1", "n2", "n3"), "must remain"),
    ],
)
def test_a_mistake_changes_nothing(site, words, message):
    before = site.files()
    assert message in site.run("setup", *words, code=2)
    assert site.files() == before and len(site.members) == 3


def test_settings_that_cannot_be_edited_are_refused_first(site):
    (site.folder / "n2/coordinator.toml").write_text('[cluster]\nn2 = "10.0.0.2:2380"\n')
    assert "write it in one line" in site.run("setup", "add", "10.0.0.4", code=2)
    assert len(site.members) == 3


def test_endpoints_of_two_clusters_are_refused(site):
    site.cluster_ids["10.0.0.3:2379"] = 2
    assert "different clusters" in site.run("setup", "remove", "n3", code=2)
    for step, code in (("trust", 0), ("switch", 2)):
        done = CliRunner().invoke(main, ["certs", "replace-authority", str(site.folder), step])
        assert done.exit_code == code
    assert "different clusters" in done.output


def test_changes_by_hand_are_taken_over(site):
    context = site.folder / "admin/context.json"
    context.write_text(context.read_text().replace("10.0.0.3:2379", "10.0.0.3:2379,all.example:1"))
    site.members |= {4: member(4), 5: member(5, voter=False)}
    site.members[2].peer_address = "10.0.0.9:2380"
    del site.members[3]
    said = site.run("setup", "update")
    assert "n3 is no member" in said and "n4 has no folder" in said
    assert site.settings("n1")["cluster"] == "n1=10.0.0.1:2380,n2=10.0.0.9:2380,n4=10.0.0.4:2380"
    endpoints = json.loads(context.read_text())["endpoints"]
    assert endpoints == "10.0.0.1:2379,10.0.0.9:2379,10.0.0.4:2379,all.example:1"
