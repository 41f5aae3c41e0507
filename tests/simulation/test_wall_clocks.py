"""No single wall clock is trusted, and the time recovers when all of them were wrong."""

import asyncio

import pytest

from coordinator.consensus.codec import Payload
from coordinator.node.upkeep.restored_start import CLOCKS_WAIT_S
from coordinator.state.commands import CreateZnode, MountZnodes, Put, Write, WriteZnodes
from coordinator.state.model import Acl
from coordinator.state.revision_jump import first_revision
from tests.simulation.hosts import Host
from tests.simulation.loop import EPOCH_S
from tests.simulation.operations import restore, set_clocks
from tests.simulation.wall_clocks import HOUR_S, YEAR_S
from tests.simulation.world import World, run
from tests.simulation.writers import propose

pytestmark = pytest.mark.ci

WRONG = pytest.mark.parametrize("error_s", [YEAR_S, -YEAR_S, 3 * HOUR_S, -3 * HOUR_S])
TTL_S = 4


async def error_of_stamp_s(world: World, host: Host) -> float:
    await host.life.spawn(propose(host.node, Write(Put(b"k", b""))))
    return host.node.state.get(b"k").stamp.time_ms / 1000 - EPOCH_S - world.scenario.loop.now


async def create_ttl_znode(host: Host) -> None:
    create = CreateZnode(b"/ttl", b"", (Acl(31, "world", "anyone"),), 5, TTL_S * 1000)
    for command in (MountZnodes(b"/zk"), WriteZnodes((create,))):
        await host.life.spawn(propose(host.node, command))


async def expect_expiry(world: World, late_s: float = 3.0) -> None:
    """The znode lasts for its TTL from now on, and not much longer."""
    machine = world.scenario.oracle.machine
    await asyncio.sleep(TTL_S - 0.5)
    assert machine.get(b"/zk/ttl")
    await world.until(lambda: machine.get(b"/zk/ttl") is None, 0.5 + late_s)


@WRONG
@pytest.mark.parametrize("members", [2, 3])
def test_the_leaders_clock_is_outvoted_from_the_moment_it_jumps(members, error_s):
    async def work(world: World) -> None:
        leader = await world.start()
        await create_ttl_znode(leader)
        set_clocks(world, error_s, leader)
        assert abs(await error_of_stamp_s(world, leader)) < 0.1
        await expect_expiry(world)
        for host in world.hosts.running():
            offset_s = host.life.context.run(getattr, host.node.clock, "offset_s")
            assert offset_s == pytest.approx(error_s if host is leader else 0, abs=0.1)

    run(1, members, work)


@WRONG
@pytest.mark.parametrize("lost", [None, "question", "answer"])
def test_a_member_that_starts_with_a_wrong_clock_while_another_is_down(error_s, lost, monkeypatch):
    """A connection whose window is full refuses messages, also those that compare the clocks."""

    async def work(world: World) -> None:
        leader = await world.start()
        await error_of_stamp_s(world, leader)
        wrong, down = (world.hosts.all[each] for each in world.followers(leader))
        for host in (wrong, down):
            world.hosts.kill(host, power=False)
        set_clocks(world, error_s, wrong)
        await asyncio.sleep(0.1)
        way = (wrong.peer.id, leader.peer.id)[:: -1 if lost == "answer" else 1]
        send = world.network.send
        with monkeypatch.context() as patch:
            patch.setattr(
                world.network,
                "send",
                lambda end, to, message: (
                    not (lost and (end.member, to) == way and isinstance(message, Payload))
                    and send(end, to, message)
                ),
            )
            world.hosts.boot(wrong)
            await world.until(lambda: wrong.up and wrong.node.state.get(b"k") is not None)
        assert await leader.life.spawn(leader.node.hand_over(5))
        await world.until(lambda: world.hosts.leader() is wrong)
        assert abs(await error_of_stamp_s(world, wrong)) < 0.1

    run(2, 3, work)


