"""The fields of checks that concern TLS and warnings."""

import asyncio
import ssl

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from coordinator.checks.verdicts import ResultCounter
from tests.support.certificates import Authority
from tests.support.waiting import until
from tests.unit.agent.conftest import shows


@pytest.fixture
async def secure(tmp_path, monkeypatch):
    """The address of a server whose certificate is trusted, and only has the name `web.example`."""
    authority, context = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("web.example"))
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    monkeypatch.setattr("coordinator.net.outbound.tls._contexts", {})

    async def answer(request):
        return web.Response()

    application = web.Application()
    application.router.add_get("/", answer)
    server = TestServer(application, host="127.0.0.1")
    await server.start_server(ssl=context)
    yield f"127.0.0.1:{server.port}"
    await server.close()


@pytest.mark.ci
async def test_tls_is_used_with_the_given_name(agent, consul, secure):
    name, tcp = {"tls_server_name": "web.example"}, {"tcp": secure, "tcp_use_tls": True}
    passing = {
        "http": {"http": f"https://{secure}/"} | name,
        "tcp": tcp | name,
        "unverified": tcp | {"tls_skip_verify": True},
    }
    critical = {
        "http by address": {"http": f"https://{secure}/"},
        "tcp by address": tcp,
        "no TLS": tcp | {"tcp": f"127.0.0.1:{consul.port}", "tls_skip_verify": True},
    }
    checks = [{"name": id, "interval": "1s", **each} for id, each in passing.items()]
    checks += [
        {"name": id, "interval": "1s", "status": "passing", **each} for id, each in critical.items()
    ]
    agent.write("checks", checks=checks)
    async with agent.running():
        wanted = dict.fromkeys(passing, "passing") | dict.fromkeys(critical, "critical")
        await until(shows(consul, wanted))


def test_only_a_passing_check_gets_a_warning_before_it_is_critical():
    counter = ResultCounter(4, 1, "critical", failures_before_warning=2)
    seen = [counter.observe(result == "+") for result in "--+----"]
    assert seen == ["critical"] * 2 + ["passing"] * 2 + ["warning"] * 2 + ["critical"]


@pytest.mark.ci
@pytest.mark.parametrize("at", ["agent", "node"])
async def test_failures_before_warning(agent, consul, at):
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1")
    check = {"TCP": f"127.0.0.1:{server.sockets[0].getsockname()[1]}", "Interval": "1s"}
    check |= {"FailuresBeforeWarning": 1, "FailuresBeforeCritical": 100}

    async def has(status):
        found = (await consul.get("health/checks/web")).json
        return [each["Status"] for each in found] == [status]

    async with agent.running():
        async with server:
            api = agent if at == "agent" else consul
            await api.put("agent/service/register", {"Name": "web", "Check": check})
            await until(lambda: has("passing"))
        await until(lambda: has("warning"))
        await api.put("agent/service/deregister/web")
        never_passes = {"Name": "web", "ID": "new", "Check": check | {"Status": "passing"}}
        assert (await api.put("agent/service/register", never_passes)).status == 200
        await until(lambda: has("warning"))


@pytest.mark.ci
@pytest.mark.parametrize("at", ["agent", "node"])
async def test_a_new_service_is_probed_until_it_passes(agent, consul, monkeypatch, at):
    failures = ["refused"] * 3

    async def probe(self, check):
        return failures.pop() if failures else None

    async def passes():
        return (await consul.get("health/service/web?passing")).json

    monkeypatch.setattr("coordinator.checks.probes.Prober.probe", probe)
    monkeypatch.setattr("coordinator.checks.startup.PROBE_INTERVAL_S", 0.01)
    check = {"TCP": f"127.0.0.1:{consul.port}", "Interval": "1h"}
    async with agent.running():
        api = agent if at == "agent" else consul
        await api.put("agent/service/register", {"Name": "web", "Check": check})
        await until(passes)
    assert not failures
