"""Tokens, roles and policies are created and deleted while several agents keep running."""

import contextlib
import itertools
import math
import random

import pytest

from coordinator.catalog.health import is_lost
from coordinator.catalog.instances import NODES
from coordinator.gateways.consul.acl import sweeping
from coordinator.state.commands import Compact, DeleteUser
from coordinator.state.model import FORMER_RIGHTS_VERSION, SYSTEM
from tests.support.waiting import until
from tests.unit.agent.conftest import Agent
from tests.unit.agent.stage import WEB, machine_user
from tests.unit.gateways.consul.conftest import serving

pytestmark = pytest.mark.ci

HOSTS, TEAMS = ("db1", "db2", "db3"), ("shop", "bank")
ENDS = ("token", "policy", "rules", "role", "expiry")
LIFE_MS = 3_600_000


class Credential:
    """A token with a policy of its own, which will lose its rights in one of the ENDS."""

    def __init__(self, fleet, end: str) -> None:
        self.fleet, self.end = fleet, end

    async def create(self, rules: str):
        fleet, name = self.fleet, f"n{next(self.fleet.numbers)}"
        self.policy = await fleet.do("PUT", "acl/policy", {"Name": name, "Rules": rules})
        links = {"Policies": [{"Name": name}]}
        if self.end == "role":
            self.role = await fleet.do("PUT", "acl/role", {"Name": name} | links)
            links = {"Roles": [{"Name": name}]}
        if self.end == "expiry":
            links["ExpirationTTL"] = f"{LIFE_MS}ms"
        self.token = await fleet.do("PUT", "acl/token", links)
        self.header = {"X_Consul_Token": self.token["SecretID"]}
        return self

    async def revoke(self) -> None:
        fleet, policy = self.fleet, f"acl/policy/{self.policy['ID']}"
        if self.end == "token":
            await fleet.do("DELETE", f"acl/token/{self.token['AccessorID']}")
        elif self.end == "policy":
            await fleet.do("DELETE", policy)
        elif self.end == "rules":
            await fleet.do("PUT", policy, {"Name": self.policy["Name"], "Rules": ""})
        elif self.end == "role":
            await fleet.do("DELETE", f"acl/role/{self.role['ID']}")
        else:
            fleet.expired.add(self.token["AccessorID"])
            if fleet.chance.random() < 0.5:
                tokens = fleet.consul.node.state.accounts.tokens()
                seen_at = {token: -math.inf for _, token in tokens}
                await sweeping.remove_expired(fleet.consul.hosted.access.node_of(SYSTEM), seen_at)


