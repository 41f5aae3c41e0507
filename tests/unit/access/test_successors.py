"""A drain belongs to one run of a program, through whichever interface it registers."""

from __future__ import annotations

import pytest

from coordinator_client.pb import registry_pb2
from tests.eureka.api import registration
from tests.unit.access.teams import HERE, Teams, sharing


async def over_http(teams: Teams, port: int) -> None:
    await teams.do("root", "PUT", "/api/v1/services/bank/a", {"address": HERE, "port": port})


async def over_grpc(teams: Teams, port: int) -> None:
    instance = {"service": "bank", "id": "a", "address": HERE, "port": port}
    request = registry_pb2.RegisterRequest(instance=instance, ttl_ms=60_000, keep_state=True)
    await teams.call("root", "coordinator.v1.Registry/Register", request)


async def over_consul(teams: Teams, port: int) -> None:
    await teams.do("root", "PUT", "/v1/agent/service/register", {"Name": "bank", "Port": port})


async def over_eureka(teams: Teams, port: int) -> None:
    document = registration("BANK", "a", port={"$": port, "@enabled": "true"})
    await teams.do("root", "POST", "/eureka/apps/BANK", document, Content_Type="application/json")


@pytest.mark.parametrize("register", [over_http, over_grpc, over_consul, over_eureka])
async def test_only_the_same_program_stays_drained(register) -> None:
    async with sharing() as teams:
        await register(teams, 80)
        await teams.settle()
        path = f"/api/v1/services/bank/{teams.catalog.service('bank')[0].id}/state"
        await teams.do("root", "POST", path, {"state": "draining"})
        for port, status in ((80, "draining"), (81, "passing")):
            await register(teams, port)
            await teams.settle()
            (found,) = teams.catalog.service("bank")
            assert (found.port, found.state.status) == (port, status)
