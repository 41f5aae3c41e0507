"""A member whose disk was replaced by an empty one has lost its votes and the entries that it acknowledged."""

import asyncio

import pytest

from coordinator.state.commands import Put, Write
from tests.simulation.hosts import Host
from tests.simulation.world import World, run
from tests.simulation.writers import propose


async def write(host: Host, key: bytes) -> None:
    assert host.life is not None and host.node is not None
    await host.life.spawn(propose(host.node, Write(Put(key, b""))))


def keys(host: Host) -> int:
    assert host.node is not None
    return host.node.state.key_count


@pytest.mark.ci
@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize("seed", range(4))
def test_an_acknowledged_entry_survives_the_loss_of_a_disk(seed: int, power: bool) -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        leader = await world.start()
        loser, absent = (hosts.all[number] for number in world.followers(leader))
        hosts.kill(absent, power=power)
        # Only the leader and the member that loses its disk have this entry.
        await write(leader, b"/acknowledged")
        hosts.lose_disk(loser)
        hosts.kill(leader, power=power)
        hosts.boot(loser)
        hosts.boot(absent)
        await asyncio.sleep(10)
        assert hosts.leader() is None, "a leader without the acknowledged entry"
        assert loser.dismissed
        hosts.boot(leader)
        await world.until(lambda: world.settled() is not None)
        await write(leader, b"/next")
        assert keys(leader) == 2

    run(seed, 3, work)


def test_a_first_member_may_start_long_after_the_others() -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        one, two, late = hosts.all.values()
        hosts.boot(one)
        hosts.boot(two)
        await world.until(lambda: world.settled() is not None)
        leader = world.settled()
        assert leader is not None
        await write(leader, b"/early")
        hosts.boot(late)
        await world.until(lambda: len(hosts.running()) == 3 and world.settled() is not None)
        await world.until(lambda: keys(late) == 1)
        hosts.kill(leader, power=False)
        await world.until(lambda: hosts.leader() not in (None, leader))

    run(1, 3, work)


def test_a_cluster_whose_disks_are_all_empty_starts_as_new() -> None:
    async def work(world: World) -> None:
        await world.start()
        for host in world.hosts.all.values():
            world.hosts.lose_disk(host)
        await world.start()

    run(1, 3, work)
