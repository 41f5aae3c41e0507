"""API tokens, events, and the answers for what is not supported."""

import asyncio
import math
import time
import uuid

import pytest

from coordinator.access import tokens
from coordinator.access.user_node import UserNode
from coordinator.gateways.consul import events
from coordinator.gateways.consul.acl.permissions import permissions_of
from coordinator.gateways.consul.acl.sweeping import remove_expired, sweep
from coordinator.state.commands import AddUser, ChangeAccounts, ChangePassword, DeleteUser
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM
from tests.support.waiting import until
from tests.unit.gateways.consul.conftest import serving

SECRET = "5f0e3c1a-0000-4000-8000-00000000abcd"
FOR_ANN = {"Policies": [{"Name": "ann"}], "SecretID": SECRET}


async def test_a_token_acts_as_its_user_until_it_is_revoked(consul):
    ann, root = await consul.user("ann", b"/consul/ann/"), await consul.user("root")
    assert (await consul.put("acl/token", FOR_ANN, **ann)).status == 403
    id = (await consul.put("acl/token", FOR_ANN, **root)).json["AccessorID"]
    await consul.change(ChangePassword("ann", "new"))
    own = {"X_Consul_Token": SECRET}
    assert (await consul.put("kv/ann/a", b"1", **own)).status == 200
    assert (await consul.put("kv/bob/a", b"1", **own)).status == 403
    assert consul.node.state.get(b"/consul/ann/a").stamp.author == "ann"
    assert (await consul.get("acl/token/self", **own)).json["AccessorID"] == id
    assert (await consul.get("acl/tokens", **own)).status == 403
    assert (await consul.get("acl/tokens", **root)).json == [
        (await consul.get(f"acl/token/{id}", **root)).json
    ]

    saved, restored = [*consul.node.state.capture().encode()], StateMachine()
    restored.restore(StateMachine.prepare(saved))
    assert restored.digest() == consul.node.state.digest()
    assert restored.accounts.token(id)[0] == "ann"
    assert SECRET.encode() not in b"".join([*saved, *(entry for _, entry in consul.bus.log)])

    watches = consul.node.watch_count
    waiting = asyncio.create_task(consul.get("kv/ann/a?index=999", **own))
    await until(lambda: consul.node.watch_count > watches)
    assert (await consul.ask("DELETE", f"acl/token/{SECRET}", **root)).status == 400
    assert (await consul.ask("DELETE", f"acl/token/{id}", **root)).json is True
    for refused in (await waiting, await consul.get("kv/ann/a", **own)):
        assert (refused.status, refused.text) == (403, "ACL not found")


async def test_a_token_ends_with_its_user(consul):
    await consul.change(AddUser("ann"))
    assert (await consul.put("acl/token", FOR_ANN)).status == 200
    assert "exists already" in (await consul.put("acl/token", FOR_ANN)).text
    await consul.change(DeleteUser("ann"))
    await consul.user("ann", b"/")
    assert (await consul.get("kv/a", X_Consul_Token=SECRET)).text == "ACL not found"


@pytest.mark.parametrize(
    ("wrong", "status"),
    [
        ({"ServiceIdentities": [{"ServiceName": "web"}]}, 400),
        ({"Policies": [{"Name": "ann", "ID": SECRET}]}, 400),
        ({"Policies": [], "SecretID": "short"}, 400),
        ({"Roles": [{"Name": "bob"}]}, 400),
        ({"Policies": [{"Name": "bob"}]}, 404),
        ({"SecretID": "short"}, 400),
        ({"AccessorID": SECRET}, 400),
        ({"Policies": [], "ServiceIdentities": [{"ServiceName": "Web/*"}]}, 400),
        ({"Policies": [], "ServiceIdentities": [{"ServiceName": ""}]}, 400),
        ({"Policies": [], "NodeIdentities": [{"NodeName": "db1", "Datacenter": "far"}]}, 501),
        ({"Policies": [], "TemplatedPolicies": [{"TemplateName": "builtin/api-gateway"}]}, 501),
        ({"Policies": [], "TemplatedPolicies": [{"TemplateName": "builtin/node"}]}, 400),
        ({"ExpirationTTL": "-1h"}, 400),
        ({"ExpirationTime": "2001-01-01T00:00:00Z"}, 400),
        ({"ExpirationTime": "2100-01-01"}, 400),
        ({"ExpirationTime": "9999-12-31T23:59:59-10:00"}, 400),
        ({"Description": "x" * 257}, 413),
    ],
)
async def test_bad_tokens(consul, wrong, status):
    await consul.change(AddUser("ann"))
    assert (await consul.put("acl/token", FOR_ANN | wrong)).status == status
    assert not consul.node.state.accounts.tokens()
    assert [user.name for user in consul.node.state.accounts.users()] == ["ann"]


