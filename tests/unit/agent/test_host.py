"""An agent represents its host in the catalog, and keeps the host's entries there up to date."""

import asyncio
import contextlib
import json

import dns.edns
import dns.flags
import dns.rcode
import pytest
from structlog.testing import capture_logs

from coordinator.access.tokens import TokenVerifier
from coordinator.catalog.instances import NODES
from coordinator.gateways.consul.services import declared_checks, hosts
from coordinator.state.commands import (
    ChangeAccounts,
    DeleteUser,
    Put,
    SessionClose,
    Write,
)
from coordinator.state.model import Access
from tests.support.ports import find_free_ports
from tests.support.waiting import idle, until
from tests.unit.agent.conftest import Agent, shows, statuses
from tests.unit.agent.stage import WEB, machine_user
from tests.unit.gateways.consul.conftest import serving

PASSING = {"service:web": "passing"}


@pytest.mark.ci
async def test_files_and_registrations_reach_the_catalog(consul, agent):
    agent.write("web", service=WEB, node_meta={"rack": "a"})
    async with agent.running():
        await until(shows(consul, PASSING))
        (entry,) = (await agent.get("health/service/web?passing")).json
        node = entry["Node"]
        assert (node["Node"], node["Address"], node["Meta"]) == ("db1", "127.0.0.7", {"rack": "a"})
        assert [check["Type"] for check in entry["Checks"]] == ["", "ttl"]
        assert (await agent.get("agent/self")).json["Config"]["NodeID"] == node["ID"]
        assert (await agent.put("agent/service/register", {"Name": "api"})).status == 200
        assert (await agent.put("agent/check/fail/service:web?note=full")).status == 200
        assert await statuses(consul) == {"serfHealth": "passing", "service:web": "critical"}
        assert (await agent.get("agent/checks")).json["service:web"]["Output"] == "full"
        await agent.put("agent/check/fail/service:web?note=http://ann:planted@db/")
        shown = (await agent.get("agent/checks")).json["service:web"]["Output"]
        assert shown == "http://SECRET-WITHHELD@db/"
        assert (await agent.get("agent/health/service/name/web?format=text")).status == 503
        assert [*(await agent.get("agent/services?filter=Port==80")).json] == ["web"]
        for tcp in (False, True):
            assert (
                str((await agent.resolve("db1.node.consul", tcp=tcp)).answer[0][0]) == "127.0.0.7"
            )
        assert (await agent.resolve("web.service.consul")).rcode() == dns.rcode.NXDOMAIN
        assert (await agent.put("agent/service/deregister/api")).status == 200
        assert (await consul.get("catalog/service/api")).json == []
        members = (await agent.get("agent/members")).json
        assert (members[-1]["Name"], members[-1]["Status"]) == ("db1", 1)


@pytest.mark.ci
async def test_named_ports_reach_the_catalog(consul, agent):
    ports = [
        {"Name": "b", "Port": 81, "Default": False},
        {"Name": "a", "Port": 80, "Default": True},
    ]
    agent.write("web", service={"name": "web", "ports": ports, "check": WEB["check"]})
    agent.write("db", service={"name": "db", "ports": {"name": "a", "port": 80, "default": True}})
    async with agent.running():
        await until(shows(consul, PASSING))
        await agent.put("agent/service/register", {"Name": "api", "Ports": ports})
        assert (await agent.get("agent/service/db")).json["Ports"] == ports[1:]
        for name in "web", "api":
            (entry,) = (await consul.get(f"health/service/{name}")).json
            for service in entry["Service"], (await agent.get(f"agent/service/{name}")).json:
                assert (service["Port"], service["Ports"]) == (80, ports)


@pytest.mark.ci
async def test_a_service_that_its_check_removes_is_dead(consul, agent, monkeypatch):
    monkeypatch.setattr(declared_checks, "DEREGISTER_MS_MIN", 1)
    check = WEB["check"] | {"deregister_critical_service_after": "10ms"}
    agent.write("web", service=WEB | {"check": check})
    async with agent.running():
        await until(shows(consul, PASSING))
        await agent.put("agent/service/register", {"Name": "api"})
        await agent.put("agent/service/deregister/api")
        await agent.put("agent/check/fail/service:web")
        await until(lambda: list(consul.hosted.catalog.dead().all()) == ["web"])


