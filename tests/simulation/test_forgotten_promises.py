"""Counterexamples from tests/model.

A member loses the end of its journal, and so forgets a term, a vote, an acknowledgement or a change of the members.
"""

import asyncio
from collections.abc import Callable

import pytest

from coordinator.consensus.codec import (
    Append,
    Message,
    Payload,
    ReadRequest,
    RequestVote,
    TimeoutNow,
)
from coordinator.consensus.interface import Promote, Remove, Role
from coordinator.consensus.journal_end import END
from coordinator.consensus.notices import Greeting, LogCheck, read_notice
from coordinator.errors import RequestError
from tests.simulation.hosts import Host
from tests.simulation.operations import add_learner, catching_up, cut_at, read, write
from tests.simulation.world import World, run

pytestmark = pytest.mark.ci


def lose_tail(world: World, host: Host, record: bytes) -> None:
    """Restarts a machine with an outdated record, and with a journal that ends before the key /early/1."""
    world.hosts.kill(host, power=False)
    cut_at(host, b"/early/1")
    host.disk.overwrite(END, record)
    host.disk.boots += 1
    world.hosts.boot(host)


def remove(leader: Host, host: Host) -> asyncio.Task[None]:
    change = Remove(host.peer.id)
    return leader.life.spawn(leader.engine.change_members(change, force=False, timeout_s=1))


@pytest.mark.parametrize("call", ["read", "write"])
def test_a_member_that_forgot_a_term_does_not_support_the_replaced_leader(call: str) -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        old = await world.start()
        await write(old, b"early", 3)
        await asyncio.sleep(0.3)
        records = {number: hosts.all[number].disk.read(END) for number in world.followers(old)}
        old.life.freeze()
        for number in records:
            world.network.block(number, old.peer.id)
        await world.gap_s(old)
        new = hosts.leader()
        await write(new, b"paid", 1)
        hosts.kill(new, power=False)
        (loser,) = (host for host in hosts.running() if host is not old)
        lose_tail(world, loser, records[loser.peer.id])
        world.network.unblock(loser.peer.id, old.peer.id, survive=False)
        old.life.thaw(timers_first=True)
        await world.until(lambda: loser.up and loser.engine.status.leader == old.peer.id)
        if call == "read":
            assert await read(old, b"/paid/0") is None, "a read misses an acknowledged write"
        else:
            committed = old.engine.status.commit_index
            writing = asyncio.ensure_future(write(old, b"forked", 1))
            await asyncio.sleep(1)
            assert old.engine.status.commit_index == committed, "the history has forked"
            writing.cancel()
        assert catching_up(loser)
        world.network.unblock(new.peer.id, old.peer.id, survive=False)
        await world.start()
        assert await read(loser, b"/paid/0") and not catching_up(loser)

    run(1, 3, work)


def test_a_member_that_counts_toward_no_quorum_keeps_no_leader_in_office() -> None:
    async def work(world: World) -> None:
        leader = await world.start()
        loser, third = (world.hosts.all[number] for number in world.followers(leader))
        await write(leader, b"early", 3)
        await asyncio.sleep(0.3)
        lose_tail(world, loser, loser.disk.read(END))
        world.hosts.kill(third, power=False)
        await world.until(lambda: loser.up and loser.engine.status.leader == leader.peer.id)
        await asyncio.sleep(5)
        assert catching_up(loser) and leader.engine.status.role is not Role.LEADER
        await world.start()
        assert await read(loser, b"/early/2") and not catching_up(loser)

    run(1, 3, work)


def test_an_acknowledgement_from_before_the_loss_commits_nothing_afterwards() -> None:
    async def work(world: World) -> None:
        hosts, send = world.hosts, world.network.send

        def drop_appends(dropped: Callable[[Host, Append], bool]) -> None:
            def lossy(end, receiver: int, message: Message) -> bool:
                lost = isinstance(message, Append) and dropped(hosts.all[receiver], message)
                return lost or send(end, receiver, message)

            world.network.send = lossy

        def has_write(append: Append) -> bool:
            return any(b"/paid/0" in content for _, content in append.entries)

        leader = await world.start()
        loser, holder, rival, _ = (hosts.all[number] for number in world.followers(leader))
        await write(leader, b"early", 3)
        await asyncio.sleep(0.3)
        record, committed = loser.disk.read(END), leader.engine.status.commit_index
        drop_appends(lambda host, append: host is not loser and has_write(append))
        writing = asyncio.ensure_future(write(leader, b"paid", 1))
        await asyncio.sleep(0.1)

        # The loser hears of the leader by a probe, and gets the index for its read before it rejects any entry.
        drop_appends(lambda host, append: host is loser or has_write(append))
        lose_tail(world, loser, record)
        while not loser.up or loser.engine.status.leader is None:
            assert await read(leader, b"/early/0")
        await asyncio.sleep(0.1)
        drop_appends(
            lambda host, append: host is loser or (host is not holder and has_write(append))
        )
        await world.until(lambda: holder.engine.status.last_index > committed)
        await asyncio.sleep(0.1)
        acknowledged = writing.done()
        writing.cancel()

        drop_appends(lambda _, append: has_write(append))
        await world.until(lambda: not catching_up(loser))
        for host in (leader, holder):
            hosts.kill(host, power=False)
        await world.gap_s(leader)
        assert await read(rival, b"/paid/0") is acknowledged, "an acknowledged write is lost"

    run(1, 5, work, append_size_bytes=1)


