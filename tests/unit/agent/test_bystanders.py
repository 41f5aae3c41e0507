"""One caller's trouble stays with it, news ends an agent's pauses, and cached answers keep their true age."""

import asyncio
import contextlib

import dns.flags
import pytest
from structlog.testing import capture_logs

from coordinator.agent.nodes import Nodes, Unavailable
from coordinator.agent.recursors import Recursors
from coordinator.agent.sync import Sync
from coordinator.gateways.dns.forwarding import Forwarder
from coordinator.gateways.dns.host_lookup import HostLookup
from coordinator.plugins.interface import STALE
from coordinator.state.commands import GrantRole
from tests.support.waiting import until
from tests.unit.agent.conftest import Agent, shows
from tests.unit.agent.stage import found, machine_user, recursor, register
from tests.unit.gateways.dns.servers import Resolver

pytestmark = pytest.mark.ci


@pytest.fixture
async def lookups(consul, monkeypatch):
    """Registers the services `slow` and `web`. Returns a queue with a future for each lookup of the slow host name."""
    waiting = asyncio.Queue()

    async def find(*_):
        waiting.put_nowait(result := asyncio.Future())
        return await result

    monkeypatch.setattr(HostLookup, "find", find)
    monkeypatch.setattr("coordinator.agent.nodes.PROBE_S", 60)
    monkeypatch.setattr("coordinator.agent.dns.PATIENCE_S", 60)
    await register(consul, "slow", "db.example")
    await register(consul, "web", "10.0.0.2")
    return waiting


async def test_a_name_that_times_out_makes_no_other_answer_stale(
    consul, lookups, tmp_path, monkeypatch
):
    async with Agent(tmp_path, consul.port, ttl_s=600).running() as agent:
        assert await found(agent, "web") == ["10.0.0.2"]
        await agent.get("catalog/service/web?stale")
        with monkeypatch.context() as patch:
            patch.setattr("coordinator.agent.dns.LOOKUP_S", 0.01)
            assert await found(agent, "slow") == "SERVFAIL"
        await register(consul, "web", "10.0.0.3")
        assert await found(agent, "web") == ["10.0.0.3"]
        assert "10.0.0.3" in (await agent.get("catalog/service/web?stale")).text
        assert not agent.host.nodes.down


async def test_a_slow_name_leaves_room_for_other_names(consul, lookups, tmp_path, monkeypatch):
    monkeypatch.setattr("coordinator.agent.dns.LOOKUPS_MAX", 2)
    monkeypatch.setattr("coordinator.agent.dns.LOOKUP_S", 60)
    async with Agent(tmp_path, consul.port, ttl_s=600).running() as agent:
        for refused in "SERVFAIL", ["10.0.0.5"]:
            slow = asyncio.create_task(found(agent, "slow"))
            lookup = await lookups.get()
            assert await found(agent, "slow") == refused and lookups.empty()
            assert (await agent.resolve("web.service.consul")).flags & dns.flags.AA
            lookup.set_result([bytes([10, 0, 0, 5])])
            assert await slow == ["10.0.0.5"]


async def test_queries_for_one_host_share_a_place_at_the_recursors():
    with contextlib.closing(await Resolver(recursor).start()) as server:
        recursors = Recursors(Forwarder([server.address], 60, 4))
        hosts = ["other.example"] * 9 + ["db.example"]
        *_, last = await asyncio.gather(*(recursors.find([host]) for host in hosts))
        assert last == [bytes([10, 0, 0, 5])] and not recursors.running


async def test_a_stale_nodes_answer_is_cached_within_the_age_limits(consul, tmp_path, monkeypatch):
    real, agent = Nodes.ask, Agent(tmp_path, consul.port, ttl_s=600)

    async def ask(nodes, *arguments, **options):
        if nodes.down:
            raise Unavailable("the node does not answer")
        reply = await real(nodes, *arguments, **options)
        marks = {STALE: "yes", "X-Consul-LastContact": "600000"}
        return reply._replace(headers={**reply.headers, **marks})

    await register(consul, "web", "10.0.0.2")
    agent.write("dns", dns_config={"max_stale": "10m"})
    async with agent.running():
        monkeypatch.setattr(Nodes, "ask", ask)
        await agent.get("catalog/service/web?stale")
        assert await found(agent, "web") == ["10.0.0.2"]
        agent.host.nodes.down = True
        cached = await agent.get("catalog/service/web?max_stale=1h")
        assert int(cached.headers["X-Consul-LastContact"]) >= 600_000
        assert (await agent.get("catalog/service/web?max_stale=5m")).status == 500
        assert await found(agent, "web") == ["10.0.0.2"]
        monkeypatch.setattr("coordinator.agent.dns.trust_s", lambda host: 600.0)
        await register(consul, "db", "10.0.0.3")
        agent.host.nodes.down = False
        assert await found(agent, "db") == ["10.0.0.3"]
        agent.host.nodes.down = True
        assert await found(agent, "db") == "SERVFAIL"


async def test_a_new_right_ends_the_pauses_of_watches_and_refused_services(
    consul, agent, tmp_path, monkeypatch
):
    monkeypatch.setattr("coordinator.agent.sync.REFUSED_PAUSE_S", 3600)
    monkeypatch.setattr("coordinator.agent.watches.RETRY_S", 3600)
    root, own = await consul.user("root"), await machine_user(consul, "db1")
    tokens = {"agent": own, "default": await consul.user("web")}
    agent.write("acl", acl={"tokens": {n: each["X_Consul_Token"] for n, each in tokens.items()}})
    watch = {"type": "key", "key": "a", "args": ["touch", str(tmp_path / "called")]}
    agent.write("web", service={"name": "web", "check": {"ttl": "1h"}}, watches=[watch])
    with capture_logs() as logs:
        async with agent.running():
            await until(lambda: "a watch fails" in str(logs) and agent.host.sync.denied)
            await consul.change(GrantRole("web", "root"))
            await until(shows(consul, {"service:web": "critical"}, **root))
            await until((tmp_path / "called").exists)


async def test_a_service_whose_writes_fail_does_not_hold_up_the_repair(consul, agent, monkeypatch):
    async def write(sync, id, entry, real=Sync.write):
        if id == "a":
            raise Unavailable("the node does not answer")
        await real(sync, id, entry)

    monkeypatch.setattr(Sync, "write", write)
    agent.write("all", services=[{"name": name, "check": {"ttl": "1h"}} for name in "ab"])
    async with agent.running():
        await until(shows(consul, {"service:b": "critical"}))
