"""Network coordinates, and `near`."""

import asyncio

import pytest

from coordinator.gateways.consul.services import coordinates
from tests.support.waiting import until
from tests.unit.agent.conftest import Agent
from tests.unit.agent.stage import machine_user
from tests.unit.gateways.consul.conftest import serving


def placed(node, x=0.0):
    place = {"Vec": [x, *[0.0] * 7], "Error": 1.5, "Adjustment": 0.0, "Height": 0.001}
    return {"Node": node, "Segment": "", "Coord": place}


async def register(consul, *nodes):
    for node in nodes:
        wanted = {"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web"}}
        assert (await consul.put("catalog/register", wanted)).status == 200


async def test_a_coordinate_goes_with_its_node(consul):
    await register(consul, "N1", "n2")
    before = await consul.get("coordinate/nodes")
    waiting = asyncio.create_task(consul.get(f"coordinate/nodes?index={before.index}"))
    for _ in range(2):
        assert (await consul.put("coordinate/update", placed("N1"))).status == 200
    assert (before.json, (await waiting).json) == ([], [placed("N1")])
    found = await consul.get("coordinate/node/n1")
    assert found.json == [placed("N1")]
    assert (await consul.get("coordinate/node/n2")).status == 404
    waiting = asyncio.create_task(consul.get(f"coordinate/node/n1?index={found.index}"))
    await consul.put("catalog/deregister", {"Node": "n1"})
    assert (await waiting).status == 404
    await register(consul, "n1")
    assert (await consul.get("coordinate/nodes")).json == []


async def test_the_keys_of_removed_nodes_are_deleted(monkeypatch, reported):
    monkeypatch.setattr(coordinates, "SWEEP_PERIOD_S", 0.01)
    async with serving() as consul:
        await register(consul, "n1", "n2")
        for node in "n1", "n2":
            await consul.put("coordinate/update", placed(node))
        await consul.put("catalog/deregister", {"Node": "n2"})
        await until(lambda: not consul.node.state.get(coordinates.key_of("n2")))
        assert (await consul.get("coordinate/nodes")).json == [placed("n1")]
    assert reported() == ["coordinates"]


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (placed("unknown"), 404),
        (placed(""), 400),
        (placed("a", "far"), 400),
        (placed("a") | {"Coord": {}}, 400),
        (placed("a") | {"Segment": "b"}, 501),
    ],
)
async def test_refusals(consul, body, status):
    assert (await consul.put("coordinate/update", body)).status == status


async def test_only_the_owner_places_a_node_and_only_who_sees_it_reads_that(consul):
    await register(consul, "n1", "n2")
    owner = await machine_user(consul, "n1")
    web, shop = [await consul.user(n, f"/services/{n}/".encode()) for n in ("web", "shop")]
    for node, header, status in ("n1", web, 403), ("n2", owner, 403), ("n1", owner, 200):
        assert (await consul.put("coordinate/update", placed(node), **header)).status == status
    assert (await consul.get("coordinate/nodes", **web)).json == [placed("n1")]
    assert (await consul.get("coordinate/nodes", **shop)).json == []
    assert (await consul.get("coordinate/node/n1", **shop)).status == 404


@pytest.mark.ci
async def test_near_sorts_by_distance(consul, tmp_path):
    await register(consul, "n1", "n2", "n3", "n4")
    await consul.ask("POST", "query", {"Name": "q", "Service": {"Service": "web", "Near": "n3"}})
    async with Agent(tmp_path, consul.port).running() as agent:
        for node, x in ("n2", 0.1), ("n3", 0.5), ("n4", 0.4), ("db1", 0.0):
            assert (await agent.put("coordinate/update", placed(node, x))).status == 200

        async def order(path):
            return [each["Node"] for each in (await agent.get(path)).json]

        assert await order("catalog/service/web?near=_agent") == ["n2", "n4", "n3", "n1"]
        assert await order("catalog/service/web?near=n4") == ["n4", "n3", "n2", "n1"]
        assert await order("catalog/nodes?near=N3") == ["n3", "n4", "n2", "db1", "a", "b", "n1"]
        found = (await agent.get("query/q/execute")).json["Nodes"]
        await agent.put("coordinate/update", placed("n1", 0.41))
        assert await order("catalog/service/web?near=n4") == ["n4", "n1", "n3", "n2"]
    assert [each["Node"]["Node"] for each in found] == ["n3", "n4", "n2", "n1"]