@pytest.mark.parametrize("members", [1, 3])
@pytest.mark.parametrize("restart", [False, True])
def test_the_time_recovers_without_a_write_after_all_clocks_were_ahead(members, restart):
    async def work(world: World) -> None:
        set_clocks(world, YEAR_S)
        leader = await world.start()
        await create_ttl_znode(leader)
        set_clocks(world, 0)
        for host in world.hosts.running() if restart else ():
            world.hosts.kill(host, power=False)
            world.hosts.boot(host)
        await expect_expiry(world, late_s=7)
        assert abs(await error_of_stamp_s(world, world.hosts.leader())) < 0.1

    run(3, members, work)


@WRONG
def test_a_jump_of_the_only_clock_and_back_ends_no_ttl(error_s):
    async def work(world: World) -> None:
        node = await world.start()
        await create_ttl_znode(node)
        for each_s in (error_s, 0):
            set_clocks(world, each_s)
            assert await error_of_stamp_s(world, node) == pytest.approx(each_s, abs=0.1)
            await asyncio.sleep(1.5)
        machine = world.scenario.oracle.machine
        assert machine.get(b"/zk/ttl")
        await world.until(lambda: machine.get(b"/zk/ttl") is None, 4)

    run(4, 1, work)


def test_what_was_written_while_the_only_clock_was_behind_keeps_its_ttl():
    async def work(world: World) -> None:
        set_clocks(world, -YEAR_S)
        await create_ttl_znode(await world.start())
        set_clocks(world, 0)
        await expect_expiry(world)

    run(5, 1, work)


def test_a_member_that_has_heard_no_majority_does_not_know_the_time():
    async def work(world: World) -> None:
        first, second, _ = world.hosts.all.values()
        world.hosts.boot(first)
        await asyncio.sleep(3)
        assert not first.life.context.run(getattr, first.node.clock, "known")
        world.hosts.boot(second)
        await world.until(lambda: first.life.context.run(getattr, first.node.clock, "known"), 2)

    run(6, 3, work)


def backup_at(error_s: float) -> list[bytes]:
    backup: list[bytes] = []

    async def work(world: World) -> None:
        set_clocks(world, error_s)
        await error_of_stamp_s(world, await world.start())
        backup.extend(world.scenario.oracle.machine.capture().encode())

    run(7, 1, work)
    return backup


async def restore_two_of_three(world: World, backup: list[bytes], error_s: float) -> Host:
    """Starts two members, one with a wrong clock; returns the third."""
    restore(world.scenario, backup)
    wrong, right, last = world.hosts.all.values()
    set_clocks(world, error_s, wrong)
    for host in (wrong, right):
        world.hosts.boot(host)
    await world.until(lambda: world.hosts.leader() is not None)
    return last


@WRONG
def test_a_restored_cluster_waits_for_a_third_clock_if_two_differ(error_s):
    backup = backup_at(error_s)

    async def work(world: World) -> None:
        last = await restore_two_of_three(world, backup, error_s)
        await asyncio.sleep(5)
        world.hosts.boot(last)
        machine = world.scenario.oracle.machine
        await world.until(lambda: machine.cluster_id > 0, 3)
        now_us = int((EPOCH_S + world.scenario.loop.now) * 1e6)
        assert machine.revision == pytest.approx(first_revision(1, now_us), abs=100_000)

    run(7, 3, work)


def test_a_restored_cluster_does_not_wait_for_a_third_clock_for_ever():
    backup = backup_at(0)

    async def work(world: World) -> None:
        await restore_two_of_three(world, backup, HOUR_S)
        await world.until(lambda: world.scenario.oracle.machine.cluster_id > 0, CLOCKS_WAIT_S + 2)

    run(8, 3, work)


def test_the_time_of_an_idle_cluster_is_set_back():
    async def work(world: World) -> None:
        set_clocks(world, YEAR_S)
        assert await error_of_stamp_s(world, await world.start()) > YEAR_S / 2
        await asyncio.sleep(3)
        set_clocks(world, 0)
        machine = world.scenario.oracle.machine
        await world.until(lambda: machine.time.time_ms / 1000 < EPOCH_S + HOUR_S, 7)

    run(9, 1, work)
