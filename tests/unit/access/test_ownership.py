"""Every entry of a service was written by a user who may register that service, or by the machine's owner."""

import pytest

from coordinator.catalog.encoding import definition_key
from coordinator.errors import RequestError
from coordinator.gateways.consul.session_ids import session_in
from coordinator.state import commands
from coordinator.state.model import Cause
from tests.support.waiting import idle, soon, until
from tests.unit.access.teams import (
    HERE,
    NODE,
    THERE,
    consul_definition,
    eureka_definition,
    eureka_instance,
    sharing,
)
from tests.unit.gateways.dns.stage import found

pytestmark = pytest.mark.ci

REGISTER, CATALOG = "/v1/agent/service/register", "/v1/catalog/register"
TTL = {"TTL": "1h", "Status": "passing"}


@pytest.fixture
async def teams():
    async with sharing() as teams:
        yield teams


async def behind(teams, vip):
    """Returns the applications with a virtual address, as Java's client finds them in the whole registry."""
    applications = (await teams.read("/eureka/apps"))["applications"]["application"]
    return [
        each["app"]
        for application in applications
        for each in application["instance"]
        if vip.upper()
        in f"{each.get('vipAddress')},{each.get('secureVipAddress')}".upper().split(",")
    ]


async def passing(teams, service="bank"):
    entries = await teams.read(f"/v1/health/service/{service}?passing")
    return [each["Service"]["Address"] or each["Node"]["Address"] for each in entries]


async def session_of(teams, user, **fields):
    return (await teams.do(user, "PUT", "/v1/session/create", fields)).json["ID"]


@pytest.mark.parametrize("field", ["vipAddress", "secureVipAddress"])
async def test_a_virtual_address_needs_the_right_to_register_it(teams, field):
    body = eureka_instance("SHOP", "s", THERE, **{field: "shop,Bank"})
    refusal = await teams.ask("shop", "POST", "/eureka/apps/SHOP", body)
    assert refusal.status == 403 and "/services/bank/instances/" in refusal.text
    await teams.put("shop", "/services/shop/instances/s", eureka_definition("shop,Bank"))
    # An operator who adds metadata to the instance does not thereby authorise its virtual address.
    await teams.do("root", "PUT", "/eureka/apps/SHOP/s/metadata?a=b")
    await teams.put("shop", "/services/shop/instances/t", eureka_definition("bank"))
    assert (await behind(teams, "bank"), await behind(teams, "shop")) == ([], ["SHOP"] * 2)
    await teams.grant("shop", "/services/bank/instances/")
    assert await behind(teams, "bank") == ["SHOP"]
    await teams.do("shop", "POST", "/eureka/apps/SHOP", body)


@pytest.mark.parametrize("ended_by", ["expiry", "root"])
@pytest.mark.parametrize(("author", "listed"), [("shop", []), ("root", ["SHOP"])])
async def test_the_end_of_a_session_changes_no_author(teams, ended_by, author, listed):
    session = await session_of(teams, author)
    keys = {"/services/shop/instances/s": eureka_definition("bank")}
    keys["/zk/services/vault/s"] = {"address": THERE, "port": 80}
    for key, value in keys.items():
        await teams.put(author, key, value, session_in(session))
    if ended_by == "root":
        await teams.do("root", "PUT", f"/v1/session/destroy/{session}")
    else:
        term = teams.node.state.head.leader_term
        expiry = commands.SessionExpire(term, (session_in(session),), Cause.SESSION_EXPIRED)
        await teams.node.propose(expiry, soon())
    await idle(0.3)
    assert await behind(teams, "bank") == listed
    assert len(teams.catalog.service("vault")) == len(listed)


async def test_a_proxy_does_not_speak_for_the_instance_with_its_id(teams):
    await teams.put("root", "/services/shop/instances/s", {"address": HERE, "port": 80})
    proxy = eureka_definition("bank") | {"id": "s"}
    await teams.put("shop", "/services/shop/settings", {"proxies": [proxy]})
    assert (await behind(teams, "bank"), await behind(teams, "shop")) == ([], ["SHOP"])