@pytest.mark.ci
async def test_a_dead_host_fails_its_instances_and_ends_its_sessions(consul, agent):
    agent.write("web", service=WEB)
    async with agent.running():
        await until(shows(consul, PASSING))
        bound = (await agent.put("session/create", {"LockDelay": "0s"})).json["ID"]
        free = (await agent.put("session/create", {"Checks": []})).json["ID"]
        assert (await agent.put(f"kv/lock?acquire={bound}")).json is True
        assert (await consul.put("agent/force-leave/db1")).status == 409

    async def released():
        return "Session" not in (await consul.get("kv/lock")).json[0]

    await until(released)
    await until(lambda: not consul.hosted.catalog.service("web")[0].healthy)
    assert not consul.hosted.catalog.service("web")[0].spare
    assert [s["ID"] for s in (await consul.get("session/node/db1")).json] == [free]
    assert (await consul.get("health/service/web?passing")).json == []
    assert (await consul.put("session/create", {"Node": "db1"})).status == 500
    assert (await consul.get("agent/members")).json[-1]["Status"] == 4
    assert (await consul.put("agent/force-leave/db1")).status == 200
    assert (await consul.get("catalog/node/db1")).json is None


@pytest.mark.ci
async def test_a_restart_writes_nothing(consul, tmp_path):
    agent = Agent(tmp_path, consul.port, ttl_s=30)
    agent.write("web", service={"name": "web", "check": {"ttl": "60s"}})
    async with agent.running():
        await agent.put("agent/service/register", {"Name": "api", "Check": {"TTL": "60s"}})
        for id in ("web", "api"):
            await agent.put(f"agent/check/pass/service:{id}?note=fine")
        await agent.put("agent/service/maintenance/api?enable=true&reason=upgrade")
        session = (await agent.put("session/create")).json["ID"]
        await idle(0.5)
    revision = consul.node.state.revision
    async with agent.running():
        await idle(0.5)
        assert [*(await agent.get("agent/services")).json] == ["api", "web"]
        assert (await agent.get(f"session/info/{session}")).json
    assert consul.node.state.revision == revision


@pytest.mark.ci
async def test_the_catalog_is_repaired_but_an_operators_state_stays(consul, agent):
    agent.write("web", service=WEB)
    async with agent.running():
        await until(shows(consul, PASSING))
        with capture_logs() as logs:
            await consul.put("catalog/deregister", {"Node": "db1"})
            await until(shows(consul, PASSING))
        assert any("registers again" in line["event"] for line in logs)
        stray = {"Node": "db1", "SkipNodeUpdate": True, "Service": {"Service": "stray"}}
        assert (await consul.put("catalog/register", stray)).status == 200
        await until(lambda: not consul.hosted.catalog.service("stray"))
        await consul.propose(
            Write(Put(b"/services/web/state/" + web_id(consul), b'{"state":"draining"}'))
        )
        await agent.put("agent/check/warn/service:web")
        assert consul.hosted.catalog.service("web")[0].state.status == "draining"


@pytest.mark.ci
async def test_an_operators_maintenance_outlasts_the_session_of_the_host(consul, agent):
    agent.write("web", service=WEB)
    catalog = consul.hosted.catalog
    async with agent.running():
        await until(shows(consul, PASSING))
        key = b"/services/web/state/" + web_id(consul)
        await consul.propose(Write(Put(key, b'{"state":"maintenance"}')))
    await consul.propose(SessionClose(catalog.result(NODES, "db1", "serfHealth").session))
    await until(lambda: catalog.result(NODES, "db1", "serfHealth") is None)
    agent.write("web", service=WEB | {"tags": ["back"]})
    async with agent.running():
        await until(lambda: catalog.service("web")[0].tags == ("back",))
        assert catalog.service("web")[0].state.status == "maintenance"


def web_id(consul):
    return consul.hosted.catalog.service("web")[0].id.encode()


@pytest.mark.ci
async def test_reload(consul, agent):
    agent.write("web", service=WEB)
    async with agent.running():
        await agent.put("agent/service/register", {"Name": "api"})
        (agent.folder / "bad.hcl").write_text('service {\n  name = "a"\n  prot = 1\n}')
        agent.write("web", check={"name": "disk", "ttl": "60s"})
        failed = await agent.put("agent/reload")
        assert failed.status == 500 and "bad.hcl: line 3: unknown field" in failed.text
        await until(shows(consul, PASSING))
        (agent.folder / "bad.hcl").unlink()
        assert (await agent.put("agent/reload")).status == 200
        await until(shows(consul, {"disk": "critical"}))
        assert [*(await agent.get("agent/services")).json] == ["api"]
        await until(lambda: not consul.hosted.catalog.service("api")[0].healthy)


