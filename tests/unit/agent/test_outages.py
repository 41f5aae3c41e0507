"""Tests what an agent serves while its cluster is unreachable."""

import asyncio
import ssl

import dns.asyncquery
import dns.flags
import dns.message
import dns.rcode
import pytest
from structlog.testing import capture_logs

from coordinator.agent.folder import Folder
from coordinator.agent.nodes import Nodes, Unavailable
from coordinator_common.certificates.tls import Tls
from tests.support.certificates import Authority
from tests.support.ports import find_free_ports
from tests.support.waiting import until
from tests.unit.agent.conftest import Agent, shows
from tests.unit.agent.stage import found, machine_user, register

pytestmark = pytest.mark.ci

WEB = {"name": "web", "check": {"ttl": "1h"}}


@pytest.fixture(params=["plain", "tls"])
async def cable(request, cable, tmp_path_factory, monkeypatch):
    if request.param == "tls":
        authority = Authority(tmp_path_factory.mktemp("authority"))
        monkeypatch.setenv("COORDINATOR_CACERT", str(authority.file))
        cable.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        cable.tls.load_cert_chain(*authority.issue("node", "127.0.0.1"))
        await cable.cut()
        await cable.connect()
    return cable


async def statuses_for(agent, **token):
    """Returns the HTTP statuses of a report for the service `web`, and of all views of it."""
    replies = [await agent.put("agent/check/pass/service:web", **token)]
    for path in "services", "checks", "health/service/name/web", "health/service/id/web":
        replies.append(await agent.get(f"agent/{path}", **token))
        assert replies[-1].status != 200 or "web" in replies[-1].text
    return {each.status for each in replies}


@pytest.mark.parametrize("since", ["nothing", "authentication", "acl.enabled"])
async def test_a_restart_remembers_that_authentication_was_off(consul, cable, tmp_path, since):
    agent = Agent(tmp_path, cable.port)
    agent.write("web", service=WEB)
    async with agent.running():
        if since == "authentication":
            await consul.user("root")
            await until(lambda: not agent.host.sync.connected)
    await cable.cut()
    agent.write("acl", acl={"enabled": since == "acl.enabled"})
    async with agent.running():
        assert await statuses_for(agent) == {200 if since == "nothing" else 500}
        assert (await agent.put("agent/token/agent_recovery", {"Token": "a"})).status == 500


@pytest.mark.parametrize("cable", ["plain"], indirect=True)
async def test_turning_authentication_on_drops_the_cached_answers(
    consul, cable, tmp_path, monkeypatch
):
    monkeypatch.setattr("coordinator.agent.relay.RETRY_S", 0)
    agent = Agent(tmp_path, cable.port)
    await register(consul, "web", "10.0.0.2")
    async with agent.running():
        assert (await agent.get("catalog/service/web?stale")).status == 200
        assert await found(agent, "web") == ["10.0.0.2"]
        root = await consul.user("root")
        await until(lambda: agent.host.sync.authentication)
        assert (await agent.get("catalog/services?stale", **root)).status == 200
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        assert (await agent.get("catalog/service/web?stale")).status == 500
        assert await found(agent, "web") == "SERVFAIL"
        assert (await agent.get("catalog/services?stale", **root)).status == 200


async def test_a_failed_record_of_authentication_is_repeated(consul, agent, tmp_path, monkeypatch):
    folder, failures = Folder(str(tmp_path / "data")), []

    def fail(_, *, off):
        failures.append(off)
        raise OSError("Input/output error")

    async with agent.running():
        assert folder.authentication_was_off()
        with monkeypatch.context() as patch:
            patch.setattr(Folder, "save_authentication", fail)
            patch.setattr("os.access", lambda *_: False)
            await consul.user("root")
            await until(lambda: failures)
            assert not folder.authentication_was_off()
        await until(lambda: not folder.authentication_was_off(), 5)


