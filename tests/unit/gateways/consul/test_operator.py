"""Raft, autopilot, metrics and saving snapshots."""

import hashlib
import io
import tarfile

import pytest
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families

from coordinator.access.user_node import UserNode
from coordinator.gateways.consul import autopilot
from tests.unit.agent.conftest import Agent

CONFIGURATION = "operator/autopilot/configuration"


async def test_only_root_changes_the_members_and_saves_snapshots(consul):
    ann = await consul.user("ann", b"/")
    other = (await consul.get("operator/raft/configuration", **ann)).json["Servers"][1]["ID"]
    for method, path in (
        ("DELETE", f"operator/raft/peer?id={other}"),
        ("POST", "operator/raft/transfer-leader"),
        ("GET", "snapshot"),
        ("PUT", "snapshot"),
        ("PUT", CONFIGURATION),
    ):
        assert (await consul.ask(method, path, **ann)).status == 403
    for path in "autopilot/health", "autopilot/configuration", "usage", "keyring":
        assert (await consul.get(f"operator/{path}")).status == 403
    assert not consul.bus.changes


async def test_a_silent_member_is_unhealthy(consul, monkeypatch):
    assert (await consul.get("operator/autopilot/health")).json["Healthy"]
    consul.bus.tap = lambda origin, member, payload: False
    monkeypatch.setattr(autopilot, "EXAMINE_S", 0.01)
    found = await consul.get("operator/autopilot/health")
    assert (found.status, found.json["FailureTolerance"]) == (429, 0)
    assert [server["SerfStatus"] for server in found.json["Servers"]] == ["alive", "failed"]


async def test_the_configuration_of_autopilot_is_compared_and_set(consul):
    first = (await consul.get(CONFIGURATION)).json
    wanted = first | {"LastContactThreshold": "1m30s", "MaxTrailingLogs": 7, "MinQuorum": 3}
    for index, applied in (0, False), (99, False), (first["ModifyIndex"], True), (1, False):
        assert (await consul.put(f"{CONFIGURATION}?cas={index}", wanted)).json is applied
    stored = (await consul.get(CONFIGURATION)).json
    assert stored | {"CreateIndex": 1, "ModifyIndex": 1} == wanted
    for body, status in (
        ({"CleanupDeadServers": True}, 501),
        ({"ServerStabilizationTime": "10s"}, 501),
        ({"LastContactThreshold": "-1s"}, 400),
        ({"LastContactThreshold": "soon"}, 400),
        ({"MaxTrailingLogs": 1 << 70}, 400),
    ):
        assert (await consul.put(CONFIGURATION, body)).status == status
    assert (await consul.put(f"{CONFIGURATION}?cas={stored['ModifyIndex']}", {})).json is True
    assert (await consul.get(CONFIGURATION)).json["MaxTrailingLogs"] == 0


@pytest.mark.parametrize(
    ("thresholds", "healthy"),
    [
        ({}, True),
        ({"MaxTrailingLogs": 5, "LastContactThreshold": "2s"}, True),
        ({"MaxTrailingLogs": 4}, False),
        ({"LastContactThreshold": "1s"}, False),
    ],
)
async def test_thresholds_decide_who_is_healthy(consul, monkeypatch, thresholds, healthy):
    examine = UserNode.examine

    async def lagging(node, timeout_s):
        found = await examine(node, timeout_s)
        other = found.members[1]
        other.lag, other.vitals = 5, replace(other.vitals, staleness_s=2.0)
        return found

    monkeypatch.setattr(UserNode, "examine", lagging)
    await consul.put(CONFIGURATION, thresholds)
    found = await consul.get("operator/autopilot/health")
    assert [server["Healthy"] for server in found.json["Servers"]] == [True, healthy]
    assert found.status == (200 if healthy else 429)


async def test_servers_have_their_datacenter_in_their_wan_names(consul):
    names = [member["Name"] for member in (await consul.get("agent/members?wan=1")).json]
    assert names == ["a.dc1", "b.dc1"]


async def test_the_keyring_answers_as_without_encryption(consul):
    for method in "GET", "POST", "PUT", "DELETE":
        found = await consul.ask(method, "operator/keyring")
        assert found.status == 500 and "(encryption not enabled)" in found.text


async def test_the_metrics_of_a_node(consul):
    gauges = (await consul.get("agent/metrics")).json["Gauges"]
    assert {"Name": "coordinator_consul_connections", "Value": 1, "Labels": {}} in gauges
    text = (await consul.get("agent/metrics", Accept="text/plain;version=0.0.4")).text
    names = [family.name for family in text_string_to_metric_families(text)]
    assert names == [gauge["Name"] for gauge in gauges]
    await consul.user("root")
    assert (await consul.get("agent/metrics")).status == 403


async def test_a_snapshot_comes_in_consuls_archive_through_an_agent(consul, tmp_path):
    content = consul.bus.members[0].snapshot_content = bytes(range(251)) * 2000
    async with Agent(tmp_path, consul.port).running() as agent:
        saved = await agent.get("snapshot")
    with tarfile.open(fileobj=io.BytesIO(saved.body), mode="r:gz") as archive:
        files = {each.name: archive.extractfile(each).read() for each in archive}
    sums = files.pop("SHA256SUMS").decode().splitlines()
    assert sums == [f"{hashlib.sha256(data).hexdigest()}  {name}" for name, data in files.items()]
    assert files["state.bin"] == content and saved.index > 0
