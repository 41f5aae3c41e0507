"""What the guarantees promise about sick members, with the times."""

import asyncio

import pytest

from coordinator.consensus.interface import AddLearner, Peer
from coordinator.settings.core import KIB
from coordinator.state.commands import DeleteRange, Write
from coordinator.thresholds import DISK_SLOW_S
from tests.simulation.hosts import Host, make_peer
from tests.simulation.ward import ELECTION_S, STALE_S, Ward, in_ward, is_stale, now, write
from tests.simulation.world import World, run
from tests.simulation.writers import below

pytestmark = pytest.mark.ci

QUICK_S = 0.1
"""No write on healthy disks takes longer, even during a transfer of the leadership."""
SLOW_S = 0.3
DELETE = Write(DeleteRange(below(b"/")))
SPACE = {"faults": {"disk_low": 0.0}}
"""Members check their free space."""
SHORT_LOG = {"journal_size_bytes_max": 8 * KIB, "retained_entries": 0}


def trouble(host: Host) -> str:
    return host.life.context.run(getattr, host.node, "trouble")


# The disk of the leader.


@pytest.mark.parametrize("members", [3, 5])
def test_a_leader_whose_disk_hangs_hands_over_and_no_write_waits(members: int) -> None:
    @in_ward(members)
    async def _(ward: Ward) -> None:
        ward.hang(ward.leader, 6)
        assert await ward.slowest_write_s(2) < QUICK_S
        assert len(ward.leaders) == 1
        assert await ward.slowest_write_s(3.5) < QUICK_S
        assert trouble(ward.leader) == "disk-hangs" and await write(ward.leader) == "BEHIND"
        await ward.serves_again(ward.leader, 1.5)
        assert len(ward.leaders) == 1


def test_one_write_is_enough_to_find_a_disk_that_hangs() -> None:
    @in_ward(pause_s=60)
    async def _(ward: Ward) -> None:
        ward.hang(ward.leader, 60)
        assert not await write(ward.leader)
        assert await ward.world.gap_s(ward.leader) < 2


def test_a_leader_whose_disk_hangs_hands_over_when_a_majority_without_it_is_back() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        ward.hosts.kill(ward.followers[0], power=False)
        ward.hang(ward.leader, 600)
        await asyncio.sleep(5)
        assert not ward.leaders
        ward.hosts.boot(ward.followers[0])
        assert await ward.world.gap_s(ward.leader) < STALE_S + 1


@pytest.mark.parametrize(("pause_s", "within_s"), [(0.05, 5), (3, 10)])
def test_a_leader_with_a_slow_disk_hands_over_and_no_write_waits(
    pause_s: float, within_s: float
) -> None:
    @in_ward(pause_s=pause_s)
    async def _(ward: Ward) -> None:
        ward.leader.disk.delay_s = SLOW_S
        assert await ward.slowest_write_s(within_s) < QUICK_S
        assert len(ward.leaders) == 1
        assert await ward.slowest_write_s(4) < QUICK_S
        assert len(ward.leaders) == 1 and not is_stale(ward.leader)


@pytest.mark.parametrize("delay_s", [0.03, 0.045, 0.07, SLOW_S, 1.5])
def test_a_leader_hands_over_for_its_disk_exactly_if_that_is_its_trouble(delay_s: float) -> None:
    @in_ward(pause_s=0.01)
    async def _(ward: Ward) -> None:
        ward.leader.disk.delay_s = delay_s
        began = now()
        while not ward.leaders and now() < began + 5:
            await asyncio.sleep(0.05)
        expected = (1, "disk-slow") if delay_s > DISK_SLOW_S else (0, "")
        assert (len(ward.leaders), trouble(ward.leader)) == expected


def test_a_leader_stays_if_its_disk_is_slow_now_and_then() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        for delay_s in (SLOW_S, 0.0) * 4:
            ward.leader.disk.delay_s = delay_s
            await asyncio.sleep(1.3)
        assert not ward.leaders