@pytest.mark.ci
async def test_checks_run_on_the_host(consul, agent, monkeypatch):
    monkeypatch.setattr("coordinator.agent.checks.FIRST_RUN_S", 0)
    monkeypatch.setattr(declared_checks, "DEREGISTER_MS_MIN", 1)
    (closed,) = find_free_ports(1)
    wanted = {
        "http": ("passing", {"http": f"http://127.0.0.1:{consul.port}/v1/status/leader"}),
        "tcp": ("critical", {"tcp": f"127.0.0.1:{closed}", "status": "passing"}),
        "warns": ("warning", {"args": ["sh", "-c", "echo low; exit 1"]}),
        "hangs": ("critical", {"args": ["sleep", "60"], "timeout": "50ms", "status": "passing"}),
        "missing": ("critical", {"args": [str(agent.folder / "none")], "status": "passing"}),
    }
    checks = [{"id": id, "interval": "1s", **check} for id, (_, check) in wanted.items()]
    brief = {"ttl": "10ms", "status": "passing", "deregister_critical_service_after": "10ms"}
    services = [
        {"name": "web", "checks": checks},
        {"name": "twin", "check": {"alias_service": "web", "status": "passing"}},
        {"name": "brief", "check": brief},
    ]
    agent.write("web", services=services, enable_script_checks=True)
    async with agent.running():
        expected = {id: status for id, (status, _) in wanted.items()}
        await until(shows(consul, expected | {"service:twin": "critical"}))
        assert (await agent.get("agent/checks")).json["warns"]["Output"] == "low\n"
        script = {"Name": "script", "Args": ["true"], "Interval": "1s"}
        for path, body in ("check", script), ("service", {"Name": "a", "Check": script}):
            refused = await agent.put(f"agent/{path}/register", body)
            assert refused.status == 500 and "Scripts are disabled" in refused.text


@pytest.mark.ci
async def test_outage(consul, cable, tmp_path):
    agent = Agent(tmp_path, cable.port)
    agent.write("web", service=WEB)
    async with agent.running():
        await until(shows(consul, PASSING))
        before = await agent.get("health/service/web?stale")
        assert (await agent.resolve("web.service.consul")).flags & dns.flags.AA
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        stale = await agent.get("health/service/web?stale")
        assert (stale.body, stale.headers["X-Consul-KnownLeader"]) == (before.body, "false")
        answer = await agent.resolve("WEB.service.consul")
        assert str(answer.answer[0][0]) == "127.0.0.7" and not answer.flags & dns.flags.AA
        assert answer.options[0].code == dns.edns.EDECode.STALE_ANSWER
        assert (await agent.resolve("other.service.consul")).rcode() == dns.rcode.SERVFAIL
        waiting = asyncio.create_task(agent.get(f"health/service/web?stale&index={stale.index}"))
        late = {"Name": "late", "Check": {"TTL": "60s"}}
        assert (await agent.put("agent/service/register", late)).status == 200
        assert (await agent.put("agent/service/deregister/web")).status == 200
        assert (await agent.put("agent/leave")).status == 500
        assert not waiting.done() and not agent.left.is_set()
        await cable.connect()
        await until(shows(consul, {"service:late": "critical"}))
        assert (await waiting).headers["X-Consul-KnownLeader"] == "true"
        assert (await agent.put("agent/leave")).status == 200
        await idle(0.5)
        assert agent.left.is_set() and (await consul.get("catalog/node/db1")).json is None


@pytest.mark.ci
async def test_two_agents_cannot_have_one_name(consul, agent, tmp_path):
    agent.write("web", service=WEB)
    async with agent.running(), Agent(tmp_path / "second", consul.port).running() as second:
        await until(shows(consul, PASSING))
        assert (await second.put("agent/leave")).status == 409
        await idle(0.5)
        first = (await agent.get("agent/self")).json["Config"]["NodeID"]
        assert (await consul.get("catalog/node/db1")).json["Node"]["ID"] == first