async def test_a_token_expires(consul, monkeypatch):
    root, own = await consul.user("root"), {"X_Consul_Token": SECRET}
    await consul.user("ann", b"/consul/")
    made = (await consul.put("acl/token", FOR_ANN | {"ExpirationTTL": "1m"}, **root)).json
    path, accounts = f"acl/token/{made['AccessorID']}", consul.node.state.accounts
    assert "exists already" in (await consul.put("acl/token", FOR_ANN, **root)).text
    assert (await consul.put(path, FOR_ANN | {"ExpirationTTL": "1h"}, **root)).status == 400
    for kept in (made, FOR_ANN | {"Description": "new"}):
        assert (await consul.put(path, kept, **root)).json["ExpirationTime"] == made[
            "ExpirationTime"
        ]
    clone = (await consul.put(f"{path}/clone", {}, **root)).json
    assert clone["ExpirationTime"] == made["ExpirationTime"]
    assert (await consul.put("kv/a", b"1", **own)).status == 200

    restored = StateMachine()
    restored.restore(StateMachine.prepare([*consul.node.state.capture().encode()]))
    token = tokens.api_token_with(restored.accounts, SECRET, consul.node.clock.now_ms())[1]
    assert token.hash != tokens.hash_of_secret(SECRET), "the stored hash lacks the expiry"

    monkeypatch.setattr("coordinator.access.user_streams.CHECK_S_MAX", 0.01)
    watches = consul.node.watch_count
    waiting = asyncio.create_task(consul.get("kv/a?index=999", **own))
    await until(lambda: consul.node.watch_count > watches)
    monkeypatch.setattr(consul.node.clock, "now_s", lambda: (token.expires_ms + 0.5) / 1000)
    for refused in (await waiting, await consul.get("kv/a", **own), await consul.get(path, **root)):
        assert (refused.status, refused.text) == (403, "ACL not found")
    assert (await consul.get("acl/tokens", **root)).json == []
    seen_at = {token: -math.inf for _, token in accounts.tokens()}
    await remove_expired(UserNode(consul.node, SYSTEM), seen_at)
    assert not accounts.tokens()
    await remove_expired(UserNode(consul.node, SYSTEM), seen_at)
    assert not seen_at


async def test_a_new_leader_knows_the_age_of_a_token_by_its_user(consul, monkeypatch, reported):
    await consul.put("acl/token", {"ExpirationTTL": "1h"})
    monkeypatch.setattr(consul.node.clock, "now_s", lambda: time.time() + 86_400)
    for age_ms, left in (3_000_000, 1), (3_600_000, 0):
        monkeypatch.setattr(consul.node.ages, "age_ms", lambda _, age_ms=age_ms: age_ms)
        await remove_expired(UserNode(consul.node, SYSTEM), {})
        assert len(consul.node.state.accounts.tokens()) == left
    assert reported() == ["tokens"]


async def test_a_user_that_never_got_its_token_is_removed(consul, reported):
    system, accounts = UserNode(consul.node, SYSTEM), consul.node.state.accounts
    kept = "consul-token:" + (await consul.put("acl/token", {})).json["AccessorID"]
    await consul.propose(ChangeAccounts(AddUser("consul-token:left")))
    await consul.propose(ChangeAccounts(AddUser("consul-token:person", "a hash")))
    unused = await sweep(system, set())
    assert accounts.user("consul-token:left")
    await sweep(system, unused)
    assert [user.name for user in accounts.users()] == [kept, "consul-token:person"]
    assert reported() == ["accounts"]


@pytest.mark.parametrize("body", [None, {"BootstrapSecret": SECRET}])
async def test_bootstrap_works_once_while_authentication_is_off(consul, body):
    assert (await consul.put("acl/bootstrap", {"BootstrapSecret": "short"})).status == 400
    answers = await asyncio.gather(*(consul.put("acl/bootstrap", body) for _ in range(3)))
    (made,) = (each.json for each in answers if each.status == 200)
    assert (made["SecretID"] == SECRET) == bool(body)
    assert "NOT ENFORCED" in made["Description"]
    assert "no longer allowed" in (await consul.put("acl/bootstrap", body)).text
    assert not consul.node.state.accounts.enabled
    root = await consul.user("root")
    assert (await consul.get("acl/tokens", X_Consul_Token=made["SecretID"])).status == 200
    await consul.ask("DELETE", f"acl/token/{made['AccessorID']}", **root)
    for headers in ({}, root):
        refused = await consul.put("acl/bootstrap", body, **headers)
        assert (refused.status, "no longer allowed" in refused.text) == (403, True)
    assert not consul.node.state.accounts.tokens()


