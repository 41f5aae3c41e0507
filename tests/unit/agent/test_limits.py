"""Tests a whole agent whose node is at a limit."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from coordinator.gateways.consul.errors import failure
from coordinator.gateways.consul.services.host_protocol import HEARTBEAT
from coordinator.plugins.interface import STALE
from coordinator.shares.quotas import exceeded
from coordinator.state.commands import GrantPermission, Put, Write
from coordinator.state.model import Access, Permission
from tests.support.waiting import soon, until
from tests.unit.agent.conftest import Agent, shows, statuses

pytestmark = pytest.mark.ci


async def test_heartbeats_move_the_agent_away_from_a_full_node(consul, tmp_path):
    refused = []

    async def full(request):
        if HEARTBEAT not in request.path:
            reply = await consul.ask(request.method, request.raw_path[4:], await request.read())
            return web.Response(status=reply.status, text=reply.text)
        refused.append(request)
        return failure(exceeded("user", "ann", "watches", 1), request)

    async with (
        RawTestServer(full) as node,
        Agent(tmp_path, node.port, consul.port, ttl_s=3).running() as agent,
    ):
        sync = agent.host.sync
        sync._nodes._urls.sort(key=lambda url: f":{node.port}" not in url)
        refused.clear()
        for _ in range(3):
            assert await sync._beat()
        assert len(refused) == 1 and await statuses(consul) == {"serfHealth": "passing"}


@pytest.mark.parametrize(
    ("per_s", "count", "used", "ttl_s"),
    [
        pytest.param(4, 8, 0, 1, id="after a heartbeat"),
        pytest.param(2, 1, 2, 60, id="although joining takes two writes"),
    ],
)
async def test_services_beyond_the_write_rate_are_registered_soon(
    consul, tmp_path, per_s, count, used, ttl_s
):
    agent = Agent(tmp_path, consul.port, ttl_s=ttl_s)
    root, own = await consul.user("root"), await consul.user("db1", b"/services/")
    for key in b"/system/machines/db1", b"/services/consul-nodes/instances/db1":
        await consul.change(GrantPermission("db1", Permission(key, key + b"\0", Access.READ_WRITE)))
    await consul.hosted.host.acting_as("root").node.quotas.put(
        b"", "db1", {"writes_per_s": per_s}, soon()
    )
    names = [f"web{number}" for number in range(count)]
    agent.write("acl", acl={"tokens": dict.fromkeys(("agent", "default"), own["X_Consul_Token"])})
    agent.write("web", services=[{"name": name, "check": {"ttl": "1h"}} for name in names])
    for _ in range(used):
        await consul.propose(Write(Put(b"/services/x", b""), author="db1"))
    async with agent.running():
        await until(shows(consul, {f"service:{name}": "critical" for name in names}, **root))
    refusals = consul.node.measures.proposals_failed["QUOTA_EXCEEDED"]
    assert 0 < refusals <= (3 if used else 100)


async def test_a_refused_query_keeps_the_answer_for_an_outage(consul, cable, tmp_path):
    await consul.put("kv/a", b"1")
    async with Agent(tmp_path, cable.port).running() as agent:
        first = await agent.get("kv/a?stale")
        consul.hosted.host._http["consul_address"].waiting.limit = 0
        index = first.headers["X-Consul-Index"]
        assert (await agent.get(f"kv/a?stale&index={index}&wait=5s")).status == 429
        await cable.cut()
        kept = await agent.get("kv/a?stale")
        assert STALE in kept.headers and kept.json == first.json