@pytest.mark.parametrize(
    "acl",
    [
        pytest.param({}, marks=pytest.mark.ci),
        pytest.param({"enabled": True}, marks=pytest.mark.full),
        pytest.param({"enabled": True, "default_policy": "deny"}, marks=pytest.mark.full),
    ],
)
async def test_a_refused_heartbeat_shows_that_authentication_is_on(consul, agent, acl):
    agent.write("web", service=WEB, acl=acl)
    async with agent.running():
        root = await consul.user("root")
        await until(lambda: not agent.host.sync.connected)
        for path in "reload", "service/deregister/web", "check/fail/service:web", "token/agent":
            assert (await agent.put(f"agent/{path}")).status == 403
        assert (await agent.get("catalog/services", **root)).status == 200
        token = {"Token": root["X_Consul_Token"]}
        assert (await agent.put("agent/token/agent", token, **root)).status == 200
        await until(lambda: agent.host.sync.connected)


@pytest.mark.full
async def test_an_agent_that_has_lost_its_name_does_not_take_authentication_for_off(
    consul, cable, tmp_path
):
    first, second = Agent(tmp_path / "first", cable.port), Agent(tmp_path / "second", consul.port)
    async with first.running():
        await cable.cut()
        root = await consul.user("root")
        first.host.tokens["agent"] = root["X_Consul_Token"]
        second.write("acl", acl={"tokens": {"agent": root["X_Consul_Token"]}})
        async with second.running():
            await until(lambda: second.host.sync.joined)
            await cable.connect()
            await until(lambda: not first.host.nodes.down)
            assert (await first.put("agent/reload")).status == 403


@pytest.mark.ci
async def test_the_guard_marks_the_instances_when_most_hosts_vanish(consul, tmp_path):
    def instances():
        return consul.hosted.catalog.service("web")

    async with contextlib.AsyncExitStack() as stack:
        for number in range(4):
            agent = Agent(tmp_path / str(number), consul.port, name=f"db{number}")
            agent.write("web", service=WEB)
            first = await stack.enter_async_context(contextlib.AsyncExitStack())
            await first.enter_async_context(agent.running())
        await until(lambda: len(instances()) == 4)
        await first.aclose()
        await until(lambda: not all(each.healthy for each in instances()))
        await idle(0.1)
        assert not any(each.spare for each in instances())
    await until(lambda: not any(each.healthy for each in instances()))
    await until(lambda: all(each.spare for each in instances()), 1)


@pytest.mark.ci
async def test_a_host_that_stays_dead_is_removed(tmp_path, monkeypatch):
    monkeypatch.setattr(hosts, "SWEEP_PERIOD_S", 0.1)
    monkeypatch.setattr(hosts, "LOST_S_MAX", 0.2)
    async with serving() as consul:
        agent = Agent(tmp_path, consul.port)
        agent.write("web", service=WEB)
        async with agent.running():
            await until(shows(consul, PASSING))
        with capture_logs() as lines:
            await until(lambda: any(line["event"].startswith("removed a host") for line in lines))
        await until(lambda: not consul.hosted.catalog.services())


@pytest.mark.ci
async def test_watches(consul, agent, tmp_path):
    keys, events = tmp_path / "keys", tmp_path / "events"
    watches = [
        {"type": "key", "key": "a", "args": ["sh", "-c", f"cat >>{keys}"]},
        {"type": "event", "name": "deploy", "handler": f"cat >>{events}"},
    ]
    agent.write("watches", watches=watches)

    def calls(file):
        return [*map(json.loads, file.read_text().splitlines())] if file.exists() else []

    async with agent.running():
        await until(lambda: calls(keys) == [None] and calls(events) == [[]])
        await agent.put("agent/reload")
        await agent.put("kv/a", b"1")
        await agent.put("event/fire/deploy?node=^web", b"1")
        await agent.put("event/fire/deploy?node=^db", b"2")
        await until(lambda: len(calls(keys)) == len(calls(events)) == 2)
    assert calls(keys)[1]["Value"] == "MQ=="
    assert [event["Payload"] for event in calls(events)[1]] == ["Mg=="]


