"""Members that have lost part of their past: a shortened journal, and an old copy of a folder."""

from __future__ import annotations

import asyncio
import random

import pytest

from coordinator.errors import DamageError, HistoryForked, RequestError
from coordinator.state.commands import Put, Write
from tests.simulation.hosts import Host
from tests.simulation.world import World, run
from tests.simulation.writers import propose


async def write(host: Host, name: bytes, count: int) -> None:
    for number in range(count):
        assert host.life is not None and host.node is not None
        await host.life.spawn(propose(host.node, Write(Put(b"/%s/%d" % (name, number), b""))))


async def read(host: Host, key: bytes) -> bool | None:
    """Returns whether a linearizable read finds a key; None: there is no answer."""
    life, node = host.life, host.node
    if life is None or node is None or not host.up:
        return None

    async def linearizable() -> bool | None:
        deadline = asyncio.get_running_loop().time() + 1
        try:
            await node.read(local=False, min_revision=0, deadline=deadline)
        except RequestError:
            return None
        return node.state.get(key) is not None

    task = life.spawn(linearizable())
    await asyncio.wait([task], timeout=2)
    return task.result() if task.done() and not task.cancelled() else None


def alarms(world: World) -> set[tuple[str, int]]:
    return {
        (alarm.kind.value, alarm.member)
        for host in world.hosts.running()
        if host.life is not None and host.node is not None
        for alarm in host.life.context.run(host.node.alarms)
    }


def catching_up(host: Host) -> bool:
    return host.engine is not None and host.engine.condition.catching_up


async def lead(world: World) -> Host:
    await world.until(lambda: world.settled() is not None)
    leader = world.settled()
    assert leader is not None
    return leader


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(6))
def test_a_member_with_a_shortened_journal_does_not_vote_until_it_has_caught_up(seed: int) -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        holder = await world.start()
        loser, absent = (hosts.all[number] for number in world.followers(holder))
        hosts.kill(absent, power=False)
        await write(holder, b"paid", 30)
        hosts.kill(holder, power=False)
        hosts.shorten_journal(loser, random.Random(seed))
        hosts.boot(absent)
        for _ in range(2):  # A restart does not make it forget the loss.
            hosts.kill(loser, power=True)
            hosts.boot(loser)
            await asyncio.sleep(5)
            assert hosts.leader() is None and catching_up(loser)
        hosts.boot(holder)
        await world.until(lambda: not catching_up(loser))
        assert not alarms(world)
        hosts.kill(holder, power=False)
        hosts.kill(loser, power=True)
        hosts.boot(loser)
        await asyncio.sleep(5)
        assert await read(loser, b"/paid/29") and await read(absent, b"/paid/29")

    run(seed, 3, work)


@pytest.mark.parametrize("seed", range(4))
def test_the_only_voter_does_not_start_with_a_shortened_journal(seed: int) -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        only = await world.start()
        await write(only, b"paid", 30)
        hosts.shorten_journal(only, random.Random(seed))
        before = {name: only.disk.read(name) for name in only.disk.names()}
        only.may_refuse = DamageError
        hosts.boot(only)
        await world.until(lambda: only.dismissed)
        assert {name: only.disk.read(name) for name in only.disk.names()} == before

    run(seed, 1, work)


def test_a_leader_reports_a_follower_that_returns_with_an_old_copy() -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        leader = await world.start()
        reverted = hosts.all[world.followers(leader)[0]]
        copy = reverted.disk.copy()
        await write(leader, b"paid", 10)
        await asyncio.sleep(0.2)
        hosts.revert_disk(reverted, copy)
        hosts.boot(reverted)
        await asyncio.sleep(2)
        assert alarms(world) == {("shrunk-log", reverted.peer.id)}
        assert await read(reverted, b"/paid/9")
        assert leader.life is not None
        leader.life.jump(900)
        assert not alarms(world)

    run(1, 3, work)


def fork(seed: int) -> None:
    """An old copy of a folder helps to elect a leader that lacks acknowledged writes; then their holder returns."""
    chance = random.Random(seed)
    elections_before, elections_after = chance.randrange(3), chance.randrange(2)
    paid, other = chance.choice((1, 5, 20)), chance.choice((0, 3, 40))
    compacted = chance.random() < 0.4

    async def elect_again(world: World, members: tuple[Host, Host], times: int) -> Host:
        for _ in range(times):
            for host in members:
                world.hosts.kill(host, power=False)
                world.hosts.boot(host)
            await asyncio.sleep(2)
        return await lead(world)

    async def work(world: World) -> None:
        hosts = world.hosts
        await world.start()
        holder, reverted, absent = chance.sample(list(hosts.all.values()), 3)
        hosts.kill(absent, power=False)
        copy = reverted.disk.copy()
        await elect_again(world, (holder, reverted), elections_before)
        await write(holder, b"paid", paid)
        await asyncio.sleep(0.3)
        hosts.kill(holder, power=False)
        hosts.revert_disk(reverted, copy)
        for host in hosts.all.values():
            host.may_refuse = HistoryForked
        leader = await elect_again(world, (reverted, absent), 1 + elections_after)
        await write(leader, b"other", other)
        if compacted:
            await write(leader, b"filler" * 50, 40)
            for host in (reverted, absent):
                assert host.life is not None and host.engine is not None
                await host.life.spawn(host.engine.compact_now())
            await asyncio.sleep(0.5)
            leader = await elect_again(world, (reverted, absent), chance.randrange(2))
        hosts.boot(holder)
        await world.until(lambda: holder.up or holder.dismissed)
        # It can only answer with its own history after it has deposed that leader.
        assert await read(holder, b"/paid/0") is None or hosts.leader() is not leader
        await asyncio.sleep(5)
        answers = {await read(host, b"/paid/0") for host in hosts.all.values()}
        assert len(answers - {None}) <= 1
        stopped = {host.peer.id for host in hosts.all.values() if host.dismissed}
        assert stopped and alarms(world) == {("forked-history", id) for id in stopped}
        assert b"/paid/0" in b"".join(map(holder.disk.read, holder.disk.names()))
        if holder.dismissed:
            assert "journal.forked" in holder.disk.names()

    run(seed, 3, work, retained_entries=0, journal_size_bytes_max=32_768)


@pytest.mark.parametrize("seed", range(4))
def test_two_histories_are_never_both_served(seed: int) -> None:
    fork(seed)


@pytest.mark.full
@pytest.mark.parametrize("seed", range(4, 100))
def test_two_histories_are_never_both_served_with_more_seeds(seed: int) -> None:
    fork(seed)
