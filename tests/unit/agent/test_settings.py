"""Each setting of Consul's agent is honoured, refused or harmless."""

import asyncio
import math
import signal
import ssl
from functools import reduce

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from click.testing import CliRunner
from msgspec import inspect

from coordinator.agent import config, files, known_settings, serving
from coordinator.agent.assembly import Plan
from coordinator.agent.command import agent as command
from coordinator.agent.control import Monitors
from coordinator.agent.nodes import Nodes, Unavailable
from coordinator.agent.outage import KnownTokens
from coordinator.errors import ConfigError
from coordinator.state.commands import DeleteUser
from coordinator_common.certificates.tls import Tls
from tests.support.certificates import Authority
from tests.support.waiting import until
from tests.unit.agent import consul_settings
from tests.unit.agent.conftest import Agent
from tests.unit.agent.stage import machine_user

pytestmark = pytest.mark.ci


def ignored_of(name, value):
    content = reduce(lambda inner, part: {part: inner}, reversed(name.split(".")), value)
    config.options_in([files.Source("file", "", content)], ignored := set())
    return ignored


def fields_of(kind, prefix=""):
    for field in kind.fields:
        if isinstance(field.type, inspect.StructType):
            yield from fields_of(field.type, f"{prefix}{field.name}.")
        else:
            yield prefix + field.name


def test_the_table_has_every_setting():
    for treatment in known_settings.HONOURED, known_settings.REFUSED, known_settings.HARMLESS:
        for name in getattr(consul_settings, treatment.upper()).split():
            assert known_settings.group_of(name).treatment == treatment, name
    listed = [name for group in known_settings.GROUPS for name in group.names.split()]
    assert len(listed) == len(set(listed))


def test_exactly_the_honoured_settings_are_read():
    read = {*fields_of(inspect.type_info(config.Options)), *files.LISTS}
    assert read == set(consul_settings.HONOURED.split())


def test_the_refused_settings_are_errors_unless_they_change_nothing():
    for name in consul_settings.REFUSED.split():
        with pytest.raises(ConfigError, match=f"file: {name}: "):
            ignored_of(name, 7)
        assert ignored_of(name, known_settings.group_of(name).accepted[0]) == {name}


def test_the_harmless_settings_are_reported():
    for name in consul_settings.HARMLESS.split():
        assert ignored_of(name, 7) == {name}


def test_every_flag_is_known():
    ours = {name for option in command.params for name in option.opts}
    assert {f"-{flag}" for flag in consul_settings.FLAGS.split()} <= ours
    assert all(known_settings.group_of(name) for name, _ in known_settings.flags().values())


@pytest.mark.parametrize(
    ("flags", "status", "said"),
    [
        (
            "-ui -server=false -rejoin -grpc-port 8502",
            0,
            "ports.grpc rejoin_after_leave server ui\n",
        ),
        ("-node-meta a:b:c -join=127.0.0.1 -enable-script-checks", 0, "effect: none"),
        ("-dev -server=false", 2, "coordinator serve"),
        ("-https-port=8501", 2, "only HTTP"),
        ("-node-id=a", 2, "UUID"),
        ("-config-format=hcl -config-dir=.", 0, "Services: web"),
    ],
)
def test_flags(tmp_path, monkeypatch, flags, status, said):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "web.conf").write_text('service { name = "web" }')
    given = f"{flags} -data-dir=data --validate --nodes 127.0.0.1"
    done = CliRunner().invoke(command, given.split())
    assert (done.exit_code == 0) == (status == 0) and said in f"{done.output}{done.exception}"


async def test_http_config(agent):
    http = {"block_endpoints": ["/v1/kv/secret"], "response_headers": {"X-Host": "db1"}}
    agent.write("http", http_config=http | {"allow_write_http_from": ["127.0.0.0/8"]})
    async with agent.running():
        assert (await agent.put("kv/a", b"1")).headers["X-Host"] == "db1"
        assert (await agent.get("kv/%73ecret/a")).status == 403
        assert (await agent.get("agent/services?ns=shop")).status == 400
        agent.write("http", http_config={"allow_write_http_from": ["10.0.0.0/8"]})
        await agent.host.reload()
        assert (await agent.put("kv/a", b"2")).status == 403
        assert (await agent.get("kv/a?raw")).body == b"1"


