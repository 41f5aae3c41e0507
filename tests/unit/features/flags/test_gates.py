"""The guide's gate spares orderly starts and stops through each interface, and stops failures and crashes."""

import json

import pytest
from structlog.testing import capture_logs

from coordinator.features.flags import failures, rollouts
from coordinator.features.flags.reader import FlagReader
from coordinator.server.tasks import Supervisor
from coordinator.state.commands import (
    Compact,
    Put,
    SessionClose,
    SessionExpire,
    SessionOpen,
    Txn,
    Write,
)
from coordinator.state.model import SYSTEM
from tests.eureka.api import registration
from tests.support.waiting import idle, until
from tests.unit.agent.conftest import Agent
from tests.unit.gateways.consul.conftest import serving

GATE = {"service": "shop", "healthy_percent_min": 90}
FLAG = {"variants": {"on": True}, "rollout": {"variant": "on", "percent": 50, "gates": [GATE]}}
PLACE = {"address": "127.0.0.1", "port": 80}
SERVICE = {"Name": "shop", "ID": "new", "Port": 80, "Check": {"TTL": "10m"}}
REGISTER = rollouts.RolloutRunner.register
ALSO_WITH_RESTARTS = pytest.mark.parametrize(
    "shop", ["running", pytest.param("restarting", marks=pytest.mark.full)], indirect=True
)


class Shop:
    """A gated flag, and a service with four healthy instances."""

    def __init__(self, consul):
        self.consul = consul
        self.tasks = None
        """The tasks of the rollouts' runner, if the test restarts it before each verdict."""

    async def restart(self):
        if self.tasks is not None:
            await self.tasks.stop()
            system = self.consul.hosted.host.acting_as(SYSTEM)
            runner = rollouts.RolloutRunner(system.node, system.catalog, FlagReader(system.node))
            self.tasks = Supervisor(self.consul.node)
            REGISTER(runner, self.tasks)
            self.tasks.start()

    async def put(self, key, value, session=0):
        put = Put(key.encode(), json.dumps(value).encode(), session)
        await self.consul.propose(Write(put, author=SYSTEM))

    async def ask(self, method, path, body=None):
        url = f"http://127.0.0.1:{self.consul.hosted.port}{path}"
        async with self.consul.client.request(method, url, json=body) as reply:
            assert reply.ok, await reply.text()

    async def register(self, state="passing", **more):
        await self.ask("PUT", "/api/v1/services/shop/new", PLACE | {"state": state} | more)

    async def report(self, status):
        await self.ask("POST", "/eureka/apps/SHOP", registration("SHOP", "new", status=status))

    def fifth(self):
        return next(iter(self.consul.hosted.catalog.service("shop")[4:]), None)

    def rollout(self):
        return json.loads(self.consul.node.state.get(b"/flags/a").value)["rollout"]

    def reason(self):
        return self.rollout().get("stopped")

    async def goes_on(self, status):
        """Waits until the fifth instance has a status (None: is gone), and checks that the rollout survives that."""
        await until(lambda: (self.fifth() and self.fifth().state.status) == status)
        await self.restart()
        await idle(3 * rollouts.QUIET_S)
        assert not self.reason()

    async def stops(self):
        await self.restart()
        await until(self.reason)
        assert self.reason().startswith("4 of 5")

    async def resume(self):
        await self.ask("PATCH", "/api/v1/flags/a", {"rollout": {"percent": 50}})


@pytest.fixture
async def shop(request, monkeypatch):
    restarting = getattr(request, "param", "") == "restarting"
    if restarting:
        monkeypatch.setattr(rollouts.RolloutRunner, "register", lambda *_: None)
    gateways = "health checks", "HTTP API", "Eureka clients", "feature flags"
    async with serving(gateways=gateways) as consul:
        shop = Shop(consul)
        shop.tasks = Supervisor(consul.node) if restarting else None
        for id in range(4):
            await shop.put(f"/services/shop/instances/{id}", PLACE)
        await shop.put("/flags/a", FLAG)
        await shop.goes_on(None)
        yield shop
        if restarting:
            await shop.tasks.stop()


