"""Failover after a leader's connection broke: quickly if its process has ended, never if it still works."""

import asyncio

import pytest

from coordinator.consensus.interface import Role
from coordinator.errors import FatalError
from tests.simulation.oracle import ObservedNode
from tests.simulation.world import World, run

QUICK_S = 0.15
"""Far less than an election timeout, which is at least 600 ms."""
WITHOUT_SPLIT_VOTE = (0, 1, 2, 3, 4, 6)
"""With about one seed in a hundred, two of five members stand for election in the same millisecond. If neither gets a
majority, the next election comes after an election timeout."""


@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("seed", WITHOUT_SPLIT_VOTE)
def test_a_refused_connection_starts_an_election_at_once(seed: int, members: int) -> None:
    async def work(world: World) -> None:
        leader = await world.start()
        world.hosts.kill(leader, power=False)
        assert await world.gap_s(leader) < QUICK_S
        assert world.network.refusals >= members // 2

    run(seed, members, work)


def test_a_leader_without_power_is_replaced_after_an_election_timeout() -> None:
    """Connections are not refused, so the others must wait for an election timeout."""

    async def work(world: World) -> None:
        leader = await world.start()
        world.hosts.kill(leader, power=True)
        assert 0.4 < await world.gap_s(leader) < 2
        assert not world.network.refusals

    run(1, 3, work)


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("who", ["one follower", "all followers"])
def test_a_reset_never_deposes_a_healthy_leader(seed: int, who: str) -> None:
    async def work(world: World) -> None:
        leader = await world.start()
        terms = world.terms()
        followers = world.followers(leader)
        for _ in range(40):
            for follower in followers[:1] if who == "one follower" else followers:
                world.network.reset(leader.peer.id, follower)
            await asyncio.sleep(0.12)
            assert world.hosts.leader() is leader
        assert world.terms() == terms and leader.engine is not None
        assert leader.engine.status.role is Role.LEADER
        assert not world.network.refusals

    run(seed, 3, work)


@pytest.mark.parametrize("seed", range(4))
def test_a_follower_that_alone_is_refused_does_not_depose_the_leader(seed: int) -> None:
    """For example because of a firewall: only this follower can't connect to the leader any more."""

    async def work(world: World) -> None:
        leader = await world.start()
        terms = world.terms()
        follower = world.followers(leader)[0]
        for way in ((follower, leader.peer.id), (leader.peer.id, follower)):
            world.network.block(*way)
        world.network.reset(leader.peer.id, follower)
        await asyncio.sleep(0.02)
        end = world.hosts.all[follower].end
        assert end is not None
        end.listener.peer_refused(leader.peer.id)
        await asyncio.sleep(5)
        assert world.hosts.leader() is leader and world.terms() == terms

    run(seed, 3, work)


@pytest.mark.parametrize("seed", range(4))
def test_a_leader_that_restarts_at_once_causes_no_harm(seed: int) -> None:
    async def work(world: World) -> None:
        leader = await world.start()
        world.hosts.kill(leader, power=False)
        world.hosts.boot(leader)
        await world.until(lambda: world.settled() is not None)
        await asyncio.sleep(1)
        assert world.settled() is not None and len(world.terms()) == 1

    run(seed, 3, work)


def test_a_member_that_fails_while_it_starts_ends_and_can_start_again(monkeypatch) -> None:
    async def work(world: World) -> None:
        host = world.hosts.all[world.followers(await world.start())[0]]
        world.hosts.kill(host, power=False)
        start = ObservedNode.start

        async def start_and_fail(node: ObservedNode) -> None:
            await start(node)
            host.disk.faults += 1
            host.engine._fail(FatalError("the disk is full"))
            await asyncio.sleep(0.1)

        with monkeypatch.context() as patch:
            patch.setattr(ObservedNode, "start", start_and_fail)
            world.hosts.boot(host)
            await world.until(lambda: host.life is None)
        world.hosts.boot(host)
        await world.until(lambda: host.up and world.settled() is not None)

    run(1, 3, work)
