"""Whatever happens to leaders, the session of a dead client ends in bounded time, and those of live clients never."""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable

import pytest

from coordinator.errors import RequestError
from coordinator.state.commands import SessionOpen
from tests.simulation.chance import chance_of
from tests.simulation.hosts import Host
from tests.simulation.world import World, run
from tests.simulation.writers import propose

TTL_S = 6.0
LIVE, DEAD = 1, 2


def renew(host: Host, session: int) -> asyncio.Task[None]:
    async def call() -> None:
        with contextlib.suppress(RequestError):
            await host.node.keep_alive([session], asyncio.get_running_loop().time() + 1)

    return host.life.spawn(call())


async def live(world: World, chance: random.Random) -> None:
    while True:
        if hosts := [each for each in world.hosts.running() if each.engine is not None]:
            renew(chance.choice(hosts), LIVE)
        await asyncio.sleep(TTL_S / 4)


async def begin(world: World, chance: random.Random) -> tuple[Host, asyncio.Task[None]]:
    """Returns the leader, through which the dead client has just sent its last keep-alive, and the live client."""
    leader = await world.start()
    for session in (LIVE, DEAD):
        await leader.life.spawn(propose(leader.node, SessionOpen(session, int(1000 * TTL_S))))
    await renew(leader, DEAD)
    return leader, asyncio.create_task(live(world, chance))


def ended_at(world: World, session: int) -> float | None:
    return world.scenario.oracle.sessions[session].ended_at


async def transfer(world: World, leader: Host) -> None:
    await leader.life.spawn(leader.engine.transfer_leadership(None, 2))


async def crash(world: World, leader: Host) -> None:
    world.hosts.kill(leader, power=False)
    await world.gap_s(leader)
    world.hosts.boot(leader)


async def pause(world: World, leader: Host) -> None:
    leader.life.freeze()
    await world.until(lambda: len(world.terms()) > 1)
    await asyncio.sleep(0.1)
    leader.life.thaw(timers_first=True)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("depose", "term_s"), [(transfer, 0.4), (transfer, 5.0), (crash, 1.5), (pause, 2.0)]
)
def test_elections_more_often_than_the_ttl(
    depose: Callable[[World, Host], Awaitable[None]], term_s: float
) -> None:
    async def work(world: World) -> None:
        _, client = await begin(world, chance_of(1, "client"))
        began_s, led_s = world.scenario.loop.now, 0.0
        while led_s < 2.5 * TTL_S:
            await asyncio.sleep(term_s)
            led_s += term_s
            await world.until(lambda: world.settled() is not None)
            await depose(world, world.settled())
        client.cancel()
        assert ended_at(world, LIVE) is None
        assert (ended_at(world, DEAD) or 0) >= began_s + TTL_S

    run(1, 3, work)


@pytest.mark.ci
@pytest.mark.parametrize("timers_first", [False, True])
@pytest.mark.parametrize("members", [1, 3])
def test_a_pause_of_all_members_restarts_the_ttl(members: int, timers_first: bool) -> None:
    async def work(world: World) -> None:
        chance = chance_of(1, "client")
        _, client = await begin(world, chance)
        client.cancel()
        for host in world.hosts.running():
            host.life.freeze()
        await asyncio.sleep(75)
        for host in world.hosts.running():
            host.life.thaw(timers_first=timers_first)
        resumed_s = world.scenario.loop.now
        await asyncio.sleep(TTL_S - 1)
        client = asyncio.create_task(live(world, chance))
        await asyncio.sleep(TTL_S)
        client.cancel()
        assert ended_at(world, LIVE) is None
        assert (ended_at(world, DEAD) or 0) >= resumed_s + TTL_S

    run(1, members, work)


def test_a_starved_follower_does_not_keep_the_session_of_another_member() -> None:
    async def work(world: World) -> None:
        leader, client = await begin(world, chance_of(1, "client"))
        began_s = world.scenario.loop.now
        world.scenario.faults.slow_down(world.hosts.all[world.followers(leader)[0]], 0.3, 30)
        await world.until(lambda: ended_at(world, DEAD) is not None, 30)
        client.cancel()
        assert world.scenario.loop.now - began_s < TTL_S + 1

    run(1, 3, work)
