"""Members that start: they elect a leader at once if there is none, and leave a working one alone."""

import asyncio
import itertools
import random
from collections.abc import Sequence

import pytest

from tests.simulation.hosts import Host
from tests.simulation.ward import now, write
from tests.simulation.world import World, run

QUICK_S = 0.1
"""Less than the shortest fixed wait of a starting member, which is 1.5 heartbeat periods."""
TIMEOUT_S = 0.6
"""The shortest election timeout."""
SEEDS = [0, 1, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(2, 16))]


def hosts_of(world: World, seed: int) -> list[Host]:
    """Returns all machines in an order that depends on the seed."""
    return random.Random(seed).sample(list(world.hosts.all.values()), len(world.hosts.all))


def part(world: World, one: Host, other: Host) -> None:
    world.network.block(one.peer.id, other.peer.id)
    world.network.block(other.peer.id, one.peer.id)


async def crash_all(world: World) -> int:
    """Runs the cluster, and kills all its processes. Returns the last term."""
    await world.start()
    (term,) = world.terms()
    for host in world.hosts.all.values():
        world.hosts.kill(host, power=False)
    await asyncio.sleep(1)
    return term


async def elect_s(world: World, hosts: Sequence[Host], apart_s: float = 0.0) -> float:
    """Starts processes one after the other. Returns the time from the last start until there is a leader."""
    for host in hosts:
        await asyncio.sleep(apart_s)
        world.hosts.boot(host)
    began_s = now()
    await world.until(lambda: world.hosts.leader() is not None)
    return now() - began_s


async def final_terms(world: World) -> set[int]:
    await asyncio.sleep(2)
    assert world.settled() is not None
    return world.terms()


@pytest.mark.parametrize("apart_s", [0.0, 0.003, 0.1])
@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_new_cluster_elects_at_once_and_only_once(
    seed: int, members: int, apart_s: float
) -> None:
    async def work(world: World) -> None:
        assert await elect_s(world, hosts_of(world, seed), apart_s) < QUICK_S
        assert await final_terms(world) == {1}

    run(seed, members, work)


@pytest.mark.parametrize("apart_s", [0.0, 0.003, 0.1])
@pytest.mark.parametrize(("members", "starting"), [(3, 3), (3, 2), (5, 5), (5, 3)])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_restarted_majority_elects_at_once_and_only_once(
    seed: int, members: int, starting: int, apart_s: float
) -> None:
    async def work(world: World) -> None:
        term = await crash_all(world)
        assert await elect_s(world, hosts_of(world, seed)[:starting], apart_s) < QUICK_S
        assert await final_terms(world) == {term + 1}

    run(seed, members, work)


@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("seed", SEEDS)
def test_distant_members_that_start_together_split_no_vote(seed: int, members: int) -> None:
    async def work(world: World) -> None:
        for way in itertools.permutations(world.hosts.all, 2):
            world.network.path(*way).delay_s = (0.01, 0.03)
        term = await crash_all(world)
        assert await elect_s(world, hosts_of(world, seed)) < TIMEOUT_S
        assert await final_terms(world) == {term + 1}

    run(seed, members, work)


@pytest.mark.parametrize("seed", SEEDS)
def test_the_only_member_with_the_last_write_is_elected_at_once(seed: int) -> None:
    async def work(world: World) -> None:
        leader = await world.start()
        behind, ahead = (host for host in hosts_of(world, seed) if host is not leader)
        world.hosts.kill(behind, power=False)
        assert not await write(leader)
        for host in (leader, ahead):
            world.hosts.kill(host, power=False)
        assert await elect_s(world, [behind, ahead]) < QUICK_S
        assert world.hosts.leader() is ahead

    run(seed, 3, work)


def test_a_new_cluster_waits_for_a_member_that_has_not_started() -> None:
    """A new cluster refuses some writes until it has met all its members."""

    async def work(world: World) -> None:
        assert TIMEOUT_S < await elect_s(world, hosts_of(world, 1)[:2]) < 2 * TIMEOUT_S + QUICK_S

    run(1, 3, work)


def test_a_silent_machine_delays_the_election_for_one_timeout() -> None:
    """That machine may have a leader that has not connected yet."""

    async def work(world: World) -> None:
        await crash_all(world)
        silent, *others = hosts_of(world, 1)
        world.network.dark.add(silent.peer.id)
        assert TIMEOUT_S < await elect_s(world, others) < 2 * TIMEOUT_S + QUICK_S

    run(1, 3, work)


@pytest.mark.parametrize("late_s", [0.0, 0.25])
@pytest.mark.parametrize(("members", "restarting"), [(3, 1), (3, 2), (5, 3), (5, 4)])
@pytest.mark.parametrize("seed", SEEDS)
def test_members_that_restart_leave_a_working_leader_in_office(
    seed: int, members: int, restarting: int, late_s: float
) -> None:
    """The restarted members may be a majority, and reach each other `late_s` before they reach the leader."""

    async def work(world: World) -> None:
        leader = await world.start()
        terms = world.terms()
        await asyncio.sleep(random.Random(seed).uniform(0, 0.1))
        hosts = [host for host in hosts_of(world, seed) if host is not leader][:restarting]
        for host in hosts:
            world.hosts.kill(host, power=False)
        await asyncio.sleep(0.03)
        for host in hosts:
            if late_s:
                part(world, host, leader)
            world.hosts.boot(host)
        await asyncio.sleep(late_s)
        for way in itertools.permutations(world.hosts.all, 2):
            world.network.unblock(*way, survive=True)
        for host in hosts:
            world.network.dial(host.peer.id, leader.peer.id)
        assert await final_terms(world) == terms and world.hosts.leader() is leader

    run(seed, members, work)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_starting_member_that_the_leader_refuses_does_not_depose_it(seed: int) -> None:
    """A firewall makes the leader seem absent, but the other follower still hears from it."""

    async def work(world: World) -> None:
        leader = await world.start()
        terms = world.terms()
        host = next(host for host in hosts_of(world, seed) if host is not leader)
        world.hosts.kill(host, power=False)
        part(world, host, leader)
        world.hosts.boot(host)
        await world.until(lambda: host.up)
        assert host.end is not None
        host.end.listener.peer_absent(leader.peer.id)
        await asyncio.sleep(3)
        assert world.hosts.leader() is leader and world.terms() == terms

    run(seed, 3, work)