class Fleet:
    """Agents that each have one service of each team, and the true health of those services."""

    def __init__(self, consul, root, seed: int) -> None:
        self.consul, self.root, self.chance = consul, root, random.Random(seed)
        self.numbers, self.expired = itertools.count(), set()
        self.agents, self.running, self.credentials = {}, {}, {}
        self.failing, self.drained = set(), set()

    async def do(self, method, path, body=None, at=None):
        reply = await (at or self.consul).ask(method, path, body, **self.root)
        assert reply.status == 200, (path, reply.text)
        return reply.json if reply.body else None

    async def issue(self, host: str, team: str = "") -> Credential:
        rule = f'service "{team}"' if team else f'node "{host}"'
        credential = Credential(self, self.chance.choice(ENDS))
        self.credentials[host, team] = await credential.create(rule + ' { policy = "write" }')
        return credential

    async def start(self, host: str) -> None:
        token = (await self.issue(host)).token["SecretID"]
        self.agents[host].write("acl", acl={"tokens": {"agent": token}})
        self.running[host] = contextlib.AsyncExitStack()
        agent = await self.running[host].enter_async_context(self.agents[host].running())
        for team in TEAMS:
            self.failing.discard((host, team))
            await self.deploy(host, team)
            await self.do("PUT", f"agent/check/pass/service:{team}", at=agent)

    async def deploy(self, host: str, team: str) -> None:
        service = {"Name": team, "Tags": [f"v{next(self.numbers)}"], "Check": {"TTL": "1h"}}
        header = (await self.issue(host, team)).header
        reply = await self.agents[host].put("agent/service/register", service, **header)
        assert reply.status == 200, reply.text

    async def revoke(self, host: str, team: str, credential: Credential) -> None:
        """Revokes a token, and checks that a node refuses it at once, and the agent after its next heartbeat."""
        await credential.revoke()
        entry = {"Node": host, "Address": "127.0.0.7", "Service": {"Service": team or "shop"}}
        for path, body in (
            ("catalog/register", entry),
            ("catalog/deregister", {"Node": host, "ServiceID": team}),
            (f"coordinator/heartbeat/{host}", None),
            (f"coordinator/health/{host}", {"Service": {"ID": team}}),
        ):
            assert (await self.consul.put(path, body, **credential.header)).status == 403, path
        if team and host in self.running:
            path = (
                f"agent/check/{'fail' if (host, team) in self.failing else 'pass'}/service:{team}"
            )

            async def refused() -> bool:
                return (await self.agents[host].put(path, **credential.header)).status == 403

            await until(refused)

    async def step(self) -> None:
        host, team = self.chance.choice(HOSTS), self.chance.choice(TEAMS)
        agent, pair = self.agents[host], (host, team)
        action = self.chance.choice(
            ["rotate", "revoke", "revoke", "deploy", "check", "check", "drain", "die"]
        )
        if action == "revoke" or host not in self.running:
            team = team if host in self.running else ""
            if credential := self.credentials.pop((host, team), None):
                await self.revoke(host, team, credential)
            elif host not in self.running:
                await self.start(host)
            else:
                await self.consul.propose(Compact(self.consul.node.state.revision))
        elif action == "rotate":
            old, new = self.credentials[host, ""], await self.issue(host)
            await self.do("PUT", "agent/token/agent", {"Token": new.token["SecretID"]}, agent)
            await self.revoke(host, "", old)
        elif action == "deploy":
            await self.deploy(host, team)
        elif action == "check":
            self.failing ^= {pair}
            verb = "fail" if pair in self.failing else "pass"
            await self.do("PUT", f"agent/check/{verb}/service:{team}", at=agent)
        elif action == "drain":
            self.drained ^= {pair}
            path = f"agent/service/maintenance/{team}?enable={pair in self.drained}"
            await self.do("PUT", path, at=agent)
        else:
            await self.running.pop(host).aclose()

    async def agrees(self) -> bool:
        """Returns whether Consul's API, and the catalog that all other interfaces read, have the true health."""
        catalog, unfit = self.consul.hosted.catalog, self.failing | self.drained
        for team in TEAMS:
            true = {host for host in self.running if (host, team) not in unfit}
            entries = await self.do("GET", f"health/service/{team}?passing")
            healthy = {each.node for each in catalog.service(team) if each.healthy}
            if not true == healthy == {entry["Node"]["Node"] for entry in entries}:
                return False
            assert len(catalog.service(team)) == len(HOSTS)
        return {r.node for r in catalog.service(NODES) if not is_lost(r)} == set(self.running)


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(1, marks=pytest.mark.ci),
        *(pytest.param(seed, marks=pytest.mark.full) for seed in range(2, 8)),
    ],
)
async def test_the_catalog_has_the_true_health_whatever_becomes_of_tokens(
    consul, tmp_path, monkeypatch, seed
):
    fleet = Fleet(consul, await consul.user("root"), seed)
    for module in "access.tokens", "gateways.consul.acl.sweeping":
        monkeypatch.setattr(
            f"coordinator.{module}.has_expired", lambda token, now_ms: token.id in fleet.expired
        )
    try:
        for host in HOSTS:
            fleet.agents[host] = Agent(tmp_path / host, consul.port, name=host)
            await fleet.start(host)
        for _ in range(60):
            await fleet.step()
            await until(fleet.agrees)
            for host in fleet.running:
                id = (await fleet.do("PUT", "session/create", {}, fleet.agents[host]))["ID"]
                await fleet.do("PUT", f"session/destroy/{id}")
        for host, team in itertools.product(HOSTS, TEAMS):
            if host in fleet.running:
                await fleet.do("PUT", f"agent/service/deregister/{team}", at=fleet.agents[host])
            else:
                await fleet.do("PUT", "catalog/deregister", {"Node": host, "ServiceID": team})
        assert set(await fleet.do("GET", "catalog/services")).isdisjoint(TEAMS)
    finally:
        for stack in fleet.running.values():
            await stack.aclose()