def test_a_follower_reports_its_loss_before_it_reads_on_each_connection() -> None:
    async def work(world: World) -> None:
        hosts, send = world.hosts, world.network.send
        leader = await world.start()
        loser = hosts.all[world.followers(leader)[0]]
        await write(leader, b"early", 3)
        await asyncio.sleep(0.3)
        sent: list[list[type]] = [[]]

        def recording(end, receiver: int, message: Message) -> bool:
            """Records the loser's messages by connection, and drops its reads so that it has to repeat them."""
            if end is loser.end and receiver == leader.peer.id and receiver in end.open:
                notice = read_notice(message) if isinstance(message, Payload) else None
                if isinstance(notice, Greeting):
                    sent.append([])
                sent[-1].append(type(notice or message))
                if isinstance(message, ReadRequest):
                    return True
            return send(end, receiver, message)

        def reading() -> list[list[type]]:
            return [kinds for kinds in sent if ReadRequest in kinds]

        lose_tail(world, loser, loser.disk.read(END))
        world.network.send = recording
        await world.until(lambda: len(reading()) == 1)
        world.network.reset(leader.peer.id, loser.peer.id)
        await world.until(lambda: len(reading()) == 2)
        for kinds in reading():
            assert LogCheck in kinds[: kinds.index(ReadRequest)]

    run(1, 5, work)


def test_a_member_remembers_a_third_voter_to_which_it_never_connected() -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        leader = await world.start()
        loser = hosts.all[world.followers(leader)[0]]
        await write(leader, b"early", 3)
        ways = ((loser.peer.id, 3), (3, loser.peer.id))
        for way in ways:
            world.network.block(*way)
        third = await add_learner(world, leader)
        await asyncio.sleep(1)
        await leader.life.spawn(leader.engine.change_members(Promote(3), force=False, timeout_s=1))
        await asyncio.sleep(0.3)

        # The two followers commit a write before the leader has synced it.
        leader.disk.slowness = 10_000
        await write(leader, b"paid", 1)
        for host in (leader, loser, third):
            hosts.kill(host, power=host is leader)
        leader.disk.slowness = 1
        cut_at(loser, b"/early/1")
        for host in (leader, loser):
            hosts.boot(host)
        await asyncio.sleep(5)
        assert await read(leader, b"/paid/0") is None, "an acknowledged write is lost"
        for way in ways:
            world.network.unblock(*way, survive=False)
        await world.start()
        assert await read(loser, b"/paid/0")

    run(1, 2, work)


def test_a_forgotten_vote_elects_nobody() -> None:
    async def work(world: World) -> None:
        hosts, send = world.hosts, world.network.send
        leader = await world.start()
        loser, candidate, late, _ = (hosts.all[number] for number in world.followers(leader))
        await write(leader, b"early", 3)
        await asyncio.sleep(0.3)
        record, term = loser.disk.read(END), leader.engine.status.term
        requests: dict[Host, RequestVote] = {}

        def lossy(end, receiver: int, message: Message) -> bool:
            """Holds back requests for votes, hides the new term, and keeps new entries from the late voter."""
            sender, target = hosts.all[end.member], hosts.all[receiver]
            if isinstance(message, RequestVote):
                requests[target] = message
                return True
            if target is late and isinstance(message, Append) and message.entries:
                return True
            hidden = target is not candidate and sender.up and sender.engine.status.term > term
            return hidden or send(end, receiver, message)

        world.network.send = lossy
        send(leader.end, candidate.peer.id, TimeoutNow(term))
        await world.until(lambda: loser in requests)
        send(candidate.end, loser.peer.id, requests[loser])
        await asyncio.sleep(0.1)
        assert loser.engine.status.term > term
        lose_tail(world, loser, record)
        await world.until(lambda: loser.up and not catching_up(loser))
        await write(leader, b"paid", 1)

        hosts.kill(leader, power=True)
        world.network.send = send
        send(candidate.end, late.peer.id, requests[late])
        await world.gap_s(leader)
        assert hosts.leader() is not candidate, "the new leader lacks an acknowledged write"
        assert await read(candidate, b"/paid/0")

    run(1, 5, work)


