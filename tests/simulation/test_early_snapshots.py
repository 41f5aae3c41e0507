"""A member takes a snapshot when writes pause, so that a restart has little to apply."""

import asyncio

import pytest

from coordinator.settings.core import KIB, MIB
from coordinator.state.commands import Put, Write
from tests.simulation.world import run
from tests.simulation.writers import propose


async def write(host, size_bytes, pause_s=0.0):
    async def work():
        for number in range(size_bytes // (128 * KIB)):
            await propose(host.node, Write(Put(b"/%d" % number, bytes(128 * KIB))))
            await asyncio.sleep(pause_s)

    await host.life.spawn(work())


def snapshots(world):
    return [host.engine.status.snapshot_index for host in world.hosts.running()]


def log_size(host):
    return host.engine.replica.journal.memory_size_bytes


@pytest.mark.ci
def test_a_pause_after_many_writes_is_used_for_a_snapshot():
    async def work(world):
        leader = await world.start()
        await write(leader, 3 * MIB)
        await asyncio.sleep(5)
        await write(leader, 3 * MIB, pause_s=0.2)
        assert snapshots(world) == [0, 0, 0]
        last = leader.engine.status.last_index
        await world.until(lambda: snapshots(world) == [last] * 3)
        await asyncio.sleep(5)
        assert all(log_size(host) < 2 * MIB for host in world.hosts.running())
        await write(leader, 1 * MIB)
        await asyncio.sleep(5)
        assert snapshots(world) == [last] * 3

    run(1, 3, work)


def test_a_member_that_was_down_meanwhile_needs_no_snapshot():
    async def work(world):
        leader = await world.start()
        absent = world.hosts.all[world.followers(leader)[0]]
        world.hosts.kill(absent, power=False)
        await write(leader, 5 * MIB)
        await world.until(lambda: all(snapshots(world)))
        await asyncio.sleep(5)
        assert all(log_size(host) > 5 * MIB for host in world.hosts.running())

    run(1, 3, work)


@pytest.mark.ci
def test_a_lost_leader_is_no_pause():
    async def work(world):
        leader = await world.start()
        await write(leader, 5 * MIB)
        await asyncio.sleep(0.2)
        for host in (leader, world.hosts.all[world.followers(leader)[0]]):
            world.hosts.kill(host, power=False)
        await asyncio.sleep(5)
        assert snapshots(world) == [0]

    run(1, 3, work)
