import asyncio
from pathlib import Path

import pytest

from coordinator.consensus.codec import Append, PreVote, RemovalNotice, TermNotice
from coordinator.consensus.interface import Move, Peer, Promote, Remove
from coordinator.consensus.journal import MEMBERS
from coordinator.consensus.member_set import (
    encode_member_set,
    member_set_of,
    with_learner,
    without,
)
from coordinator.errors import MemberRemoved, OutcomeUnknown, RequestError
from tests.unit.consensus.stage import FOURTH, Stage, change, make_peers

THREE = member_set_of(make_peers(3))
FOUR = with_learner(THREE, Peer(4, "n4", "127.0.0.1:4"))
LEFT = without(FOUR, 2)


def entry_of(member_set: object) -> bytes:
    return MEMBERS + encode_member_set(member_set)  # type: ignore[arg-type]  # one of the above


def only_answers(stage: Stage, *members: int) -> None:
    """Makes the leader treat all other members as unresponsive."""
    stage.engine.replica.membership._responsive = lambda member: member in members


async def lead(stage: Stage) -> None:
    await stage.lead()
    for member in (2, 3):
        stage.acknowledge(member, 2)
    await stage.settle()


async def test_a_learner_receives_the_log_and_does_not_count(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        await change(stage, FOURTH)
        assert stage.application.members[-1] == FOUR.peers == stage.engine.members
        stage.connect(4)
        index = stage.engine.propose(b"a") or 0
        await stage.settle()
        stage.acknowledge(4, index)
        await stage.settle()
        assert stage.engine.status.commit_index < index
        stage.acknowledge(2, index)
        await stage.settle()
        assert stage.engine.status.commit_index == index


async def test_a_learner_s_acknowledgements_of_an_earlier_term_do_not_count(
    tmp_path: Path,
) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        await change(stage, FOURTH)
        stage.connect(4)
        stage.acknowledge(4, stage.engine.status.last_index)
        assert stage.engine.replica.core.match_index(4) == stage.engine.status.last_index
        stage.receive(2, TermNotice(stage.engine.status.term + 1))
        await stage.settle()
        await stage.lead()
        assert stage.engine.replica.core.match_index(4) == 0


async def test_a_learner_that_is_behind_or_silent_is_not_promoted(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        await change(stage, FOURTH)
        for force in (False, True):
            with pytest.raises(RequestError, match="behind or does not answer"):
                await change(stage, Promote(4), force=force)
        stage.connect(4)
        stage.acknowledge(4, stage.engine.status.last_index)
        await change(stage, Promote(4))
        assert stage.engine.replica.core.is_voter(4)
        assert not stage.engine.replica.core.is_quorum(1), "two of four"


async def test_one_change_at_a_time(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await stage.lead()
        with pytest.raises(RequestError, match="under way"):
            await stage.engine.change_members(FOURTH, force=False, timeout_s=1)
        for member in (2, 3):
            stage.acknowledge(member, 2)
        await stage.settle()
        first = asyncio.create_task(stage.engine.change_members(FOURTH, force=False, timeout_s=5))
        await stage.settle()
        with pytest.raises(RequestError, match="under way"):
            await stage.engine.change_members(Remove(3), force=True, timeout_s=1)
        stage.acknowledge(2, stage.engine.status.last_index)
        await first


async def test_the_outcome_of_an_uncommitted_change_is_unknown(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        with pytest.raises(OutcomeUnknown):
            await stage.engine.change_members(FOURTH, force=False, timeout_s=0.05)
        assert len(stage.engine.members) == 4, "in the log, it counts"
        stage.append(2, 9, (2, 1), 2, (9, b"other"))
        await stage.settle()
        assert stage.engine.members == THREE.peers, "and is gone with its entry"


async def test_the_leader_can_not_be_removed(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        with pytest.raises(RequestError, match="transfer its leadership first"):
            await change(stage, Remove(1), force=True)


async def test_a_removal_that_leaves_too_few_is_refused_unless_forced(tmp_path: Path) -> None:
    async with Stage(tmp_path, 4) as stage:
        await lead(stage)
        only_answers(stage, 2)
        with pytest.raises(RequestError, match="only 1 of 3 voters would be reachable"):
            await stage.engine.change_members(Remove(2), force=False, timeout_s=1)
        removal = asyncio.create_task(
            stage.engine.change_members(Remove(2), force=True, timeout_s=5)
        )
        await stage.settle()
        for member in (3, 4):
            stage.acknowledge(member, stage.engine.status.last_index)
        await removal
        assert [peer.id for peer in stage.engine.members] == [1, 3, 4]


async def test_a_promotion_that_would_cost_the_quorum_is_refused(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        await change(stage, FOURTH)
        stage.connect(4)
        stage.acknowledge(4, stage.engine.status.last_index)
        only_answers(stage, 4)
        with pytest.raises(RequestError, match="only 2 of 4 voters would be reachable"):
            await stage.engine.change_members(Promote(4), force=False, timeout_s=1)


async def test_removed_members_are_informed_once_the_removal_is_committed(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        removal = asyncio.create_task(
            stage.engine.change_members(Remove(3), force=False, timeout_s=5)
        )
        await stage.settle()
        assert stage.transport.members_set[1] == ()
        stage.acknowledge(2, stage.engine.status.last_index)
        await removal
        await stage.settle()
        assert stage.transport.members_set == (THREE.peers[:2], (3,))


async def test_a_removed_member_stops_with_an_error(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        out = without(THREE, 1)
        stage.append(2, 1, (1, 0), 1, (1, b"a"))
        message = stage.engine.replica.core
        stage.receive(2, append_of(1, (2, 1), 2, entry_of(out)))
        await stage.settle()
        assert not stage.failures, "not committed yet"
        assert not message.voting
        stage.receive(2, append_of(1, (3, 1), 3))
        await stage.settle()
        assert isinstance(stage.failures[0], MemberRemoved)


async def test_a_removed_member_that_asks_for_votes_is_informed(tmp_path: Path) -> None:
    """The leader that removed it may have crashed, and a later one does not send it the log."""
    async with Stage(tmp_path) as stage:
        out = without(THREE, 3)
        stage.receive(2, append_of(1, (1, 0), 1, entry_of(out)))
        await stage.settle()
        stage.receive(3, PreVote(9, 9, 9))
        await stage.settle()
        assert not stage.take(RemovalNotice), "not committed yet"
        stage.receive(2, append_of(1, (2, 1), 2))
        await stage.settle()
        assert stage.take(RemovalNotice) == [RemovalNotice()], "informed after the commit"
        stage.receive(3, PreVote(9, 9, 9))
        await stage.settle()
        assert stage.take(RemovalNotice, 3) == [RemovalNotice()]
        stage.receive(2, RemovalNotice())
        await stage.settle()
        assert isinstance(stage.failures[0], MemberRemoved)


async def test_an_address_changes(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead(stage)
        await change(stage, Move(3, "127.0.0.1:33"))
        assert stage.engine.members[2].address == "127.0.0.1:33"
        assert stage.transport.members_set[0] == stage.engine.members
        assert stage.engine.replica.core.is_voter(3)


async def test_only_the_leader_changes_anything(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        with pytest.raises(RequestError, match="only the leader"):
            await stage.engine.change_members(FOURTH, force=True, timeout_s=1)


async def test_the_members_survive_a_restart_and_a_snapshot(tmp_path: Path) -> None:
    stage = Stage(tmp_path)
    async with stage:
        await lead(stage)
        await change(stage, FOURTH)
    again = Stage(tmp_path, disk=stage.disk)
    async with again:
        assert again.engine.members == FOUR.peers
        await again.lead()
        again.acknowledge(2, again.engine.status.last_index)
        await again.settle()
        await again.engine.compact_now()
    last = Stage(tmp_path, disk=stage.disk)
    async with last:
        assert last.engine.members == FOUR.peers
        assert last.application.restored


def append_of(term: int, prev: tuple[int, int], commit: int, *contents: bytes) -> Append:
    return Append(term, prev[0], prev[1], commit, tuple((term, content) for content in contents))