async def test_another_case_of_a_name_is_no_other_service(teams):
    await teams.grant("shop", "/services/hop-", "/services/bank-")
    await teams.change(commands.RevokePermission("shop", b"/services/shop/", b"/services/shop0"))
    for name in ("\N{LATIN SMALL LETTER LONG S}hop", "ban\N{KELVIN SIGN}"):
        definition = {"address": THERE, "port": 80, "full": {"service": name}}
        await teams.put("shop", definition_key(name, "s"), definition)
    applications = (await teams.read("/eureka/apps"))["applications"]["application"]
    assert len(applications) == 2 and "SHOP" not in [each["name"] for each in applications]
    assert await behind(teams, "shop") == []
    assert "bank" not in await teams.read("/v1/catalog/services")


@pytest.mark.parametrize("value", [b"", b"{", {"address": THERE, "port": 80}])
async def test_a_znode_is_only_unlisted_by_who_may_register_it(teams, value):
    await teams.put("root", "/zk/services/bank/b", {"address": HERE, "port": 80})
    await until(lambda: teams.catalog.service("bank"))
    await teams.put("shop", "/zk/services/bank/b", value)
    await idle(0.3)
    assert await passing(teams) == [HERE]
    await teams.put("root", "/zk/services/bank/b", b"")
    await until(lambda: not teams.catalog.service("bank"))


async def test_a_deleted_znode_is_unlisted_although_another_user_creates_it_again(teams):
    key = b"/zk/services/bank/b"
    await teams.put("root", key.decode(), {"address": HERE, "port": 80})
    await until(lambda: teams.catalog.service("bank"))
    writes = (
        commands.Write(commands.DeleteRange(commands.Selector(key)), author="root"),
        commands.Write(commands.Put(key, b'{"address":"192.0.2.66","port":80}'), author="shop"),
    )
    for written in [teams.node.offer(each, soon()) for each in writes]:
        await written
    await until(lambda: not teams.catalog.service("bank"))


async def test_a_changed_registry_unlists_the_instance_of_an_author_without_the_right(teams):
    await teams.grant("shop", "/rpc/", "/services/eu-pay/", "/services/pay/")
    await teams.put("root", "/system/registries/a", {"layout": "address", "prefix": "/rpc/"})
    await teams.put("shop", "/rpc/eu/pay/1", b"192.0.2.1:80")
    await until(lambda: teams.catalog.service("eu-pay"))
    revocation = commands.RevokePermission("shop", b"/services/eu-pay/", b"/services/eu-pay0")
    await teams.change(revocation)
    await teams.put("root", "/system/registries/a", {"layout": "address", "prefix": "/rpc/eu/"})
    await until(lambda: teams.catalog.service("pay") and not teams.catalog.service("eu-pay"))


@pytest.mark.parametrize("operator", [False, True])
async def test_a_record_counts_only_for_the_services_of_its_author(teams, operator):
    body = {
        "Node": NODE,
        "Address": THERE,
        "Check": {"Name": "down"},
        "Service": {"Service": "shop"},
    }
    await teams.do("shop", "PUT", CATALOG, body)
    await teams.do("bank", "PUT", REGISTER, {"Name": "bank", "Check": {"AliasNode": NODE}})
    await teams.do(
        "shop", "POST", f"/api/v1/services/consul-nodes/{NODE}/state", {"state": "maintenance"}
    )
    assert await passing(teams, "shop") == []
    if operator:
        await teams.do("root", "PUT", "/v1/agent/check/register", {"Name": "up"} | TTL)
    await until(lambda: teams.catalog.service("bank")[0].healthy)
    assert await passing(teams) == [HERE]
    assert (await teams.read(f"/v1/catalog/node/{NODE}"))["Node"]["Address"] == HERE
    assert found(teams.dns, f"{NODE}.node.consul", "A") == [f"A {HERE}"]