@pytest.mark.parametrize("others_s", [0.07, 0.1, SLOW_S])
def test_nobody_steps_down_if_all_disks_are_slow(others_s: float) -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        for host in ward.hosts.all.values():
            host.disk.delay_s = SLOW_S if host is ward.leader else others_s
        assert await ward.slowest_write_s(10) < 3 * SLOW_S
        assert not ward.leaders and not any(map(is_stale, ward.hosts.running()))


def test_nobody_steps_down_or_is_stale_while_all_disks_hang() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        for host in ward.hosts.all.values():
            ward.hang(host, 8)
        await asyncio.sleep(7.9)
        assert not any(map(is_stale, ward.hosts.running()))
        assert {trouble(host) for host in ward.hosts.running()} == {"disk-hangs"}
        await asyncio.sleep(0.5)
        assert await ward.slowest_write_s(2) < QUICK_S and not ward.leaders


@pytest.mark.parametrize(("members", "dead"), [(2, 0), (3, 1), (5, 2)])
def test_a_leader_with_a_slow_disk_stays_if_each_write_needs_it(members: int, dead: int) -> None:
    @in_ward(members)
    async def _(ward: Ward) -> None:
        for host in ward.followers[:dead]:
            ward.hosts.kill(host, power=False)
        ward.leader.disk.delay_s = SLOW_S
        assert await ward.slowest_write_s(8) < 3 * SLOW_S
        assert not ward.leaders


def test_the_only_voter_goes_on_whatever_its_disk_does() -> None:
    async def work(world: World) -> None:
        host, peer = await world.start(), make_peer(2)
        change = AddLearner(peer.id, peer.name, peer.address)
        await host.life.spawn(host.engine.change_members(change, force=False, timeout_s=1))
        learner = world.hosts.add(peer, (host.peer, Peer(2, peer.name, peer.address, voter=False)))
        world.hosts.boot(learner)
        host.disk.low = True
        await asyncio.sleep(2)
        assert await write(host) == "SPACE_QUOTA"
        host.disk.hangs_until = now() + 5
        assert await write(host, DELETE) == "OUTCOME_UNKNOWN"
        await asyncio.sleep(4)
        assert not await write(learner, DELETE)
        assert world.terms() == {1} and not is_stale(host) and not is_stale(learner)

    run(1, 1, work, **SPACE)


def test_a_leader_whose_disk_hangs_hands_over_when_it_is_stopped_and_ends_with_the_sync() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        leader = ward.leader
        ward.hang(leader, 3)
        await asyncio.sleep(0.2)
        assert await leader.life.spawn(leader.node.hand_over(0.5))
        ward.hosts.stop(leader)
        assert await ward.slowest_write_s(2.5) < QUICK_S and leader.life is not None
        await ward.world.until(lambda: leader.life is None, 1)


# No flapping.


def test_disks_that_are_slow_in_turn_pass_the_leadership_round_once_in_a_minute() -> None:
    @in_ward(pause_s=0.4)
    async def _(ward: Ward) -> None:
        began = now()
        while now() < began + 66:
            for host in ward.hosts.all.values():
                host.disk.delay_s = SLOW_S * (host is ward.hosts.leader())
            await asyncio.sleep(0.5)
            if 20 < now() - began < 60:
                assert len(ward.leaders) == 2 and ward.leader not in ward.leaders
        assert ward.leaders[2] is ward.leader


@pytest.mark.parametrize("seed", range(4))
def test_a_member_that_resigned_leaves_the_next_election_to_others(seed: int) -> None:
    @in_ward(seed=seed, pause_s=60)
    async def _(ward: Ward) -> None:
        ward.hang(ward.leader, 2)
        await write(ward.leader)
        await asyncio.sleep(3)
        ward.hosts.kill(ward.leaders[0], power=True)
        assert await ward.world.gap_s(ward.leaders[0]) < 1.5 * ELECTION_S
        assert ward.leader not in ward.leaders


