"""`doctor` reports that DNS lacks rights, and warns only if somebody uses DNS."""

import dns.asyncquery
import pytest

from coordinator.gateways.dns import gateway
from coordinator.state import commands
from coordinator.state.model import VERSION, Access
from tests.unit.access.teams import HASH, Teams, sharing
from tests.unit.gateways.dns.stage import code, query


async def severities(teams: Teams) -> list[str]:
    found = (await teams.read("/api/v1/cluster/findings"))["findings"]
    return [each["severity"] for each in found if each["check"] == "dns"]


async def ask(teams: Teams, name: str, type: str = "A") -> str:
    return code(await dns.asyncquery.udp(query(name, type), "127.0.0.1", 5, teams.dns_port))


@pytest.mark.parametrize("name", ["pay.service.coordinator.", "pay.service.consul."])
async def test_refused_queries_are_a_warning_until_the_user_may_discover(name):
    async with sharing(VERSION, "DNS") as teams:
        assert await severities(teams) == ["info"]
        assert await ask(teams, name) == "REFUSED"
        assert await severities(teams) == ["warning"]
        assert b"recent" in await teams.call("reader", "coordinator.v1.Cluster/Examine")
        await teams.change(commands.AddUser("dns", HASH), commands.AddRole("dns"))
        await teams.change(commands.GrantRole("dns", "dns"))
        assert await severities(teams) == ["warning"]
        await teams.grant("dns", "/services/shop/", access=Access.READ)
        assert await severities(teams) == []
        await teams.change(commands.DeleteUser("dns"))
        assert await severities(teams) == ["warning"]
        await teams.change(commands.DisableAuth())
        assert not teams.node.vitals().dns_refusal


async def test_probes_foreign_names_and_old_refusals_are_no_warning(monkeypatch):
    async with sharing(VERSION, "DNS") as teams:
        assert await ask(teams, "coordinator.", "SOA") == "NOERROR"
        assert await ask(teams, "example.com.") == "REFUSED"
        assert await severities(teams) == ["info"]
        await ask(teams, "pay.service.coordinator.")
        monkeypatch.setattr(gateway, "REFUSAL_REPORTED_S", 0)
        assert await severities(teams) == ["info"]


async def test_a_node_that_serves_no_dns_needs_no_user_for_it():
    async with sharing() as teams:
        assert await severities(teams) == []
