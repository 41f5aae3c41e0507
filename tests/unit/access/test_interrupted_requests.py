"""A request that takes several writes does not report "not applied" once its first write was applied."""

import pytest

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, Status
from coordinator.gateways.consul.errors import NOT_APPLIED
from tests.unit.access.teams import HERE, sharing

pytestmark = pytest.mark.ci


async def interrupted(teams, *request):
    """Sends a request as root, and refuses its second write as a node without a leader does. Returns the reply."""
    offer, offered = UserNode.offer, []

    def offer_once(node, command, deadline):
        if node.user == "root":
            offered.append(command)
            if len(offered) > 1:
                raise RequestError(Status.UNAVAILABLE, "NO_LEADER", "no leader", {"applied": "no"})
        return offer(node, command, deadline)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(UserNode, "offer", offer_once)
        reply = await teams.ask("root", *request)
    assert len(offered) == 2
    return reply


async def test_a_grant_of_several_permissions():
    async with sharing() as teams:
        await teams.do("root", "POST", "/api/v1/roles", {"name": "new"})
        body = {"grant": {"purpose": "app", "name": "web"}}
        reply = await interrupted(teams, "PATCH", "/api/v1/roles?name=new", body)
        assert "applied in part" in reply.text and '"applied"' not in reply.text


@pytest.mark.parametrize("kind", ["policy", "role"])
async def test_a_deletion_through_consuls_api(kind):
    async with sharing() as teams:
        id = (await teams.do("root", "PUT", f"/v1/acl/{kind}", {"Name": "a"})).json["ID"]
        reply = await interrupted(teams, "DELETE", f"/v1/acl/{kind}/{id}")
        assert "applied in part" in reply.text and NOT_APPLIED not in reply.headers


@pytest.mark.parametrize("path", ["/api/v1/services/shop/1", "/eureka/apps/SHOP/1"])
async def test_a_deregistration_succeeds_although_its_session_stays_open(path):
    async with sharing() as teams:
        place = {"address": HERE, "port": 80, "ttl_s": 600}
        await teams.do("root", "PUT", "/api/v1/services/shop/1", place)
        assert (await interrupted(teams, "DELETE", path)).status == 200