@pytest.mark.parametrize(
    "change",
    [
        commands.DeleteUser,
        commands.DeleteRole,
        lambda name: commands.RevokeRole(name, name),
    ],
)
async def test_what_is_stored_outlasts_the_rights_of_its_author(teams, change):
    await teams.do("bank", "PUT", REGISTER, {"Name": "bank", "Check": TTL})
    side = {"Name": "bank", "ID": "side", "Check": {"AliasService": "bank"}}
    await teams.do("bank", "PUT", REGISTER, side)
    await teams.grant("bank", "/services/vault/instances/")
    await teams.put("bank", "/services/bank/instances/e", eureka_definition("vault"))
    on_db1 = {"Node": "db1", "Address": HERE, "SkipNodeUpdate": True}
    await teams.do("shop", "PUT", CATALOG, on_db1 | {"Service": {"Service": "shop"}})
    down = {"Node": "db1", "Address": HERE, "Check": {"Name": "up", "Status": "critical"}}
    await teams.do("agent", "PUT", CATALOG, down)
    await teams.change(change("agent"), change("bank"))
    # New services of the machine are critical, too, and other teams can't take its record.
    await teams.do("shop", "PUT", CATALOG, on_db1 | {"Service": {"Service": "shop", "ID": "new"}})
    with pytest.raises(RequestError, match="/system/machines/"):
        await teams.put("shop", "/services/consul-nodes/instances/db1", b"")
    await until(lambda: not any(each.healthy for each in teams.catalog.service("shop")))
    assert await passing(teams, "shop") == [] and await behind(teams, "vault") == ["BANK"]
    for verb, healthy in ("fail", 1), ("pass", 3):
        await teams.do("root", "PUT", f"/v1/agent/check/{verb}/service:bank")
        await until(lambda n=healthy: sum(i.healthy for i in teams.catalog.service("bank")) == n)


async def test_a_team_that_lost_a_service_goes_on_with_its_own(teams):
    await teams.grant("shop", "/services/bank/")
    for team in ("shop", "bank"):
        await teams.do(team, "PUT", REGISTER, {"Name": team})
    await teams.do("shop", "PUT", "/v1/agent/check/register", {"Name": "up", "TTL": "1h"})
    await teams.change(commands.RevokePermission("shop", b"/services/bank/", b"/services/bank0"))
    assert teams.catalog.record(NODE, ["bank"]) and await passing(teams) == []
    with pytest.raises(RequestError, match="/system/machines/"):
        await teams.put("shop", f"/services/consul-nodes/checks/{NODE}/up", {"status": "passing"})
    await teams.do("shop", "PUT", "/v1/agent/check/pass/up")
    await until(lambda: teams.catalog.service("shop")[0].healthy)
    await teams.do("shop", "PUT", "/v1/agent/check/fail/up")
    await until(lambda: not teams.catalog.service("shop")[0].healthy)
    assert await passing(teams) == [HERE] and teams.catalog.service("bank")[0].healthy


async def test_a_service_keeps_its_address_on_a_node_that_another_team_named_first(teams):
    for team, address in (("shop", THERE), ("bank", HERE)):
        await teams.do(
            team, "PUT", CATALOG, {"Node": "n", "Address": address, "Service": {"Service": team}}
        )
    assert await passing(teams) == [HERE]
    assert (await teams.read("/v1/catalog/node/n"))["Services"]["bank"]["Address"] == HERE


async def test_an_owner_changes_its_machine_for_all_teams_and_no_other(teams):
    for team in ("shop", "bank"):
        body = {
            "Node": "db1",
            "Address": HERE,
            "SkipNodeUpdate": True,
            "Service": {"Service": team},
        }
        await teams.do(team, "PUT", CATALOG, body)
    # An instance that can't be written again holds up neither the owner nor the others.
    faulty = consul_definition("x", "db1") | {"checks": {"c": {"kind": "none"}}}
    await teams.put("shop", definition_key("shop", "x@db1"), faulty)
    machine = {"Node": "db1", "Address": "192.0.2.3"}
    for status, healthy in (("critical", False), ("passing", True)):
        await teams.do(
            "agent", "PUT", CATALOG, machine | {"Check": {"Name": "up", "Status": status}}
        )
        await until(
            lambda healthy=healthy: all(
                teams.catalog.service(team)[0].healthy == healthy for team in ("bank", "shop")
            )
        )
    assert await passing(teams) == ["192.0.2.3"]
    assert found(teams.dns, "bank.service.consul", "A") == ["A 192.0.2.3"]
    assert (await teams.ask("agent", "PUT", CATALOG, machine | {"Node": "db2"})).status == 403
    await teams.put("agent", "/services/consul-nodes/instances/db1", consul_definition("", "db2"))
    assert teams.catalog.on_node("db2") == ()


