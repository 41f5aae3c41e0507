"""`coordctl machine`, with real members."""

import asyncio
import json

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from coordctl import services
from coordctl.commands import root
from coordinator.catalog.reading import listing
from coordinator_client import connect
from tests.unit.client.stage import StageThread

WAIT_S = 60


@pytest.fixture
def stage():
    # Capture the members' logs, which would otherwise end up in the command's output.
    with capture_logs(), StageThread(users=True) as stage:

        async def follow():
            return [asyncio.create_task(each.run()) for each in stage.stage.catalogs.values()]

        async def end():
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

        tasks = stage.run(follow)
        yield stage
        stage.run(end)


@pytest.fixture
def client(stage):
    with connect(stage.endpoints, timeout_s=WAIT_S, user="root", password="top") as client:
        for service, address in (("db", "10.0.0.9"), ("mail", "10.0.0.10"), ("web", "10.0.0.10")):
            fields = json.dumps({"address": address, "port": 80})
            client.put(f"/services/{service}/instances/1", fields)
        yield client


def run(stage, line, code=0, user=""):
    shared = ("--endpoints", stage.addresses, "--timeout", str(WAIT_S))
    env = {"COORDINATOR_USER": user, "COORDINATOR_PASSWORD": "top"} if user else {}
    done = CliRunner(catch_exceptions=False).invoke(root, (*shared, *line.split()), env=env)
    assert done.exit_code == code, done.output
    return done


def table(done):
    return [" ".join(line.split()) for line in done.stdout.splitlines()[1:]]


@pytest.mark.ci
def test_list_show_drain_and_undrain(stage, client, monkeypatch):
    monkeypatch.setattr(listing, "PAGE_LENGTH_MAX", 1)
    assert table(run(stage, "machine drain 10.0.0.10 --note disk")) == [
        "mail 1 10.0.0.10 80 draining changed",
        "web 1 10.0.0.10 80 draining changed",
    ]
    assert client.instances("web")[0].state.note == "machine drained: disk"
    assert table(run(stage, "machine list")) == ["10.0.0.9 1 1 0", "10.0.0.10 2 0 2 yes"]
    run(stage, "machine drain 10.0.0.10 --off")
    shown = json.loads(run(stage, "-o json machine show 10.0.0.10").stdout)
    assert [each["state"] for each in shown["instances"]] == ["passing", "passing"]
    assert "no instance runs on 10.0.0.1" in run(stage, "machine drain 10.0.0.1", 3).stderr


def test_a_drain_that_leaves_instances_fails_and_names_them(stage, client):
    for name in ("root", "ann"):
        client.add_user(name, "top")
    client.grant_role("root", "root")
    client.add_role("web")
    client.grant_role("ann", "web")
    client.grant_permission("web", "read-write", "/services/web/", prefix=True)
    client.enable_auth()
    assert "may not see all services" in run(stage, "machine drain 10.0.0.10", 1, "ann").stderr
    run(stage, "machine drain 10.0.0.10 --visible-only", 0, "ann")
    client.grant_permission("web", "read", "/services/", prefix=True)
    done = run(stage, "machine drain 10.0.0.10", 1, "ann")
    failed, drained = table(done)
    assert failed.startswith("mail 1 10.0.0.10 80 passing failed") and "/services/mail/" in failed
    assert drained.endswith("draining unchanged") and "1 of 2 instances" in done.stderr


@pytest.mark.ci
def test_decisions_are_shown_without_their_instances(stage, client):
    client.put("/services/db/instances/2", json.dumps({"address": "10.0.0.10", "port": 80}))
    run(stage, "maintenance db 1 --note disk")
    run(stage, "machine drain 10.0.0.9")
    assert "absent" not in run(stage, "services db").stderr
    run(stage, "deregister db 1")
    assert table(run(stage, "machine list"))[0] == "10.0.0.9 0 0 0 yes"
    assert "is drained" in run(stage, "machine show 10.0.0.9").stderr
    assert json.loads(run(stage, "-o json machine show 10.0.0.9").stdout)["drained"]
    assert "1 is absent, and stays in maintenance" in run(stage, "services db").stderr
    shown = json.loads(run(stage, "-o json services db").stdout)
    assert shown["absent_in_maintenance"] == [{"id": "1", "note": "disk"}]
    run(stage, "maintenance --off db 1")
    assert "absent" not in run(stage, "services db").stderr


@pytest.mark.ci
def test_a_decision_says_what_counts_afterwards(stage, client):
    def define(**fields):
        definition = {"address": "10.0.0.9", "port": 80, **fields}
        client.put("/services/db/instances/1", json.dumps(definition))

    assert not run(stage, "maintenance db 1").stderr
    for line in ("drain db 1", "drain db 1 --off"):
        assert "until `coordctl maintenance --off`" in run(stage, line).stderr
    run(stage, "drain db 1")
    assert "is still draining" in run(stage, "maintenance db 1 --off").stderr
    assert not run(stage, "drain db 1 --off").stderr

    define(checks={"alive": {"kind": "ttl", "ttl_ms": 60_000}}, generated_id=True)
    assert not run(stage, "maintenance db 1").stderr
    assert "absent" not in run(stage, "services db").stderr
    assert run(stage, "maintenance db 1 --off").stdout == "db  1  critical\n"

    run(stage, "maintenance db 1")
    run(stage, "machine drain 10.0.0.9")
    run(stage, "deregister db 1")
    client.put("/services/db/instances/2", json.dumps({"address": "10.0.0.8", "port": 80}))
    assert "1 is absent" in run(stage, "services db").stderr
    assert run(stage, "maintenance db 1 --off").stdout == "db  1  removed\n"
    assert "is no longer drained" in run(stage, "machine drain 10.0.0.9 --off").stderr


def test_the_list_says_how_many_names_it_leaves_out(stage, client):
    for n in range(11):
        fields = json.dumps({"address": "10.0.0.9", "port": 1, "node": f"n{n}"})
        client.put(f"/services/a/instances/{n}", fields)
    assert "n6 n7 and 3 more" in run(stage, "machine list").stdout
    assert json.loads(run(stage, "-o json machine list").stdout)["machines"][0]["more_names"] == 3


def test_services_are_counted_without_a_call_for_each(stage, client, monkeypatch):
    monkeypatch.setattr(services, "ask", lambda *_: services.pb.ListDeadServicesResponse())
    monkeypatch.delattr(type(client), "instances")
    client.put("/services/web/state/1", '{"state": "warning"}')
    client.put("/services/web/instances/2", '{"address": "h", "port": 1}')
    assert table(run(stage, "services")) == ["db 1 1", "mail 1 1", "web 2 1"]
    for name in ("root", "ann"):
        client.add_user(name, "top")
    client.add_role("team")
    client.grant_role("root", "root")
    client.grant_role("ann", "team")
    for folder in ("web", "db/instances"):
        client.grant_permission("team", "read", f"/services/{folder}/", prefix=True)
    client.enable_auth()
    assert table(run(stage, "services", user="ann")) == ["web 2 1"]