def test_a_sole_voter_does_not_elect_the_partner_whose_removal_it_forgot() -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        loser = await world.start()
        partner = hosts.all[world.followers(loser)[0]]
        await write(loser, b"early", 3)
        await asyncio.sleep(0.3)
        record = loser.disk.read(END)
        hosts.kill(partner, power=False)
        await remove(loser, partner)
        await write(loser, b"paid", 1)
        lose_tail(world, loser, record)
        hosts.boot(partner)
        for _ in range(2):  # A restart must not lift the restriction.
            await asyncio.sleep(5)
            assert await read(partner, b"/paid/0") is None, "an acknowledged write is lost"
            assert catching_up(loser)
            hosts.kill(loser, power=True)
            hosts.boot(loser)

    run(1, 2, work)


def test_a_sole_voter_commits_nothing_before_it_has_recorded_the_removal_of_its_partner() -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        loser = await world.start()
        partner = hosts.all[world.followers(loser)[0]]
        await write(loser, b"early", 3)
        await asyncio.sleep(0.3)
        record = loser.disk.read(END)
        hosts.kill(partner, power=False)
        writing = asyncio.ensure_future(write(loser, b"paid", 1))
        await asyncio.sleep(0.1)
        loser.disk.slowness = 10_000
        remove(loser, partner)
        await asyncio.sleep(0.01)
        acknowledged = writing.done()
        writing.cancel()
        loser.disk.slowness = 1
        lose_tail(world, loser, record)
        await world.start()
        assert await read(partner, b"/paid/0") is acknowledged, "an acknowledged write is lost"

    run(1, 2, work)


def test_a_removal_that_never_reached_the_disk_does_not_stop_a_pair_after_a_later_loss() -> None:
    async def work(world: World) -> None:
        hosts = world.hosts
        loser = await world.start()
        partner = hosts.all[world.followers(loser)[0]]
        await write(loser, b"early", 3)
        hosts.kill(partner, power=False)
        loser.disk.slowness = 100
        remove(loser, partner)
        await world.until(lambda: f"journal.removed-{partner.peer.id}" in loser.disk.names())
        hosts.kill(loser, power=False)
        loser.disk.slowness = 1
        await world.start()
        lose_tail(world, loser, loser.disk.read(END))
        await world.start()
        assert await read(loser, b"/early/2") and not catching_up(loser)

    run(1, 2, work)


def test_a_change_that_needs_a_member_which_counts_toward_no_quorum_is_refused() -> None:
    async def work(world: World) -> None:
        leader = await world.start()
        loser, third = (world.hosts.all[number] for number in world.followers(leader))
        await write(leader, b"early", 3)
        await asyncio.sleep(0.3)
        lose_tail(world, loser, loser.disk.read(END))
        third.life.freeze()
        await world.until(lambda: loser.up and loser.engine.status.leader == leader.peer.id)
        await asyncio.sleep(0.05)
        with pytest.raises(RequestError, match="only 1 of 2 voters"):
            await remove(leader, third)
        third.life.thaw(timers_first=False)
        await world.until(lambda: not catching_up(loser))
        await asyncio.sleep(0.3)
        world.hosts.kill(third, power=False)
        await remove(leader, third)

    run(1, 3, work, election_timeout_ms_min=5_000, election_timeout_ms_max=6_000)


def test_one_of_two_voters_catches_up_from_its_leader_despite_a_learner() -> None:
    async def work(world: World) -> None:
        leader = await world.start()
        loser = world.hosts.all[world.followers(leader)[0]]
        await add_learner(world, leader)
        await write(leader, b"early", 3)
        await asyncio.sleep(1)
        lose_tail(world, loser, loser.disk.read(END))
        await world.until(lambda: loser.up and not catching_up(loser))
        await write(leader, b"paid", 1)
        assert await read(loser, b"/paid/0")

    run(1, 2, work, election_timeout_ms_min=5_000, election_timeout_ms_max=6_000)