async def test_the_output_of_checks_can_be_kept_from_the_catalog(agent, consul):
    agent.write("check", discard_check_output=True, check={"name": "a", "ttl": "25h"})
    async with agent.running():
        await agent.put("agent/check/pass/a?note=secret")
        (check,) = (await consul.get("health/node/db1?filter=CheckID==a")).json
        assert (check["Status"], check["Output"]) == ("passing", "")


async def test_changed_files_are_reloaded(agent, monkeypatch):
    monkeypatch.setattr(serving, "WATCH_S", 0.01)
    handlers, loop = {}, asyncio.get_running_loop()
    monkeypatch.setattr(loop, "add_signal_handler", lambda n, *call: handlers.update({n: call}))
    plan = Plan(lambda: list(files.read_all([str(agent.folder)])), agent.link)
    host = plan.host()
    served = asyncio.create_task(serving.serve(host, plan.places, Monitors(), [str(agent.folder)]))
    await until(lambda: handlers)
    agent.write("web", service={"name": "web"})
    await until(lambda: "web" in host.registry.services)
    stop, leaves = handlers[signal.SIGTERM]
    stop(leaves)
    await served


@pytest.mark.parametrize(
    "settings", [{"tls_min_version": "tls13"}, {"tls": {"defaults": {"tls_cipher_suites": "a"}}}]
)
async def test_an_old_version_of_tls_is_refused(tmp_path, settings):
    authority, context = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("node", "127.0.0.1"))
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    server = TestServer(web.Application(), host="127.0.0.1")
    await server.start_server(ssl=context)

    async def ask(content):
        only = config.options_in([files.Source("file", "", content)], set()).tls_1_3_only
        nodes = Nodes([("127.0.0.1", server.port)], Tls(authority.file), tls_1_3_only=only)
        try:
            return await nodes.ask("GET", "a", token="", repeatable=True, retry_s=0)
        finally:
            await nodes.close()

    try:
        assert (await ask({})).status == 404
        with pytest.raises(Unavailable):
            await ask(settings)
    finally:
        await server.close()


@pytest.fixture
def impatient(monkeypatch):
    """Makes requests fail at once during an outage, without retries."""
    monkeypatch.setattr("coordinator.agent.relay.RETRY_S", 0)
    monkeypatch.setitem(Nodes.ask.__kwdefaults__, "retry_s", 0)


async def cut(agent, cable):
    await cable.cut()
    await until(lambda: agent.host.nodes.down)


@pytest.mark.parametrize(
    ("acl", "wanted"),
    [
        ({"enabled": True}, (200, 200, 200)),
        ({"down_policy": "extend-cache", "token_ttl": "1ms"}, (200, 200, 403)),
        ({"default_policy": "deny"}, (200, 200, 403)),
        ({"down_policy": "deny"}, (200, 200, 403)),
        ({"down_policy": "deny", "token_ttl": "1ms"}, (500, 403, 403)),
    ],
)
async def test_down_policy(consul, cable, tmp_path, impatient, acl, wanted):
    root, own = await consul.user("root"), await machine_user(consul, "db1")
    agent = Agent(tmp_path, cable.port)
    agent.write(
        "acl", acl=acl | {"tokens": {"agent": own["X_Consul_Token"], "agent_recovery": "r"}}
    )
    async with agent.running():
        await agent.put("kv/a", b"1", **root)
        assert (await agent.get("kv/a?stale", **root)).status == 200
        assert (await agent.get("agent/services", **root)).status == 200
        await cut(agent, cable)
        replies = (
            await agent.get("kv/a?stale", **root),
            await agent.put("agent/service/register", {"Name": "a"}, **root),
            await agent.put("agent/service/register", {"Name": "b"}, X_Consul_Token="unknown"),
        )
        assert tuple(each.status for each in replies) == wanted
        assert (await agent.get("agent/self", X_Consul_Token="r")).status == 200


