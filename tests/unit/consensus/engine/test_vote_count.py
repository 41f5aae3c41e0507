"""A candidate that needs several votes has them confirmed before it leads."""

from pathlib import Path

import pytest

from coordinator.consensus.codec import RequestVote, Vote
from coordinator.consensus.interface import Role
from coordinator.consensus.notices import Greeting, VoteCheck, VoteConfirmed, encode_notice
from tests.unit.consensus.stage import Stage


async def campaign(stage: Stage, *voters: int, outdated: tuple[int, ...] = ()) -> int:
    """Gets the votes of `voters`, and returns the term. The members in `outdated` run an earlier release."""
    for member in stage.others:
        stage.receive(member, encode_notice(Greeting(7, confirms_votes=member not in outdated)))
    term = await stage.campaign()
    stage.transport.notices.clear()
    for member in voters:
        stage.receive(member, Vote(term))
    return term


def leads_after_confirmation(stage: Stage, member: int, term: int, round_: int = 0) -> bool:
    stage.receive(member, encode_notice(VoteConfirmed(term, round_)))
    return stage.role() is Role.LEADER


async def test_a_single_vote_needs_no_confirmation(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await campaign(stage, 2)
        assert stage.role() is Role.LEADER and not stage.transport.notices


async def test_a_vote_of_an_earlier_term_does_not_change_the_count(tmp_path: Path) -> None:
    async with Stage(tmp_path, 5) as stage:
        term = await campaign(stage, 2)
        stage.receive(3, Vote(term - 1))
        stage.receive(4, Vote(term))
        assert stage.transport.notices == [(2, VoteCheck(term, 0)), (4, VoteCheck(term, 0))]


async def test_a_voter_of_an_earlier_release_is_not_asked(tmp_path: Path) -> None:
    async with Stage(tmp_path, 5) as stage:
        term = await campaign(stage, 2, 3, outdated=(2,))
        assert stage.transport.notices == [(3, VoteCheck(term, 0))]
        assert stage.role() is Role.CANDIDATE
        assert leads_after_confirmation(stage, 3, term)


async def test_a_majority_must_confirm_in_one_round_and_may_leave_out_a_silent_voter(
    tmp_path: Path,
) -> None:
    async with Stage(tmp_path, 5) as stage:
        term = await campaign(stage, 2, 3, 4)
        assert not leads_after_confirmation(stage, 3, term, 0)
        for member, named_term, round_ in (
            (4, term, 1),
            (4, term, 1),
            (5, term, 1),
            (3, term - 1, 1),
            (3, term, 2),
        ):
            assert not leads_after_confirmation(stage, member, named_term, round_)
        assert leads_after_confirmation(stage, 3, term, 1)


@pytest.mark.parametrize("restarted", [False, True])
async def test_only_the_process_that_voted_can_confirm(tmp_path: Path, restarted: bool) -> None:
    async with Stage(tmp_path, 5) as stage:
        term = await campaign(stage, 2, 3)
        stage.receive(2, encode_notice(Greeting(7 + restarted, confirms_votes=True)))
        assert not leads_after_confirmation(stage, 3, term)
        assert leads_after_confirmation(stage, 2, term) is not restarted


async def test_a_voter_confirms_only_its_current_vote(tmp_path: Path) -> None:
    async with Stage(tmp_path, 5) as stage:
        stage.receive(2, RequestVote(4, 1, 0))
        await stage.settle()
        stage.transport.notices.clear()
        for member, term in ((3, 4), (2, 3), (2, 5), (2, 4)):
            stage.receive(member, encode_notice(VoteCheck(term, 1)))
        assert stage.transport.notices == [(2, VoteConfirmed(4, 1))]