@pytest.mark.ci
async def test_rights(consul, cable, tmp_path):
    root, owner = await consul.user("root"), await machine_user(consul, "db1")
    other = await machine_user(consul, "db2")
    web, shop = [await consul.user(n, f"/services/{n}/".encode()) for n in ("web", "shop")]
    agent = Agent(tmp_path, cable.port)
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})
    async with agent.running():
        assert (await agent.put("agent/service/register", WEB, **web)).status == 200
        await until(shows(consul, PASSING, **root))
        for header in {}, shop, other:
            for path, body in (
                ("service/register", WEB),
                ("service/register", {"ID": "web", "Name": "shop"}),
                (
                    "service/register",
                    {"Name": "shop", "Check": {"CheckID": "service:web", "TTL": "9s"}},
                ),
                ("service/deregister/web", None),
                ("check/fail/service:web", None),
                ("check/register", {"Name": "disk", "TTL": "9s"}),
                ("maintenance?enable=true", None),
                ("force-leave/db1", None),
                ("reload", None),
                ("token/default", {"Token": "a"}),
                ("leave", None),
            ):
                assert (await agent.put(f"agent/{path}", body, **header)).status == 403, path
        assert (await agent.get("agent/services", **shop)).json == {}
        assert (await agent.get("kv/a")).text == "Permission denied"
        assert (await agent.get("status/leader")).status == 200
        for method, path in (
            ("PUT", "host"),
            ("DELETE", "host"),
            ("PUT", "heartbeat"),
            ("DELETE", "service"),
        ):
            assert (
                await consul.ask(method, f"coordinator/{path}/db1?id=web", {}, **other)
            ).status == 403
        assert (await agent.put("agent/maintenance?enable=true", **owner)).status == 200
        await until(lambda: not consul.hosted.catalog.service("web")[0].healthy)
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        assert (await agent.put("agent/check/pass/service:web", **web)).status == 200
        assert (await agent.put("agent/service/deregister/web", **root)).status == 500
        await cable.connect()
        await until(lambda: not agent.host.nodes.down)
        assert (await agent.put("agent/service/deregister/web", **web)).status == 200
        assert (await consul.get("catalog/service/web", **root)).json == []


@pytest.mark.ci
@pytest.mark.parametrize("persistent", [False, True])
async def test_tokens_are_set_through_the_api(consul, agent, persistent):
    owner, ann = await machine_user(consul, "db1"), await consul.user("ann", b"/consul/")

    async def set_token(kind, token):
        return (await agent.put(f"agent/token/{kind}", {"Token": token}, **owner)).status

    agent.write("acl", acl={"enable_token_persistence": persistent})
    async with agent.running():
        assert await set_token("agent", owner["X_Consul_Token"]) == 200
        await until(lambda: consul.hosted.catalog.on_node("db1"))
        assert (await agent.get("kv/a")).status == 403
        for kind, token, status in (
            *[("acl_token", ann["X_Consul_Token"], 200)] * 2,
            ("default", "a\nb", 400),
            ("default", 1, 400),
            ("other", "a", 404),
            ("replication", "a", 501),
        ):
            assert await set_token(kind, token) == status
        assert (await agent.get("kv/a")).status == 404
        assert (await agent.put("agent/reload", **owner)).status == 200
        assert (await agent.get("kv/a")).status == (404 if persistent else 403)
    async with agent.running():
        assert (await agent.get("kv/a")).status == (404 if persistent else 403)
        assert await set_token("default", "") == 200
        assert (await agent.get("kv/a")).status == 403


@pytest.mark.ci
async def test_only_the_right_to_the_agent_controls_it(consul, agent, monkeypatch):
    owner = await machine_user(consul, "db1", controls=False)
    operator = await consul.user("operator", b"/system/agents/db")
    viewer = await consul.user("viewer", b"/system/agents/", access=Access.READ)
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})
    async with agent.running():
        for path in "reload", "leave", "join/db1", "token/agent_recovery":
            for header in owner, viewer:
                assert (await agent.put(f"agent/{path}", {"Token": "a"}, **header)).status == 403
        # Status 400 means that the right was accepted, and only the log level was refused.
        for header, status in (owner, 403), (viewer, 400), (operator, 400):
            assert (await agent.get("agent/monitor?loglevel=no", **header)).status == status
        assert (await agent.put("agent/reload", **operator)).status == 200
        assert (await agent.put("agent/maintenance?enable=true", **operator)).status == 403


