"""Snapshot files that are damaged while their member runs."""

import asyncio
import errno
from contextlib import closing

import pytest

from coordinator.consensus.snapshots import SnapshotStore
from tests.simulation.hosts import Host
from tests.simulation.operations import read, write
from tests.simulation.world import World, run


async def compact(host: Host) -> str:
    """Returns the name of the new snapshot."""
    await write(host, b"paid", 10)
    await host.life.spawn(host.engine.compact_now())
    return SnapshotStore(host.disk).names()[-1]


async def leave_behind(world: World) -> tuple[Host, Host, str]:
    """Returns the leader, a stopped member that needs its snapshot, and the name of that."""
    leader = await world.start()
    late = world.hosts.all[world.followers(leader)[0]]
    world.hosts.kill(late, power=False)
    return leader, late, await compact(leader)


def damage(host: Host, name: str, how: str = "flipped") -> None:
    disk, file, read_file = host.disk, host.disk.file(name), host.disk.read

    def fail(name, *where):
        if disk.file(name) is file:
            raise OSError(errno.EIO, "bad sector")
        return read_file(name, *where)

    if how == "flipped":
        file.content[len(file.content) // 2] ^= 1
    elif how == "cut":
        file.truncate(len(file.content) // 2)
    elif how == "extended":
        file.content += b"more"
    elif how == "removed":
        disk.remove(name)
    else:
        disk.read = fail


def damage_each(host: Host, name: str) -> list[str]:
    """Damages every file that is synced under a name. Returns a list that grows with each."""
    sync, damaged = host.disk.sync, []

    def faulty(synced: str) -> None:
        if synced == name:
            damage(host, name)
            damaged.append(name)
        sync(synced)

    host.disk.sync = faulty
    return damaged


OTHERS = [
    pytest.param(how, marks=pytest.mark.ci) for how in ("cut", "extended", "removed", "unreadable")
]


@pytest.mark.parametrize("how", ["flipped", *OTHERS])
def test_a_leader_replaces_the_snapshot_that_it_cannot_send(how: str) -> None:
    async def work(world: World) -> None:
        leader, late, name = await leave_behind(world)
        damage(leader, name, how)
        world.hosts.boot(late)
        await asyncio.sleep(2)
        assert await read(late, b"/paid/9") and world.hosts.leader() is leader
        assert SnapshotStore(leader.disk).newest() and not leader.engine.condition.snapshot_damaged

    run(1, 3, work, retained_entries=0)


@pytest.mark.ci
def test_a_leader_whose_disk_damages_every_snapshot_hands_over() -> None:
    async def work(world: World) -> None:
        leader, late, name = await leave_behind(world)
        damage(leader, name)
        attempts = damage_each(leader, "snapshot.new")
        await write(leader, b"later", 1)
        world.hosts.boot(late)
        await asyncio.sleep(4)
        assert await read(late, b"/paid/9") and world.hosts.leader() is not leader
        assert leader.life.context.run(lambda: leader.node.trouble) == "snapshot-damaged"
        assert len(attempts) == 1 and SnapshotStore(leader.disk).names() == [name]
        del leader.disk.sync
        await world.until(lambda: not leader.engine.condition.snapshot_damaged)
        assert SnapshotStore(leader.disk).newest()

    run(1, 3, work, retained_entries=0)


@pytest.mark.ci
def test_a_follower_that_damages_every_snapshot_gets_it_ever_less_often() -> None:
    async def work(world: World) -> None:
        leader, late, _ = await leave_behind(world)
        attempts = damage_each(late, "snapshot.incoming")
        world.hosts.boot(late)
        await asyncio.sleep(6)
        assert len(attempts) == 4 and not leader.engine.condition.snapshot_damaged
        del late.disk.sync
        await asyncio.sleep(4)
        assert await read(late, b"/paid/9")

    run(1, 3, work, retained_entries=0)


def test_a_backup_of_an_idle_member_is_no_copy_of_a_damaged_file() -> None:
    async def work(world: World) -> None:
        only = await world.start()
        name = await compact(only)
        intact = only.disk.read(name)
        damage(only, name)
        with closing(await only.life.spawn(only.engine.open_snapshot())) as file:
            assert await only.life.spawn(file.read(0, file.size)) == intact

    run(1, 1, work)
