"""coordctl with endpoints of two clusters."""

import json

import pytest
from click.testing import CliRunner

from coordctl import options
from coordctl.commands import root
from coordinator_client import connect
from tests.support.ports import NOWHERE
from tests.unit.client.stage import StageThread


@pytest.fixture(scope="module")
def clusters():
    with StageThread() as one, StageThread() as other:
        for stage in (one, other):
            stage.stage.bus.addresses = dict(enumerate(stage.endpoints, 1))
        yield one, other


@pytest.fixture
def run(clusters, monkeypatch):
    for name in ("COMPARE_S", "COMPARE_READING_S"):
        monkeypatch.setattr(options, name, 5)

    def coordctl(*words, code, last=clusters[1].endpoints[0]):
        endpoints = ",".join((*clusters[0].endpoints[:2], last))
        done = CliRunner(catch_exceptions=False).invoke(root, ["--endpoints", endpoints, *words])
        assert done.exit_code == code, done.output
        return done

    return coordctl


@pytest.mark.ci
def test_writes_and_backups_are_refused(run, clusters, tmp_path):
    backup = tmp_path / "backup"
    for words in (("put", "/a", "1"), ("member", "remove", "c"), ("snapshot", "save", str(backup))):
        said = run(*words, code=1).stderr
        assert "different clusters" in said and clusters[1].endpoints[0] in said
    for each in clusters:
        with connect(each.endpoints) as client:
            assert client.get("/a") is None and len(client.members()) == 3
    assert not backup.exists()


def test_reads_go_on_with_a_warning(run):
    done = run("member", "list", code=0)
    assert "warning: the endpoints belong to different clusters" in done.stderr


def test_status_and_doctor_name_the_other_cluster(run, clusters):
    assert clusters[1].endpoints[0] in run("status", code=1).stderr
    first = json.loads(run("doctor", "-o", "json", code=2).stdout)["findings"][0]
    assert first["check"] == "endpoints" and clusters[1].endpoints[0] in first["problem"]


@pytest.mark.ci
def test_an_endpoint_that_is_down_is_no_other_cluster(run, clusters):
    for last in (NOWHERE, clusters[0].endpoints[2]):
        assert not run("put", "/b", "1", code=0, last=last).stderr
        assert not run("status", code=0, last=last).stderr