@pytest.mark.parametrize(
    "given",
    [
        {"ServiceIdentities": [{"ServiceName": "web"}]},
        {
            "TemplatedPolicies": [
                {"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}}
            ]
        },
    ],
)
async def test_the_identity_of_a_service(consul, given):
    root, system = await consul.user("root"), UserNode(consul.node, SYSTEM)
    role = (await consul.put("acl/role", given | {"Name": "team"}, **root)).json
    direct = (await consul.put("acl/token", given, **root)).json
    assert role | given == role
    assert direct | given == direct
    by_role = (await consul.put("acl/token", {"Roles": [{"Name": "team"}]}, **root)).json
    await sweep(system, await sweep(system, set()))
    for token in (direct, by_role):
        own = {"X_Consul_Token": token["SecretID"]}
        for name, status in (("web", 200), ("db", 403)):
            assert (
                await consul.put("agent/service/register", {"Name": name}, **own)
            ).status == status
        assert (await consul.get("kv/a", **own)).status == 403
        assert (await consul.get("acl/templated-policies", **own)).status == 403
    for path in (f"role/{role['ID']}", f"token/{direct['AccessorID']}"):
        await consul.ask("DELETE", f"acl/{path}", **root)
    unused = await sweep(system, set())
    assert {role.name for role in consul.node.state.accounts.roles()} == unused != set()
    await sweep(system, unused)
    assert not [*consul.node.state.accounts.roles()]


@pytest.mark.ci
@pytest.mark.parametrize(("template", "name"), [("service", "web"), ("node", "db1"), ("dns", "")])
async def test_a_template_gives_what_its_preview_says(consul, template, name):
    template, variables = f"builtin/{template}", {"Name": name}
    read = (await consul.get(f"acl/templated-policy/name/{template}")).json
    assert (await consul.get("acl/templated-policies")).json[template] == read
    preview = await consul.ask("POST", f"acl/templated-policy/preview/{template}", variables)
    assert preview.json["Rules"] == read["Template"].replace("{{.Name}}", name)
    link = {"TemplateName": template, "TemplateVariables": variables}
    assert (await consul.put("acl/token", {"TemplatedPolicies": [link]})).status == 200
    (role,) = consul.node.state.accounts.roles()
    assert set(role.permissions) == set(permissions_of(preview.json["Rules"], "/consul/"))


async def test_no_token_enters_the_log_during_an_upgrade(monkeypatch):
    monkeypatch.setattr("coordinator.node.upkeep.state_version.VERSION", 2)
    async with serving(version=2) as consul:
        await consul.change(AddUser("ann"))
        entries = len(consul.bus.log)
        assert "when all members" in (await consul.put("acl/token", FOR_ANN)).text
        assert len(consul.bus.log) == entries


async def test_events(consul, monkeypatch):
    monkeypatch.setattr(events, "EVENTS_MAX", 2)
    fired = [(await consul.put(f"event/fire/{name}?service=s&tag=t", b"1")).json for name in "aab"]
    assert (await consul.get("event/list")).json == fired[1:]
    listed, id = await consul.get("event/list?name=a"), uuid.UUID(fired[1]["ID"]).int
    assert (listed.json, listed.index) == ([fired[1]], (id >> 64) ^ id % (1 << 64))
    assert (await consul.put("event/fire/a", b"x" * 512)).status == 500
    ann = await consul.user("ann", b"/consul/")
    assert (await consul.put("event/fire/a", **ann)).status == 403
    assert (await consul.get("event/list", **ann)).status == 403


@pytest.mark.parametrize(
    "path",
    ["connect/ca/roots", "operator/area", "acl/oidc/x", "config/a/b", "health/service/a?peer=b"],
)
async def test_what_is_not_supported_says_so(consul, path):
    refused = await consul.get(path)
    assert refused.status == 501
    assert "not supported" in refused.text


async def test_a_jump_of_the_time_removes_no_token(consul, monkeypatch):
    root, own = await consul.user("root"), {"X_Consul_Token": SECRET}
    await consul.user("ann", b"/consul/")
    await consul.put("acl/token", FOR_ANN | {"ExpirationTTL": "1h"}, **root)
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda real=time.time: real() + 86_400)
        for node in consul.bus.nodes * 2:
            node.clock.check(math.inf)
            await consul.bus.settle()
        assert (await consul.get("acl/token/self", **own)).status == 403
        await remove_expired(UserNode(consul.node, SYSTEM), {})
    assert len(consul.node.state.accounts.tokens()) == 1


async def test_no_deletion_succeeds_that_would_leave_the_rights(consul):
    root = await consul.user("root")
    for kind in "policy", "role":
        await consul.put(f"acl/{kind}", {"Name": "shop"}, **root)
        for name in "shop", "name/shop":
            assert (await consul.ask("DELETE", f"acl/{kind}/{name}", **root)).status == 400
    for name in "", "anonymous":
        assert (await consul.ask("DELETE", f"acl/token/{name}", **root)).status == 400