async def test_a_record_is_safe_from_users_who_speak_for_less(teams):
    await teams.do("bank", "PUT", "/v1/agent/check/register", {"Name": "up"} | TTL)
    shop, root = teams.hosted.access.node_of("shop"), "/services/consul-nodes"
    result = f"{root}/checks/{NODE}/up".encode()
    ranges = (result, None), (f"{root}/checks/".encode(), f"{root}/d".encode())
    for command in (
        *(commands.Write(commands.DeleteRange(commands.Selector(*keys))) for keys in ranges),
        commands.Write(commands.Put(f"{root}/state/{NODE}".encode(), b"")),
        commands.SessionClose(teams.node.state.get(result).session),
    ):
        with pytest.raises(RequestError, match="/system/machines/"):
            await shop.propose(command, soon())
    await teams.do("bank", "PUT", "/v1/agent/check/warn/up")


@pytest.mark.parametrize("user", ["bank", "root"])
async def test_ids_of_another_team_are_not_in_the_way(teams, user):
    await teams.do("shop", "PUT", REGISTER, {"Name": "shop", "ID": "bank", "Check": {"TTL": "1h"}})
    await teams.do("shop", "PUT", "/v1/agent/service/maintenance/bank?enable=true")
    await teams.do(user, "PUT", REGISTER, {"Name": "bank", "Check": TTL})
    await teams.do(
        user, "PUT", REGISTER, {"Name": "bank", "ID": "side", "Check": {"AliasService": "bank"}}
    )
    await until(lambda: all(each.healthy for each in teams.catalog.service("bank")))
    assert (await teams.read("/v1/agent/services"))["bank"]["Service"] == "bank"
    assert (await teams.read(f"/v1/catalog/node/{NODE}"))["Services"]["bank"]["Service"] == "bank"
    await teams.do(user, "PUT", "/v1/agent/check/fail/service:bank")
    await teams.do(user, "PUT", "/v1/agent/service/deregister/bank")
    assert [len(teams.catalog.service(team)) for team in ("bank", "shop")] == [1, 1]


async def test_a_session_depends_on_the_checks_with_which_it_began(teams):
    await teams.do(
        "shop", "PUT", REGISTER, {"Name": "shop", "Check": {"CheckID": "c", "TTL": "1h"}}
    )
    await teams.do("bank", "PUT", REGISTER, {"Name": "bank", "Check": {"CheckID": "c"} | TTL})
    session = session_in(await session_of(teams, "bank", Checks=["c"]))
    await idle(0.3)
    await teams.do("shop", "PUT", "/v1/agent/check/pass/c")
    assert teams.node.state.session(session)
    await teams.do("bank", "PUT", "/v1/agent/service/deregister/bank")
    await until(lambda: not teams.node.state.session(session))


@pytest.mark.parametrize("own", [{"id": ""}, {"check": "serfHealth"}])
async def test_the_check_of_a_service_never_passes_for_one_of_the_node(teams, own):
    definition = consul_definition("x", NODE, own.get("check", "c"))
    definition["own"]["id"] = own.get("id", "x")
    await teams.put("shop", definition_key("shop", f"x@{NODE}"), definition)
    (check,) = await teams.read("/v1/health/state/critical")
    assert check["ServiceID"] and check["CheckID"] != "serfHealth"


async def test_who_replaces_a_definition_and_drops_its_session_is_its_author(teams):
    key, session = "/services/shop/instances/s", session_in(await session_of(teams, "root"))
    await teams.put("root", key, eureka_definition("shop"), session)
    await teams.put("shop", key, eureka_definition("bank"))
    assert await behind(teams, "bank") == []
