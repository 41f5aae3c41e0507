"""Elections while the syncs of all members take about as long as an election timeout, or longer."""

import asyncio

import pytest

from coordinator.errors import RequestError
from coordinator.node.health.freshness import NotCurrent
from coordinator.state.commands import Command, SessionOpen
from tests.simulation.hosts import Host
from tests.simulation.ward import PUT, Ward, in_ward, now
from tests.simulation.world import World, run

DEFAULTS = {"election_timeout_ms_max": 900}
SESSION = 1


def slow_down(ward: Ward, sync_s: float) -> None:
    for host in ward.hosts.all.values():
        host.disk.delay_s = sync_s


async def put(host: Host, command: Command = PUT) -> None:
    async def on_its_clock() -> None:
        await host.node.propose(command, now() + 10)

    await host.life.spawn(on_its_clock())


async def renewed(host: Host) -> bool:
    async def on_its_clock() -> bool:
        try:
            (renewal,) = await host.node.keep_alive([SESSION], now() + 2)
        except RequestError:
            return False
        return renewal.ttl_ms > 0

    return await host.life.spawn(on_its_clock())


async def replace_leader(ward: Ward, *, power: bool) -> float:
    """Kills the leader; returns the time until a write has succeeded again."""
    began = now()
    ward.hosts.kill(ward.leader, power=power)
    await ward.world.until(lambda: ward.leaders, 40)
    while True:
        try:
            await put(ward.through)
            return now() - began
        except NotCurrent:
            assert now() - began < 40
            await asyncio.sleep(0.05)


def term_of(host: Host) -> int:
    return host.engine.status.term


@pytest.mark.ci
@pytest.mark.parametrize(("members", "power"), [(3, False), (3, True), (5, False), (5, True)])
@pytest.mark.parametrize("sync_s", [0.45, 1.0])
def test_a_lost_leader_is_replaced_once(sync_s: float, members: int, power: bool) -> None:
    @in_ward(members, **DEFAULTS)
    async def _(ward: Ward) -> None:
        slow_down(ward, sync_s)
        await asyncio.sleep(3)
        assert await replace_leader(ward, power=power) < 2 + 8 * sync_s
        term = term_of(ward.through)
        for _ in range(4):
            await put(ward.through)
        assert len(ward.leaders) == 1 and ward.world.terms() == {term}


@pytest.mark.ci
def test_a_fast_candidate_waits_for_a_slow_voter() -> None:
    @in_ward(**DEFAULTS)
    async def _(ward: Ward) -> None:
        ward.followers[0].disk.delay_s = 1.5
        term = term_of(ward.leader)
        assert await replace_leader(ward, power=False) < 10
        assert ward.world.terms() == {term + 1}


def test_a_transfer_takes_one_term() -> None:
    @in_ward(pause_s=1000, **DEFAULTS)
    async def _(ward: Ward) -> None:
        slow_down(ward, 1.0)
        term, target = term_of(ward.leader), ward.through
        assert await ward.leader.life.spawn(
            ward.leader.engine.transfer_leadership(target.peer.id, 2)
        )
        await asyncio.sleep(8)
        assert ward.leaders == [target] and ward.world.terms() == {term + 1}


@pytest.mark.ci
@pytest.mark.parametrize("power", [False, True])
def test_a_session_is_renewed_again_within_the_default_ttl(power: bool) -> None:
    """A client renews it after a third of the TTL, and counts it as lost at the end."""

    @in_ward(**DEFAULTS)
    async def _(ward: Ward) -> None:
        slow_down(ward, 1.0)
        await put(ward.through, SessionOpen(SESSION, 10_000))
        assert await renewed(ward.through)
        lost_at = now() + 10
        await asyncio.sleep(10 / 3)
        ward.hosts.kill(ward.leader, power=power)
        # It does not reach the new leader in its first moments.
        await ward.world.until(lambda: ward.leaders)
        await asyncio.sleep(2.5)
        while not await renewed(ward.through):
            assert now() < lost_at
            await asyncio.sleep(0.25)
        assert now() < lost_at


@pytest.mark.ci
def test_failover_is_quick_again_once_the_disks_are() -> None:
    @in_ward(5, **DEFAULTS)
    async def _(ward: Ward) -> None:
        slow_down(ward, 1.0)
        await replace_leader(ward, power=False)
        slow_down(ward, 0.0)
        await asyncio.sleep(2)
        leader = ward.leaders[-1]
        ward.hosts.kill(leader, power=False)
        assert await ward.world.gap_s(leader) < 0.15


@pytest.mark.ci
def test_a_cluster_starts_on_slow_disks() -> None:
    async def work(world: World) -> None:
        for host in world.hosts.all.values():
            host.disk.delay_s = 1.0
            world.hosts.boot(host)
        await world.until(lambda: world.settled() is not None, 15)
        await asyncio.sleep(5)
        assert world.settled() is not None and len(world.scenario.oracle.leaders) == 1

    run(1, 3, work, **DEFAULTS)