@pytest.mark.ci
async def test_a_revoked_token_stays_so_in_an_outage(consul, cable, tmp_path):
    owner, web = await machine_user(consul, "db1"), await consul.user("web", b"/services/web/")
    agent = Agent(tmp_path, cable.port)
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})

    async def refused() -> bool:
        return (await agent.put("agent/check/pass/service:web", **web)).status == 403

    async with agent.running():
        assert (await agent.put("agent/service/register", WEB, **web)).status == 200
        await consul.change(DeleteUser("web"))
        await until(refused)
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        assert await refused()
        await cable.connect()


@pytest.mark.ci
async def test_a_refused_token_loses_all_its_rights_for_an_outage(consul, cable, tmp_path):
    owner, old = await machine_user(consul, "db1"), await consul.user("old", b"/")
    agent = Agent(tmp_path, cable.port)
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})
    agent.write("web", service=WEB)

    async def refused() -> bool:
        return (await agent.get("agent/self", **old)).status == 403

    async with agent.running():
        assert (await agent.put("agent/check/fail/service:web", **old)).status == 200
        await consul.change(DeleteUser("old"))
        await until(refused)
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        assert (await agent.put("agent/check/fail/service:web", **old)).status == 500
        await cable.connect()


async def test_a_revoked_token_can_not_install_a_recovery_token(consul, agent):
    owner = await machine_user(consul, "db1")
    async with agent.running():
        assert (await agent.put("agent/reload", **owner)).status == 200
        user = TokenVerifier().user_of(consul.node.state.accounts, owner["X_Consul_Token"])
        await consul.propose(ChangeAccounts(DeleteUser(user), author="root"))
        answer = await agent.put("agent/token/agent_recovery", {"Token": "mine"}, **owner)
        assert answer.status == 403


async def test_the_recovery_token_controls_an_agent_without_its_cluster(tmp_path):
    agent, rescue = Agent(tmp_path, *find_free_ports(1)), {"X_Consul_Token": "rescue"}
    agent.write("acl", acl={"tokens": {"agent_recovery": "rescue"}}, service=WEB)
    async with agent.running():
        for header in {}, {"X_Consul_Token": "other"}:
            assert (await agent.put("agent/reload", **header)).status == 500
        assert (await agent.put("agent/reload", **rescue)).status == 200
        assert (await agent.put("agent/service/deregister/web", **rescue)).status == 500
        text = (await agent.get("agent/metrics?format=prometheus", **rescue)).text
    assert "coordinator_agent_connected 0\n" in text
    assert 'coordinator_agent_checks{status="passing"} 1\n' in text


@pytest.mark.ci
async def test_a_check_can_ask_the_agent_itself(agent):
    check = {"Name": "agent", "HTTP": f"http://127.0.0.1:{agent.port}", "Interval": "1s"}
    async with agent.running():
        assert (await agent.put("agent/check/register", check | {"ServiceID": "a"})).status == 404
        assert (await agent.put("agent/check/register", check)).status == 200
        await until(shows(agent, {"agent": "passing"}))


@pytest.mark.ci
async def test_heartbeats_share_the_rounds_of_other_keep_alives(consul, agent, monkeypatch):
    keep_alive, periodic = consul.node.keep_alive, []

    async def noted(*arguments, **options):
        periodic.append(options["periodic"])
        return await keep_alive(*arguments, **options)

    async with agent.running():
        monkeypatch.setattr(consul.node, "keep_alive", noted)
        await until(lambda: any(periodic))


async def test_deny_is_not_ignored_while_authentication_is_off(agent):
    agent.write("acl", acl={"enabled": True, "default_policy": "deny"})
    async with agent.running():
        assert (await agent.get("kv/a")).status == 403


@pytest.mark.parametrize(
    ("method", "path", "body", "headers", "status"),
    [
        ("PUT", "kv/a", b"", {"Origin": "http://a.example"}, 403),
        ("PUT", "kv/a", bytes(600_000), {}, 413),
        ("GET", "agent/leave", None, {}, 405),
        ("GET", "agent/service/none", None, {}, 404),
        ("GET", "agent/host", None, {}, 501),
        ("PUT", "agent/token/default", {"Token": "a"}, {}, 401),
        ("PUT", "agent/service/register", {"Name": "a", "Port": 70_000}, {}, 400),
        ("PUT", "agent/check/register", {"Name": "serfHealth", "TTL": "9s"}, {}, 400),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_refusals(agent, method, path, body, headers, status):
    async with agent.running():
        assert (await agent.ask(method, path, body, **headers)).status == status
