"""A stream of a service's endpoints stays open only as long as its user has the right to read them."""

import pytest

from coordinator.state.commands import RevokePermission, RevokeRole
from coordinator.state.model import Access
from tests.unit.access.teams import sharing


@pytest.mark.ci
@pytest.mark.parametrize("path", ["/endpoints/pay-a", "/endpoints?prefix=pay-"])
async def test_a_stream_needs_its_right_until_the_end(path: str) -> None:
    async with sharing() as teams:
        await teams.grant("agent", "/services/pay-", access=Access.READ)
        for wider in ("/endpoints/pay", "/endpoints?prefix=pay", "/endpoints"):
            assert (await teams.ask("agent", "GET", f"/api/v1{wider}")).status == 403
        async with teams.request("agent", "GET", f"/api/v1{path}") as stream:
            await stream.content.readuntil(b"\n\n")
            listed = (await teams.do("root", "GET", "/api/v1/subscribers/pay-a")).json
            assert [(s["user"], s["interface"]) for s in listed["subscribers"]] == [
                ("agent", "http")
            ]
            await teams.change(RevokeRole("agent", "agent"))
            await teams.put("root", "/services/pay-a/instances/1", {"address": "secret", "port": 1})
            rest = await stream.read()
            assert b"event: failed" in rest and b"secret" not in rest


async def test_a_stream_outlasts_the_loss_of_another_right() -> None:
    async with sharing() as teams, teams.request("shop", "GET", "/api/v1/endpoints/pay") as stream:
        await stream.content.readuntil(b"\n\n")
        await teams.change(RevokePermission("shop", b"/locks/shop/", b"/locks/shop0"))
        await teams.put("root", "/services/pay/instances/1", {"address": "newcomer", "port": 1})
        while b"newcomer" not in (line := await stream.content.readline()):
            assert line and b"event: failed" not in line