def test_a_member_that_resigned_leads_again_if_no_other_can() -> None:
    @in_ward(pause_s=60)
    async def _(ward: Ward) -> None:
        ward.hang(ward.leader, 2)
        await write(ward.leader)
        await asyncio.sleep(3)
        (second,) = ward.leaders
        (third,) = (host for host in ward.followers if host is not second)
        ward.hosts.kill(third, power=False)
        assert not await write(second)
        ward.hosts.kill(second, power=False)
        ward.hosts.boot(third)
        await ward.world.until(lambda: ward.hosts.leader() is ward.leader, 2 * ELECTION_S)


def test_a_member_that_resigned_is_better_than_one_whose_disk_hangs() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        for turn in range(1, 4):
            ward.hang(ward.hosts.leader(), 2)
            await asyncio.sleep(2.5)
            assert len(ward.leaders) == turn


# The disk of a follower, and low disks.


@pytest.mark.parametrize("log", [{}, SHORT_LOG], ids=["entries", "snapshot"])
@pytest.mark.parametrize("sickness", ["disk-hangs", "disk-low"])
def test_a_follower_with_a_bad_disk_is_behind_and_returns(sickness: str, log: dict) -> None:
    @in_ward(pause_s=0.02, **SPACE, **log)
    async def _(ward: Ward) -> None:
        sick = ward.followers[0]
        if sickness == "disk-hangs":
            ward.hang(sick, 7)
        else:
            sick.disk.low = True
        assert await ward.slowest_write_s(STALE_S + ELECTION_S) < QUICK_S
        assert trouble(sick) == sickness and await write(sick) == "BEHIND"
        last_index = sick.engine.status.last_index
        await asyncio.sleep(2)
        assert sick.engine.status.last_index == last_index
        sick.disk.low = False
        await ward.serves_again(sick, 2.5)
        assert bool(sick.engine.measures.snapshots_received) == bool(log)
        assert not ward.leaders


@pytest.mark.parametrize("sickness", ["disk-hangs", "disk-low"])
def test_a_member_with_a_bad_disk_does_not_campaign(sickness: str) -> None:
    @in_ward(5, **SPACE)
    async def _(ward: Ward) -> None:
        sick = ward.followers[0]
        sick.disk.low = sickness == "disk-low"
        await asyncio.sleep(1)
        ward.hang(sick, 60 * (sickness == "disk-hangs"))
        await asyncio.sleep(2)
        elections = sick.engine.replica.elections
        elections._granted = {host.peer.id for host in ward.followers[1:]}
        assert not sick.life.context.run(elections.may_campaign)


def test_a_leader_that_is_low_on_disk_hands_over_and_drops_out() -> None:
    @in_ward(**SPACE)
    async def _(ward: Ward) -> None:
        ward.leader.disk.low = True
        assert await ward.slowest_write_s(2) < QUICK_S
        assert len(ward.leaders) == 1 and await write(ward.leader) == "BEHIND"


def test_two_of_five_drop_out() -> None:
    @in_ward(5, **SPACE)
    async def _(ward: Ward) -> None:
        low = [ward.leader, ward.followers[0]]
        for host in low:
            host.disk.low = True
        # The first attempt to hand over may go to the other one.
        await ward.world.until(lambda: all(map(is_stale, low)), 2 + 5 * ELECTION_S)
        await asyncio.sleep(QUICK_S)
        assert [trouble(host) for host in low] == ["disk-low"] * 2
        assert await ward.slowest_write_s(2) < QUICK_S