async def test_starting_draining_and_maintenance_are_not_failing(shop):
    for state in "starting", "passing", "maintenance", "passing", "draining":
        await shop.put("/services/shop/state/new", {"state": state})
        await shop.put("/services/shop/instances/new", PLACE)
        await shop.goes_on(state)
    await shop.ask("DELETE", "/api/v1/services/shop/new")
    await shop.goes_on(None)
    await shop.register("critical")
    await shop.stops()


@pytest.mark.ci
@pytest.mark.parametrize("through", ["node", "agent"])
async def test_a_check_fails_only_after_it_has_passed(shop, tmp_path, through):
    async with Agent(tmp_path, shop.consul.port, ttl_s=30).running() as agent:
        api = agent if through == "agent" else shop.consul
        await api.put("agent/service/register", SERVICE)
        await shop.goes_on("critical")
        for path, status in (
            ("check/fail/service:new", "critical"),
            ("check/pass/service:new", "passing"),
            ("service/maintenance/new?enable=true", "maintenance"),
            ("check/fail/service:new", "maintenance"),
            ("service/maintenance/new?enable=false", "critical"),
            ("check/pass/service:new", "passing"),
            ("maintenance?enable=true", "critical"),
            ("maintenance?enable=false", "passing"),
        ):
            assert (await api.put(f"agent/{path}")).status == 200
            await shop.goes_on(status)
        await api.put("agent/check/fail/service:new")
        await shop.stops()
        await shop.resume()
        await shop.stops()
        await api.put("agent/check/pass/service:new")
        await until(lambda: shop.fifth().healthy)
        await shop.resume()
        await shop.goes_on("passing")


async def test_a_check_that_never_passes_fails_in_the_end(shop, monkeypatch):
    monkeypatch.setattr(failures, "START_S", 0.4)
    await shop.register(checks={"alive": {"kind": "ttl", "ttl_ms": 60_000}})
    await shop.goes_on("critical")
    await shop.stops()


@pytest.mark.ci
async def test_eurekas_down_is_failing_only_if_it_lasts(shop, monkeypatch):
    for _ in range(2):
        for status, state in ("STARTING", "starting"), ("UP", "passing"), ("DOWN", "critical"):
            await shop.report(status)
            await shop.goes_on(state)
        await shop.ask("DELETE", "/eureka/apps/SHOP/new")
        await shop.goes_on(None)
    monkeypatch.setattr(failures, "DOWN_S", 0.1)
    await shop.report("UP")
    await shop.report("DOWN")
    await shop.stops()


async def test_a_node_that_missed_the_changes_goes_by_the_age_of_a_registration(shop, monkeypatch):
    await shop.consul.put("agent/service/register", SERVICE)
    subscriptions = shop.consul.hosted.catalog._subscriptions
    await shop.goes_on("critical")
    subscriptions.reset()
    await shop.goes_on("critical")
    monkeypatch.setattr(shop.consul.node.ages, "age_ms", lambda _: 1000 * failures.START_S)
    subscriptions.reset()
    await shop.stops()


async def start(shop, state, definition=PLACE):
    """Registers the fifth instance under a new session, and returns the session."""
    session = 1000 + shop.consul.node.state.revision
    await shop.consul.propose(SessionOpen(session, 60_000))
    puts = tuple(
        Put(f"/services/shop/{kind}/new".encode(), json.dumps(value).encode(), session)
        for kind, value in (("instances", definition), ("state", {"state": state}))
    )
    await shop.consul.propose(Write(Txn((), puts, ()), author=SYSTEM))
    return session


async def crash(shop, state="passing", definition=PLACE):
    session = await start(shop, state, definition)
    await shop.goes_on(state)
    await shop.consul.propose(SessionExpire(shop.consul.node.consensus_status.term, (session,)))


@ALSO_WITH_RESTARTS
async def test_repeated_crashes_stop_a_rollout_until_it_is_resumed(shop):
    for state in "draining", "passing", "starting":
        await crash(shop, state)
    await start(shop, "starting")
    await shop.stops()
    await shop.resume()
    await shop.goes_on("starting")


