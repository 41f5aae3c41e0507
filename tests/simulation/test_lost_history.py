"""Members that have lost part of their past: a shortened journal, and an old copy of a folder."""

import asyncio
import random

import pytest

from coordinator.consensus.engine.catching_up import CatchingUp
from coordinator.consensus.journal_end import END
from coordinator.errors import DamageError, HistoryForked
from coordinator.state.commands import Put, Write
from tests.simulation.disk import SimDisk
from tests.simulation.hosts import Host
from tests.simulation.operations import catching_up, cut_at, read, write
from tests.simulation.world import World, run
from tests.simulation.writers import propose


def alarms(world: World) -> set[tuple[str, int]]:
    return {
        (alarm.kind.value, alarm.member)
        for host in world.hosts.running()
        if host.life is not None and host.node is not None
        for alarm in host.life.context.run(host.node.alarms)
    }


async def lead(world: World) -> Host:
    await world.until(lambda: world.settled() is not None)
    leader = world.settled()
    assert leader is not None
    return leader


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(6))
def test_a_member_with_a_shortened_journal_does_not_vote_for_a_shorter_log(seed: int) -> None:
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


async def write_in_vain(leader: Host, count: int) -> None:
    """Gives a leader without a majority entries that are not committed."""
    assert leader.life is not None and leader.node is not None
    for number in range(count):
        leader.life.spawn(propose(leader.node, Write(Put(b"/unpaid/%d" % number, b""))))
        await asyncio.sleep(0.03)


@pytest.mark.ci
@pytest.mark.parametrize("lost", [b"/paid/1", b"/unpaid/2"])
def test_two_voters_go_on_although_the_shortened_log_went_further(lost: bytes) -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        loser = await world.start()
        await write(loser, b"paid", 3)
        hosts.kill(hosts.all[world.followers(loser)[0]], power=True)
        await write_in_vain(loser, 3)
        hosts.kill(loser, power=False)
        cut_at(loser, lost)
        loser.disk.boots += 1
        await world.start()
        assert await read(loser, b"/paid/2") and not catching_up(loser) and not alarms(world)

    run(1, 2, work)


RIVALS = ("current", "behind", "of an earlier term", "beyond an outdated record")


def election_after_a_loss(seed: int) -> None:
    """All but one of a majority lose writes. While that one is down, only a rival that has them may be elected."""
    chance = random.Random(seed)
    kind, members = RIVALS[seed % len(RIVALS)], chance.choice((3, 3, 4, 5))

    async def work(world: World) -> None:
        hosts = world.hosts
        first = await world.start()
        others = [hosts.all[number] for number in world.followers(first)]
        chance.shuffle(others)
        (holder, *losers), rivals = others[: members // 2 + 1], [first, *others[members // 2 + 1 :]]
        await write(first, b"early", 3)
        await asyncio.sleep(0.3)
        records = [loser.disk.read(END) for loser in losers]
        if kind == "of an earlier term":
            for host in others:
                hosts.kill(host, power=False)
            await write_in_vain(first, 12)
        if kind != "current":
            for host in rivals:
                hosts.kill(host, power=False)
            for host in (holder, *losers):
                hosts.boot(host)
        await write(await lead(world), b"paid", chance.randint(1, 4))
        await asyncio.sleep(0.3)
        for host in hosts.all.values():
            hosts.kill(host, power=False)
        outdated = kind == "beyond an outdated record"
        for loser, record in zip(losers, records, strict=True):
            cut_at(loser, b"/early/%d" % chance.randrange(3))
            if outdated:
                loser.disk.overwrite(END, record)
                loser.disk.boots += 1
        for host in (*losers, *rivals):
            hosts.boot(host)
        await asyncio.sleep(5)
        assert await read(first, b"/paid/0") is not False, "an acknowledged write is lost"
        assert (hosts.leader() is not None) == (kind == "current")
        if not outdated or 2 * len(losers) < members:
            await world.start()
            for host in hosts.all.values():
                assert await read(host, b"/paid/0") and not catching_up(host)
            assert not alarms(world)

    run(seed, members, work)


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(4))
def test_an_election_after_a_loss_keeps_all_writes(seed: int) -> None:
    election_after_a_loss(seed)


@pytest.mark.full
@pytest.mark.parametrize("seed", range(4, 60))
def test_an_election_after_a_loss_keeps_all_writes_with_more_seeds(seed: int) -> None:
    election_after_a_loss(seed)


def admit_by_index(self, candidate, request):
    return None if self.active and request.last_index < self._recovery.lost.last_index else request


MISTAKES = {
    "behind": (CatchingUp, "admit", lambda self, candidate, request: request),
    "of an earlier term": (CatchingUp, "admit", admit_by_index),
    "beyond an outdated record": (SimDisk, "boot_id", lambda _: b"always the same"),
}
"""By the rival that is elected if a member ignores its loss, the terms, or a restart of its machine."""


@pytest.mark.ci
@pytest.mark.parametrize("rival", MISTAKES)
def test_a_planted_mistake_in_the_votes_loses_writes(rival: str, monkeypatch) -> None:
    monkeypatch.setattr(*MISTAKES[rival])
    with pytest.raises(AssertionError, match="an acknowledged write is lost"):
        election_after_a_loss(RIVALS.index(rival))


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


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(4))
def test_two_histories_are_never_both_served(seed: int) -> None:
    fork(seed)


@pytest.mark.full
@pytest.mark.parametrize("seed", range(4, 100))
def test_two_histories_are_never_both_served_with_more_seeds(seed: int) -> None:
    fork(seed)