@pytest.mark.parametrize("log", [{}, SHORT_LOG], ids=["entries", "snapshot"])
@pytest.mark.parametrize("other", ["is killed", "loses power", "hangs", "loses the leader"])
def test_a_member_that_dropped_out_returns_when_it_is_needed(other: str, log: dict) -> None:
    @in_ward(pause_s=0.02, **SPACE, **log)
    async def _(ward: Ward) -> None:
        low, well = ward.followers
        low.disk.low = True
        await asyncio.sleep(4)
        ward.through = ward.leader
        if other == "hangs":
            ward.hang(well, 600)
        elif other == "loses the leader":
            ward.part([well], [ward.leader])
        else:
            ward.hosts.kill(well, power=other == "loses power")
        await asyncio.sleep(7)
        for _ in range(3):
            assert not await write(low, DELETE)
            assert await write(ward.hosts.leader()) == "SPACE_QUOTA"
            await asyncio.sleep(1)


# Processors and links.


def test_a_starved_leader_hands_over() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        ward.starve(ward.leader, 0.1, 60)
        assert await ward.world.gap_s(ward.leader) < 5
        await asyncio.sleep(1)
        assert await ward.slowest_write_s(3) < QUICK_S
        assert trouble(ward.leader) == "starved" and not is_stale(ward.leader)


@pytest.mark.parametrize("who", ["all are starved", "it is busy"])
def test_a_slow_leader_stays_if_another_would_be_as_slow(who: str) -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        if who == "it is busy":
            ward.world.scenario.faults.slow_down(ward.leader, 0.1, 60)
        else:
            for host in ward.hosts.running():
                ward.starve(host, 0.1, 60)
        await asyncio.sleep(10)
        assert not ward.leaders and not any(map(is_stale, ward.hosts.running()))


@pytest.mark.parametrize("seed", range(8))
def test_members_that_are_all_overloaded_serve_again_after_an_outage(seed: int) -> None:
    @in_ward(seed=seed, pause_s=1)
    async def _(ward: Ward) -> None:
        hosts = ward.hosts.running()
        for host in hosts:
            ward.world.scenario.faults.slow_down(host, 0.3, 60)
        await asyncio.sleep(2)
        for host in hosts:
            host.node.freshness.stale.set()
        await ward.world.until(lambda: not any(map(is_stale, hosts)), 6)


@pytest.mark.parametrize("turn_s", [0.0, 0.13, 0.2, 0.25])
def test_a_leader_in_a_minority_and_its_follower_are_stale_even_if_it_keeps_stalling(
    turn_s: float,
) -> None:
    @in_ward(5)
    async def _(ward: Ward) -> None:
        few = [ward.leader, ward.followers[0]]
        ward.part(few, ward.followers[1:])
        if turn_s:
            ward.world.scenario.faults.slow_down(ward.leader, turn_s, 60)
        await ward.world.until(lambda: all(map(is_stale, few)), STALE_S + 2 * ELECTION_S)


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_messages_that_waited_during_a_pause_do_not_make_a_member_current(role: str) -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        paused = ward.leader if role == "leader" else ward.followers[0]
        paused.life.freeze()
        await asyncio.sleep(6)
        ward.part([paused], [host for host in ward.hosts.running() if host is not paused])
        paused.life.thaw(timers_first=False)
        await ward.world.until(lambda: is_stale(paused), ELECTION_S + 0.2)


def test_nobody_is_stale_after_all_were_paused() -> None:
    @in_ward(pause_s=600)
    async def _(ward: Ward) -> None:
        changes = []
        for host in ward.hosts.running():
            host.node.freshness.on_change(lambda host=host: changes.append(is_stale(host)))
            host.life.freeze()
        await asyncio.sleep(60)
        for host in ward.hosts.running():
            host.life.thaw(timers_first=True)
        await asyncio.sleep(5)
        assert not any(changes)


def test_a_follower_far_from_its_leader_becomes_current_after_a_pause() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        far, leader = ward.followers[0], ward.leader.peer.id
        for way in ((far.peer.id, leader), (leader, far.peer.id)):
            ward.world.network.path(*way).delay_s = (0.2, 0.2)
        far.life.freeze()
        await asyncio.sleep(1)
        far.life.thaw(timers_first=False)
        await asyncio.sleep(STALE_S + 1)
        assert not is_stale(far)
        assert await far.life.spawn(far.engine.read_barrier(1))
