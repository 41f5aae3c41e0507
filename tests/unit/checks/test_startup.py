"""Nodes probe a new instance every second, but the extra probes don't make it reach a check's thresholds sooner."""

import asyncio

import pytest

from coordinator.checks.probes import Prober
from coordinator.checks.runner import STARTUP_PROBES_PER_S
from coordinator.checks.startup import STARTUP_S_MAX, StartupProbes
from tests.unit.checks.stage import stage

pytestmark = pytest.mark.virtual_clock

TCP = {"kind": "tcp", "interval_ms": 10_000}


class Server:
    """Stands in for the targets of all checks, and counts their probes."""

    ready, probes = False, 0

    async def probe(self, check):
        self.probes += 1
        return None if self.ready else "refused"


@pytest.fixture
def server(monkeypatch):
    made = Server()
    monkeypatch.setattr(Prober, "probe", made.probe)
    return made


async def status_after(on, seconds):
    await asyncio.sleep(seconds)
    return on.status("i")


@pytest.mark.parametrize(("start_s", "status"), [(3, "starting"), (13, "critical")])
async def test_an_instance_passes_a_second_after_it_is_ready(server, start_s, status):
    async with stage() as on:
        await on.register("i", 1, tcp=TCP)
        assert await status_after(on, start_s) == status
        server.ready = True
        assert await status_after(on, 1.2) == "passing"
        server.ready, server.probes = False, 0
        assert await status_after(on, 15) == "passing" and server.probes == 1


async def test_failures_and_the_removal_keep_their_timing(server):
    async with stage() as on:
        await on.register("i", 1, tcp=TCP | {"deregister_critical_after_ms": 5000})
        seen = [await status_after(on, seconds) for seconds in (9, 3, 2, 3)]
        assert seen == ["starting", "critical", "critical", None]


async def test_further_successes_are_an_interval_apart(server):
    async with stage() as on:
        await on.register("i", 1, tcp=TCP | {"successes_before_passing": 2})
        await asyncio.sleep(3)
        server.ready = True
        assert [await status_after(on, seconds) for seconds in (9, 3)] == ["starting", "passing"]


async def test_the_probes_go_on_after_a_takeover(server):
    async with stage() as on:
        await on.register(
            "i", 1, tcp=TCP | {"interval_ms": 3_600_000, "failures_before_critical": 1}
        )
        assert await status_after(on, 3) == "critical"
        await on.members.pop().stop()
        on.start(0)
        server.ready = True
        assert await status_after(on, 3) == "passing"


async def test_a_node_limits_the_rate_of_the_probes(server):
    async with stage() as on:
        for number in range(75):
            await on.register(f"i{number}", 1, **dict.fromkeys("abcd", TCP))
        await asyncio.sleep(3)
        server.probes = 0
        await asyncio.sleep(2)
        assert server.probes == pytest.approx(2 * STARTUP_PROBES_PER_S, abs=5)


@pytest.mark.parametrize("duration_s", [0, 3, 10])
def test_the_probes_end_and_delay_no_regular_run(duration_s):
    startup, began, counted = StartupProbes(), 0, []
    startup.begin(0)
    while began < 200:
        if startup.observe(False):
            counted.append(began)
        else:
            assert began <= STARTUP_S_MAX
        began = startup.plan(began, began + duration_s, began + 10)
    assert counted == list(range(0, 200, 10))