@ALSO_WITH_RESTARTS
async def test_programs_that_keep_ending_with_an_error_stop_a_rollout(shop, monkeypatch):
    # The moment in which such a program is listed as critical is usually too short for a gate to see.
    monkeypatch.setattr(failures, "_grace_s", lambda *_, new: 3600)
    for _ in range(2):
        await shop.goes_on(None)
        session = await start(shop, "critical")
        await shop.goes_on("critical")
        await shop.consul.propose(SessionClose(session))
    await until(shop.reason)
    assert shop.reason().startswith("4 of 6")


async def test_a_step_waits_while_instances_start(shop):
    await shop.register("starting")
    await shop.goes_on("starting")
    steps = {"steps": [{"percent": 100, "after_s": 1}]}
    with capture_logs() as lines:
        await shop.put("/flags/a", FLAG | {"rollout": FLAG["rollout"] | steps})
        await until(lambda: any("step waits" in each["event"] for each in lines))
    await shop.goes_on("starting")
    assert shop.rollout()["percent"] == 50
    await shop.register("passing")
    await until(lambda: shop.rollout()["percent"] == 100)


@ALSO_WITH_RESTARTS
async def test_programs_that_just_exit_neither_stop_nor_delay_a_rollout(shop, monkeypatch):
    steps = {"steps": [{"percent": 100, "after_s": 3600}]}
    await shop.put("/flags/a", FLAG | {"rollout": FLAG["rollout"] | steps})
    for _ in range(3):
        await crash(shop)
        await shop.goes_on(None)
    monkeypatch.setattr(shop.consul.node.ages, "age_ms", lambda _: 3_600_000)
    await shop.register()
    await until(lambda: shop.rollout()["percent"] == 100)


@ALSO_WITH_RESTARTS
async def test_instances_that_leave_before_they_ever_pass_have_crashed(shop):
    for _ in range(2):
        await shop.consul.put("agent/service/register", SERVICE)
        await shop.goes_on("critical")
        await shop.consul.put("agent/service/deregister/new")
    await shop.consul.put("agent/service/register", SERVICE)
    await shop.stops()


@ALSO_WITH_RESTARTS
async def test_a_program_that_returns_after_a_lost_session_has_not_crashed(shop):
    returning = PLACE | {"first_revision": shop.consul.node.state.revision + 1}
    for definition in PLACE, returning, returning:
        await crash(shop, "starting", definition)
        await shop.goes_on(None)


@ALSO_WITH_RESTARTS
async def test_crashes_that_are_far_apart_stop_nothing(shop, monkeypatch):
    await crash(shop)
    await shop.goes_on(None)
    clock = shop.consul.node.clock
    later_ms = clock.now_ms() + failures.CRASH_MS
    monkeypatch.setattr(type(clock), "now_ms", lambda _: later_ms)
    await crash(shop)
    await start(shop, "starting")
    await shop.goes_on("starting")


@ALSO_WITH_RESTARTS
async def test_restarts_within_the_ttl_are_crashes(shop):
    for _ in range(2):
        session = await start(shop, "starting")
        await shop.goes_on("starting")
        await shop.put("/services/shop/state/new", {"state": "passing"}, session)
    await start(shop, "starting")
    await shop.stops()


@pytest.mark.parametrize("shop", ["restarting"], indirect=True)
async def test_a_node_that_starts_finds_the_crashes_in_history(shop):
    await shop.tasks.stop()
    session = await start(shop, "passing")
    await shop.consul.propose(Compact(shop.consul.node.state.revision))
    for _ in range(2):
        await shop.consul.propose(SessionExpire(shop.consul.node.consensus_status.term, (session,)))
        session = await start(shop, "starting")
    await shop.stops()


@pytest.mark.ci
async def test_agents_that_leave_have_not_failed(shop, tmp_path):
    for name in "ab":
        async with Agent(tmp_path / name, shop.consul.port, name=name, ttl_s=30).running() as agent:
            await agent.put("agent/service/register", SERVICE)
            await agent.put("agent/check/pass/service:new")
            await shop.goes_on("passing")
            await agent.put("agent/leave")
            await shop.goes_on(None)
