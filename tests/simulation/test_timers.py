"""Steps, TTLs and trimming wait for measured time: never less, and in a healthy cluster not much more."""

import asyncio

import pytest

from coordinator.node.health import ages
from tests.simulation.operations import set_clocks
from tests.simulation.wall_clocks import YEAR_S
from tests.simulation.world import World, run
from tests.simulation.writers import propose

WAIT_S = 20
SIZES = pytest.mark.parametrize("members", [1, pytest.param(3, marks=pytest.mark.ci)])


def run_timers(members, disturb, late_s, error_s=0.0) -> None:
    """Begins a wait of each kind, and disturbs the cluster meanwhile."""

    async def work(world: World) -> None:
        timers = world.scenario.timers
        timers.enable()
        set_clocks(world, error_s)
        leader = await world.start()
        for command in timers.commands(0):
            await leader.life.spawn(propose(leader.node, command))
        await disturb(world)
        for _ in range(2 * WAIT_S):
            await asyncio.sleep(len(timers.waited) < 3)
        assert sorted(what for what, _ in timers.waited) == ["TTL", "step", "trimming"]
        for what, waited_s in timers.waited:
            assert WAIT_S <= waited_s <= WAIT_S + late_s, what

    run(1, members, work, archive_age_ms=WAIT_S * 1000)


def restart(world: World, *hosts) -> None:
    for host in hosts or world.hosts.running():
        world.hosts.kill(host, power=False)
        world.hosts.boot(host)


@SIZES
@pytest.mark.parametrize("errors_s", [(0, -YEAR_S, 0), (0, YEAR_S, 0), (-YEAR_S, 0), (YEAR_S, 0)])
def test_boots_with_wrong_clocks_bring_nothing_forward(members, errors_s):
    async def disturb(world):
        for error_s in errors_s[1:]:
            await asyncio.sleep(3.5)
            set_clocks(world, error_s)
            restart(world)

    run_timers(members, disturb, 9, errors_s[0])


@pytest.mark.ci
@SIZES
def test_waits_end_although_no_process_lasts_long(members):
    async def disturb(world):
        for _ in range(12):
            await asyncio.sleep(3.5)
            restart(world)

    run_timers(members, disturb, 12)


def test_waits_stand_still_while_the_cluster_is_off():
    async def disturb(world):
        await asyncio.sleep(WAIT_S - 5)
        world.hosts.stop(world.hosts.all[1])
        await asyncio.sleep(3 * WAIT_S)
        world.hosts.boot(world.hosts.all[1])
        await asyncio.sleep(4.5)
        assert not world.scenario.timers.waited

    run_timers(1, disturb, 3 * WAIT_S + 2)


@pytest.mark.ci
def test_members_that_know_no_ages_learn_them_from_the_others():
    async def disturb(world):
        for host in world.hosts.running():
            await asyncio.sleep(6)
            host.disk.remove(ages.FILE)
            restart(world, host)

    run_timers(3, disturb, 5.5)  # A member first asks five seconds after its start.


@pytest.mark.ci
def test_changes_of_the_leader_delay_nothing():
    async def disturb(world):
        for _ in range(WAIT_S):
            await asyncio.sleep(1.3)
            leader = world.hosts.leader()
            assert await leader.life.spawn(leader.node.hand_over(5))

    run_timers(3, disturb, 2)