async def test_before_the_upgrade_is_finalized_an_agent_writes_its_record_again(tmp_path):
    async with serving(version=FORMER_RIGHTS_VERSION - 1) as consul:
        old, root = await machine_user(consul, "db1"), await consul.user("root")
        agent, catalog = Agent(tmp_path, consul.port), consul.hosted.catalog
        agent.write("acl", acl={"tokens": {"agent": old["X_Consul_Token"]}})
        async with agent.running():
            await agent.put("agent/token/agent", {"Token": root["X_Consul_Token"]}, **root)
            await consul.change(DeleteUser("db1"))
            await until(lambda: catalog.record("db1", ["web"]))


async def test_a_new_token_ends_the_maintenance_of_a_service_whose_token_is_gone(consul, agent):
    owner, web = await machine_user(consul, "db1"), await consul.user("web", b"/services/web/")
    root, catalog = await consul.user("root"), consul.hosted.catalog
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})
    async with agent.running():
        await agent.put("agent/service/register", WEB, **web)
        await consul.change(DeleteUser("web"))
        await agent.put("agent/service/maintenance/web?enable=true", **root)
        await until(lambda: not catalog.service("web")[0].healthy)
        agent.host.registry.maintenance.clear()
        await agent.put("agent/service/register", WEB, **root)
        await until(lambda: catalog.service("web")[0].healthy)


async def test_an_agent_reports_only_for_the_service_with_the_name(consul, agent):
    owner, web = await machine_user(consul, "db1"), await consul.user("web", b"/services/web/")
    bank, root = await consul.user("bank", b"/services/bank/"), await consul.user("root")
    catalog = consul.hosted.catalog
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})
    async with agent.running():
        await agent.put("agent/service/register", WEB, **web)
        other = {"Node": "db1", "Address": "127.0.0.7", "Service": {"ID": "web", "Service": "bank"}}
        assert (await consul.put("catalog/register", other, **bank)).status == 200
        await consul.change(DeleteUser("web"))
        assert (await agent.put("agent/service/maintenance/web?enable=true", **root)).status == 200
        await until(lambda: not catalog.service("web")[0].healthy)
        assert catalog.service("bank")[0].healthy


async def test_a_service_that_is_renamed_without_a_token_does_not_stay_passing(consul, agent):
    owner, web = await machine_user(consul, "db1"), await consul.user("web", b"/services/web/")
    catalog, service = consul.hosted.catalog, WEB | {"id": "web", "token": web["X_Consul_Token"]}
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})
    agent.write("web", service=service)
    async with agent.running():
        await until(lambda: any(each.healthy for each in catalog.service("web")))
        agent.write("web", service=service | {"name": "shop"})
        await agent.host.reload()
        await until(lambda: not catalog.service("web")[0].healthy)


@pytest.mark.parametrize("checks", [[], [WEB["check"] | {"id": "old"}]])
async def test_a_check_that_is_added_after_the_token_has_ended_counts(consul, agent, checks):
    owner, web = await machine_user(consul, "db1"), await consul.user("web", b"/services/web/")
    root, catalog = await consul.user("root"), consul.hosted.catalog
    service = {"name": "web", "token": web["X_Consul_Token"]}
    agent.write("acl", acl={"tokens": {"agent": owner["X_Consul_Token"]}})
    agent.write("web", service=service | {"checks": checks})
    async with agent.running():
        await until(lambda: any(each.healthy for each in catalog.service("web")))
        await consul.change(DeleteUser("web"))
        agent.write("web", service=service | {"checks": [*checks, {"id": "new", "ttl": "60s"}]})
        await agent.host.reload()
        await until(lambda: not catalog.service("web")[0].healthy)
        assert (await agent.put("agent/check/pass/new", **root)).status == 200
        await until(lambda: catalog.service("web")[0].healthy)