@pytest.mark.parametrize("acl", [{"enabled": True}, {"default_policy": "deny"}])
@pytest.mark.parametrize("end", ["token", "policy", pytest.param("expiry", marks=pytest.mark.ci)])
async def test_an_outage_brings_no_revoked_right_back(
    consul, cable, tmp_path, impatient, monkeypatch, acl, end
):
    known = []
    monkeypatch.setattr(
        serving, "KnownTokens", lambda host: known.append(KnownTokens(host)) or known[0]
    )
    root, own = await consul.user("root"), await machine_user(consul, "db1")

    async def token(name, **fields):
        rules = 'key "a" { policy = "read" } service "web" { policy = "write" }'
        policy = (await consul.put("acl/policy", {"Name": name, "Rules": rules}, **root)).json
        made = (await consul.put("acl/token", {"Policies": [{"Name": name}]} | fields, **root)).json
        return made["SecretID"], {"token": made["AccessorID"], "policy": policy["ID"]}

    async def served(secret):
        read = await agent.get("kv/a?stale", X_Consul_Token=secret)
        written = await agent.put("agent/check/pass/service:web", b"", X_Consul_Token=secret)
        return read.status == 200, written.status == 200

    async def found():
        return bool((await agent.resolve("web.service.consul")).answer)

    async def refused():
        return await served(ending) == (False, False)

    await consul.put("kv/a", b"1", **root)
    lasting, _ = await token("lasting")
    ending, ids = await token("ending", **({"ExpirationTTL": "5s"} if end == "expiry" else {}))
    agent = Agent(tmp_path, cable.port)
    tokens = {"agent": own["X_Consul_Token"], "dns": ending}
    service = {"name": "web", "token": lasting, "check": {"ttl": "1h", "status": "passing"}}
    agent.write("acl", acl=acl | {"tokens": tokens}, service=service)
    async with agent.running():
        await until(found)
        assert await served(lasting) == await served(ending) == (True, True)
        if end == "expiry":
            await cut(agent, cable)
            await until(refused)
        else:
            await consul.ask("DELETE", f"acl/{end}/{ids[end]}", **root)
            await until(lambda: known[0].age_s_max(ending) < math.inf)
            await cut(agent, cable)
        assert await refused()
        assert not await found()
        assert await served(lasting) == (True, True)


async def test_a_token_is_checked_again_after_its_ttl(consul, tmp_path):
    user, own = await consul.user("user"), await machine_user(consul, "db1")
    # No heartbeat tells this agent of the change.
    agent = Agent(tmp_path, consul.port, ttl_s=600)
    agent.write("acl", acl={"token_ttl": "0s", "tokens": {"agent": own["X_Consul_Token"]}})
    async with agent.running():
        assert (await agent.get("agent/services", **user)).status == 200
        await consul.change(DeleteUser("user"))
        assert (await agent.get("agent/services", **user)).status == 403


async def test_the_age_of_old_answers_is_limited(cable, tmp_path, impatient):
    agent = Agent(tmp_path, cable.port)
    agent.write("stale", discovery_max_stale="1h")
    reads = (
        ("catalog/nodes", "", 200),
        ("catalog/nodes?leader", "", 500),
        ("catalog/nodes?max_stale=1ms", "", 500),
        ("kv/a", "", 500),
        ("kv/a?max_stale=1h", "", 200),
        ("kv/a?stale&max_stale=1ms", "", 500),
        ("kv/a?cached", "max-age=3600", 200),
        ("kv/a?cached", "max-age=0", 500),
        ("kv/a?cached", "must-revalidate", 500),
        ("kv/a?cached", "max-age=0, stale-if-error=3600", 200),
    )
    async with agent.running():
        await agent.put("kv/a", b"1")
        for path, control, _ in reads:
            assert (await agent.get(path, Cache_Control=control)).status == 200
        await cut(agent, cable)
        for path, control, status in reads:
            assert (await agent.get(path, Cache_Control=control)).status == status, (path, control)
