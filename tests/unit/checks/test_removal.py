"""Nodes and agents remove a critical instance only on fresh evidence, and a registration starts its time anew."""

import asyncio
import contextlib

import msgspec
import pytest
from structlog.testing import capture_logs

from coordinator.agent.checks import Checks
from coordinator.agent.nodes import Reply
from coordinator.agent.registry import Registry
from coordinator.checks.probes import NotRun, Prober
from coordinator.gateways.consul.documents import decode
from coordinator.gateways.consul.services import declared_checks
from coordinator.gateways.consul.services.requests import AgentService
from tests.support.ports import NOWHERE
from tests.unit.checks.stage import stage

pytestmark = pytest.mark.virtual_clock


class Target:
    """Stands in for what a probe, a script or an alias asks. If `alive` is None, it can't be asked."""

    alive, duration_s, probes = False, 0, 0

    async def probe(self, check):
        alive, self.probes = self.alive, self.probes + 1
        await asyncio.sleep(self.duration_s)
        if alive is None:
            raise NotRun("no file descriptors")
        return None if alive else "refused"

    async def script(self, command):
        return (2 if await self.probe(None) else 0), ""

    async def follow(self, *query):
        while True:
            if self.alive is not None:
                check = {"ServiceID": "", "Status": "passing" if self.alive else "critical"}
                yield Reply(status=200, headers={}, body=msgspec.json.encode([check]))
            await asyncio.sleep(30)


class AtNode:
    def __init__(self, on, kind):
        self._on, self._kind = on, kind

    async def register(self, after_s=20, successes=1):
        check = {"interval_ms": 30_000, "initial": "critical", "ttl_ms": 1000}
        check |= {"kind": self._kind, "deregister_critical_after_ms": after_s * 1000}
        await self._on.store("pay", "i", c=check | {"successes_before_passing": successes})

    def status(self):
        return self._on.status("i")


class AtAgent:
    def __init__(self, target, kind):
        self._registry = Registry()
        self.checks = Checks("here", "127.0.0.1", target.follow, lambda: None, self._remove)
        self._check = {
            "tcp": {"TCP": NOWHERE, "Interval": "30s"},
            "script": {"Args": ["true"], "Interval": "30s"},
            "alias": {"AliasNode": "there"},
            "ttl": {"TTL": "1s"},
        }[kind]

    def _remove(self, id, is_called_off):
        if not is_called_off():
            self.checks.update(Registry())

    async def register(self, after_s=20, successes=1):
        check = {"DeregisterCriticalServiceAfter": f"{after_s}s", "SuccessBeforePassing": successes}
        body = msgspec.json.encode({"Name": "pay", "Check": self._check | check})
        self._registry = new = self._registry.copy()
        new.add_service(decode(AgentService, body), "", replace=False, from_file=True, scripts=True)
        self.checks.update(new)

    def status(self):
        return next((each.result.status for each in self.checks.running.values()), None)


@pytest.fixture
def target(monkeypatch):
    made = Target()
    monkeypatch.setattr(Prober, "probe", made.probe)
    monkeypatch.setattr("coordinator.agent.scripts.run", made.script)
    monkeypatch.setattr("coordinator.checks.startup.STARTUP_S_MAX", 12)
    monkeypatch.setattr(declared_checks, "DEREGISTER_MS_MIN", 1)
    return made


@pytest.fixture
async def at(request, target):
    place, kind = request.param.split("-")
    async with contextlib.AsyncExitStack() as stack:
        if place == "node":
            yield AtNode(await stack.enter_async_context(stage(ttl_ms=60_000)), kind)
        else:
            agent = AtAgent(target, kind)
            stack.push_async_callback(agent.checks.close)
            yield agent


def checked_by(*others):
    node = pytest.param("node-tcp", marks=pytest.mark.ci)
    return pytest.mark.parametrize("at", [node, "agent-tcp", *others], indirect=True)


async def statuses(at, *pauses_s):
    return [await asyncio.sleep(pause_s) or at.status() for pause_s in pauses_s]


@checked_by("node-ttl", "agent-ttl", "agent-script", "agent-alias")
async def test_the_dead_are_removed_on_time_after_their_last_registration(at):
    await at.register(7)
    await asyncio.sleep(5)
    await at.register(7)
    assert await statuses(at, 6, 2) == ["critical", None]


@checked_by("agent-script", "agent-alias")
async def test_an_instance_that_recovered_since_its_last_run_stays(at, target):
    await at.register()
    await asyncio.sleep(19)
    target.alive = True
    assert await statuses(at, 0, 5) == ["critical", "passing"]


@checked_by("agent-script", "agent-alias")
async def test_a_removal_waits_until_the_check_can_run(at, target):
    await at.register()
    await asyncio.sleep(19)
    target.alive = None
    assert await statuses(at, 10) == ["critical"]
    target.alive = False
    assert await statuses(at, 25) == [None]


@checked_by()
async def test_an_instance_gets_the_time_for_its_successes(at, target):
    await at.register(successes=2)
    await asyncio.sleep(19)
    target.alive = True
    assert await statuses(at, 10, 25) == ["critical", "passing"]


@checked_by()
async def test_a_run_that_began_before_the_end_of_the_time_removes_nothing(at, target):
    target.duration_s = 4
    await at.register(7)
    await asyncio.sleep(6.9)
    target.alive = True
    assert await statuses(at, 10) == ["passing"]


@checked_by()
async def test_a_registration_during_the_last_run_cancels_the_removal(at, target):
    target.duration_s = 4
    await at.register()
    await asyncio.sleep(22)
    await at.register()
    assert await statuses(at, 19, 6) == ["critical", None]


@checked_by()
async def test_a_critical_instance_that_registers_again_gets_startup_probes(at, target):
    await at.register()
    await asyncio.sleep(15)
    await at.register()
    await asyncio.sleep(5)
    target.alive = True
    assert await statuses(at, 1.5) == ["passing"]


@pytest.mark.ci
@pytest.mark.parametrize("after_s", [5, pytest.param(60, marks=pytest.mark.full)])
@pytest.mark.parametrize(("services", "timeout_s"), [(1, 10), (2, 10), (1, 0)])
async def test_dead_targets_delay_no_other_service(monkeypatch, services, timeout_s, after_s):
    ready = False

    async def probe(self, check):
        if check.target.port == 2:
            return None if ready else "refused"
        return await asyncio.sleep(timeout_s, "no answer")

    monkeypatch.setattr(Prober, "probe", probe)
    monkeypatch.setattr("coordinator.checks.runner.STARTUP_PROBES_PER_S", 10)
    check = {"kind": "tcp", "initial": "critical", "deregister_critical_after_ms": 90_000}
    async with stage(checks_concurrent_max=32) as on:
        with capture_logs() as lines:
            for number in range(100):
                await on.store(f"dead{number % services}", str(number), c=check)
            await asyncio.sleep(after_s)
            await on.store("pay", "i", c=check | {"port": 2})
            await asyncio.sleep(2)
            ready = True
            await asyncio.sleep(1.5)
            assert on.status("i") == "passing"
            await asyncio.sleep(180 - after_s)
        assert on.members[0].catalog.services() == ("pay",)
    late = {line["service"] for line in lines if "checks_concurrent_max" in line["event"]}
    assert bool(late) == bool(timeout_s) and "pay" not in late
