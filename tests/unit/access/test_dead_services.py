"""Tests how services of each interface come to count as dead, and which users may see and dismiss them."""

import grpc
import pytest
from structlog.testing import capture_logs

from coordinator.catalog.writing.dead_services import record_key
from coordinator.features.dead_services.metrics import DeadServiceMetrics
from coordinator.features.dead_services.settings import DeadServiceSettings
from coordinator.state.commands import SessionExpire
from coordinator.state.model import SYSTEM
from coordinator_client.pb import dead_services_pb2 as pb
from tests.support.waiting import soon, until
from tests.unit.access.teams import HERE, sharing

DEAD = "/api/v1/dead-services"
PLACE = {"address": HERE, "port": 80, "ttl_s": 600}


async def dead(teams, user="root"):
    found = (await teams.do(user, "GET", DEAD)).json["dead"]
    return {each["name"]: each["may_dismiss"] for each in found}


async def expire(teams, service):
    sessions = tuple(each.session for each in teams.catalog.service(service))
    await teams.node.propose(SessionExpire(teams.node.consensus_status.term, sessions), soon())


@pytest.mark.ci
async def test_a_team_sees_and_dismisses_only_its_own():
    async with sharing() as teams:
        await teams.grant("agent", "/services/shop/")
        for name in ("bank", "shop"):
            await teams.do(name, "PUT", f"/api/v1/services/{name}/1", PLACE)
            await expire(teams, name)
        assert await dead(teams, "agent") == {"shop": True}
        assert await dead(teams, "shop") == {"shop": True, "bank": False}
        assert b"bank" not in await teams.call("agent", "coordinator.v1.DeadServices/List")
        rows = (await teams.do("agent", "GET", "/api/v1/overview/services")).json["rows"]
        assert [(row["name"], row["health"]) for row in rows] == [("shop", "dead")]

        metrics = (await teams.do("agent", "GET", "/metrics")).text
        assert 'coordinator_service_dead{service="(hidden)"} 2' in metrics and "bank" not in metrics
        named = DeadServiceMetrics(
            teams.hosted.host.acting_as(SYSTEM), DeadServiceSettings(metrics_name_services=True)
        )
        assert {s.labels["service"] for s in next(named.collect()).samples} == {"bank", "shop"}

        for name, status in (("bank", 403), ("unknown", 403), ("%20", 400)):
            assert (await teams.ask("shop", "DELETE", f"{DEAD}/{name}")).status == status
        with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
            request = pb.DismissServiceRequest(service="bank")
            await teams.call("reader", "coordinator.v1.DeadServices/Dismiss", request)
        for expected in (True, False):
            assert (await teams.do("shop", "DELETE", f"{DEAD}/Shop")).json["dismissed"] is expected
        assert await dead(teams) == {"bank": True}
        audit = (await teams.do("root", "GET", "/api/v1/audit?user=shop")).text
        assert audit.count("dismiss service") == 1


@pytest.mark.ci
async def test_each_death_is_logged_once():
    async with sharing() as teams:
        with capture_logs() as lines:
            for name in ("bank", "shop"):
                await teams.do(name, "PUT", f"/api/v1/services/{name}/1", PLACE)
                await expire(teams, name)
                await until(lambda name=name: any(each.get("service") == name for each in lines))
        died = [
            (each["service"], each["cause"]) for each in lines if each["event"] == "service died"
        ]
        assert died == [("bank", "session_expired"), ("shop", "session_expired")]


@pytest.mark.ci
async def test_a_cancelled_lease_of_eureka_is_orderly_and_an_expired_one_is_not():
    fields = {"instanceId": "1", "app": "SHOP", "hostName": "a", "ipAddr": HERE}
    body = {"instance": fields | {"status": "DOWN", "dataCenterInfo": {"name": "MyOwn"}}}
    async with sharing() as teams:
        await teams.do("shop", "POST", "/eureka/apps/SHOP", body)
        await teams.do("shop", "DELETE", "/eureka/apps/SHOP/1")
        assert not await dead(teams)
        await teams.do("shop", "POST", "/eureka/apps/SHOP", body)
        await expire(teams, "shop")
        await until(lambda: teams.node.state.get(record_key("shop")))


async def test_a_failing_service_of_consul_is_down_until_it_is_deregistered():
    async with sharing() as teams:
        service = {"Name": "shop", "Check": {"TTL": "1h"}}
        await teams.do("shop", "PUT", "/v1/agent/service/register", service)
        assert await teams.read(DEAD) == {"dead": [], "down": ["shop"], "unavailable": []}
        assert (await teams.do("agent", "GET", DEAD)).json["down"] == []
        await teams.do("shop", "PUT", "/v1/agent/service/deregister/shop")
        assert await teams.read(DEAD) == {"dead": [], "down": [], "unavailable": []}


@pytest.mark.parametrize(
    ("states", "health"),
    [
        ("starting", "unavailable"),
        ("draining maintenance starting", "unavailable"),
        ("draining critical", "down"),
        ("critical up", "degraded"),
        ("starting up", "reduced"),
    ],
)
async def test_all_interfaces_agree_on_the_health_of_a_service(states, health):
    async with sharing() as teams:
        for id, state in enumerate(states.split()):
            body = {"address": HERE, "port": 80, "state": state, "ttl_s": 600}
            await teams.do("shop", "PUT", f"/api/v1/services/shop/{id}", body)
        for path, field in (
            ("services", "services"),
            ("overview/services", "rows"),
            ("machines", "rows"),
        ):
            assert [each["health"] for each in (await teams.read(f"/api/v1/{path}"))[field]] == [
                health
            ]
        lists = await teams.read(DEAD)
        assert lists == {
            word: ["shop"] * (word == health) for word in ("dead", "down", "unavailable")
        }
        assert not any((await teams.do("agent", "GET", DEAD)).json.values())
        metrics = (await teams.do("root", "GET", "/metrics")).body.decode()
        assert ("coordinator_service_down{" in metrics) == (health == "down")
        assert bool(teams.catalog.failed()) == (health == "down")
