"""Tests whether an agent's host is admitted to the catalog, and under which name."""

import json
import uuid

import pytest
from structlog.testing import capture_logs

from tests.support.waiting import until
from tests.unit.agent.conftest import Agent
from tests.unit.agent.stage import WEB, machine_user


def configure(agent, **changes):
    agent.write("agent", **json.loads((agent.folder / "agent.json").read_text()) | changes)


def hosts(consul):
    return sorted(each.node for each in consul.hosted.catalog.service("web"))


@pytest.mark.ci
@pytest.mark.parametrize("address", ["127.0.0.7", "127.0.0.8"])
async def test_a_renamed_host_leaves_nothing_behind(consul, agent, address):
    agent.write("web", service=WEB)
    async with agent.running():
        await until(lambda: hosts(consul) == ["db1"])
    configure(agent, node_name="db2", advertise_addr=address)
    async with agent.running():
        await until(lambda: hosts(consul) == ["db2"])
        assert (await consul.get("catalog/node/db1")).json is None


@pytest.mark.ci
async def test_a_copy_of_a_machine_leaves_the_original_alone(consul, tmp_path):
    id, agents = str(uuid.uuid4()), []
    for number in 1, 2:
        agents.append(Agent(tmp_path / str(number), consul.port, name=f"db{number}", ttl_s=30))
        configure(agents[-1], node_id=id, advertise_addr=f"127.0.0.{number}")
    async with agents[0].running(), agents[1].running():
        path = f"coordinator/heartbeat/db2?agent={id}&former=127.0.0.2"
        assert json.dumps({"db1": False}) in json.dumps((await consul.put(path)).json)
        assert (await consul.get("catalog/node/db1")).json


@pytest.mark.ci
async def test_only_its_owner_removes_the_former_host(consul, agent):
    root, tokens = await consul.user("root"), {}
    for name in "db1", "db2":
        tokens[name] = {"agent": (await machine_user(consul, name))["X_Consul_Token"]}
    configure(agent, acl={"tokens": tokens["db1"]})
    async with agent.running():
        pass
    configure(agent, node_name="db2", acl={"tokens": tokens["db2"]})
    with capture_logs() as logs:
        async with agent.running():
            await until(lambda: any(e.get("remedy") == "consul force-leave db1" for e in logs))
    assert (await consul.get("catalog/node/db1", **root)).json


@pytest.mark.ci
async def test_readiness_and_the_leader(consul, cable, tmp_path):
    agent = Agent(tmp_path, cable.port)

    async def seen():
        stats = (await agent.get("agent/self")).json["Stats"]["consul"]
        async with agent.client.get(f"http://127.0.0.1:{agent.port}/readyz") as response:
            return response.status, stats["leader_addr"]

    leader = (await consul.get("status/leader")).json
    assert (await consul.get("agent/self")).json["Stats"]["consul"]["leader_addr"] == leader != ""
    async with agent.running():
        assert await seen() == (200, leader)
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        assert await seen() == (503, "")


async def test_an_agent_that_is_refused_is_not_ready(consul, agent):
    await consul.user("root")
    async with agent.running(), agent.client.get(f"http://127.0.0.1:{agent.port}/readyz") as found:
        assert found.status == 503


async def test_a_caller_without_an_agent_finds_its_own_node(consul):
    name = (await consul.get("agent/self")).json["Config"]["NodeName"]
    node = (await consul.get(f"catalog/node/{name}")).json
    assert (node["Node"]["Node"], node["Node"]["Address"]) == (name, "127.0.0.1")
    assert node["Services"] == {}
    assert (await consul.get(f"catalog/node-services/{name}")).json["Services"] == []
    checks = (await consul.get(f"health/node/{name}")).json
    assert [(each["CheckID"], each["Status"]) for each in checks] == [("serfHealth", "passing")]
    assert (await consul.get("catalog/node/ip-127-0-0-9")).json is None


async def test_a_session_needs_a_known_node(consul):
    await consul.put("catalog/register", {"Node": "db1", "Address": "10.0.0.1"})
    for node, status in ("DB1", 200), ("ip-127-0-0-1", 200), ("a", 200), ("db2", 500):
        assert (await consul.put("session/create", {"Node": node, "Checks": []})).status == status