async def test_the_token_in_a_file_acts_on_its_service(consul, cable, tmp_path):
    own, web = await machine_user(consul, "db1"), await consul.user("web", b"/services/web/")
    agent = Agent(tmp_path, cable.port)
    agent.write("acl", acl={"default_policy": "deny", "tokens": {"agent": own["X_Consul_Token"]}})
    agent.write("web", services=[WEB | {"token": web["X_Consul_Token"]}, WEB | {"name": "db"}])
    await cable.cut()
    async with agent.running():
        assert await statuses_for(agent, **web) == {200}
        assert await statuses_for(agent) == await statuses_for(agent, X_Consul_Token="a") == {403}
        assert (await agent.put("agent/check/pass/service:db", **web)).status == 500
        assert (await agent.get("agent/health/service/name/db", **web)).status == 500


async def test_the_last_answer_serves_every_form_of_a_query(consul, cable, tmp_path):
    agent, name = Agent(tmp_path, cable.port), "web.service.consul"
    for n in range(12):
        body = {"Node": f"h{n}", "Address": f"10.0.0.{n}", "Service": {"Service": "web", "Port": 1}}
        await consul.put("catalog/register", body)
    assert len((await consul.get("catalog/service/web")).json) == 12

    async def ask(kind, **options):
        query = dns.message.make_query(name, kind, **options)
        return await dns.asyncquery.udp(query, "127.0.0.1", port=agent.dns_port, timeout=10)

    async with agent.running():
        addresses, whole = await ask("A", use_edns=0), await agent.resolve(name, "SRV", tcp=True)
        assert (await ask("SRV", payload=600)).flags & dns.flags.TC
        missing = await agent.resolve("no.service.consul")
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        for options in {}, {"payload": 4096}, {"flags": 0}, {"flags": dns.flags.AD}:
            answer = await ask("A", **options)
            assert answer.answer == addresses.answer and bool(answer.opt) == ("payload" in options)
        large, small = await ask("SRV", payload=4096), await ask("SRV")
        assert large.answer == whole.answer and not large.flags & dns.flags.TC
        assert sorted(map(str, large.additional)) == sorted(map(str, whole.additional))
        assert small.flags & dns.flags.TC and 0 < len(small.answer[0]) == len(small.additional) < 12
        again = await agent.resolve("no.service.consul", tcp=True)
        assert (again.rcode(), again.authority) == (dns.rcode.NXDOMAIN, missing.authority)


async def test_a_cached_name_does_not_wait_for_silent_nodes(consul, agent, monkeypatch):
    given_up = asyncio.Semaphore(0)

    async def silent(*_, **__):
        await given_up.acquire()
        raise Unavailable("the node does not answer")

    await register(consul, "web", "10.0.0.2")
    async with agent.running():
        assert await found(agent, "web") == ["10.0.0.2"]
        with monkeypatch.context() as patch:
            patch.setattr(Nodes, "read_promptly", silent)
            assert await found(agent, "web") == ["10.0.0.2"]
            given_up.release()
            patch.setattr(Nodes, "silent", True)
            patch.setattr("coordinator.agent.dns.PATIENCE_S", 60)
            assert await found(agent, "web") == ["10.0.0.2"]
        await register(consul, "web", "10.0.0.3")
        assert await found(agent, "other") == "NXDOMAIN"
        assert await found(agent, "web") == ["10.0.0.3"]


async def test_a_host_that_returns_is_not_told_to_deregister(consul, cable, tmp_path):
    async with Agent(tmp_path, cable.port).running():
        await cable.cut()
        await until(shows(consul, {"serfHealth": "critical"}))
        with capture_logs() as logs:
            await cable.connect()
            await until(shows(consul, {}))
    assert "joins again" in str(logs) and "deregister" not in str(logs)


async def test_a_refused_connection_names_no_python_object(tmp_path):
    (port,) = find_free_ports(1)
    nodes = Nodes([("127.0.0.1", port)], Tls(ca_file=str(Authority(tmp_path).file)))
    with pytest.raises(Unavailable, match=f"127.0.0.1:{port}") as raised:
        await nodes.ask("GET", "status/leader", token="", repeatable=True, retry_s=0)
    await nodes.close()
    assert "SSLContext" not in str(raised.value)
