"""Commands that the node itself creates are proposed one at a time."""

import asyncio

import pytest

from coordinator.errors import RequestError, Status
from coordinator.node.writes.internal_proposer import InternalProposer
from coordinator.state.commands import Command, Compact
from coordinator.state.results import Done, Outcome

pytestmark = pytest.mark.virtual_clock


async def test_one_command_at_a_time_whatever_its_outcome() -> None:
    offered: list[asyncio.Future[Outcome]] = []

    def offer(command: Command) -> asyncio.Future[Outcome]:
        offered.append(asyncio.get_running_loop().create_future())
        return offered[-1]

    proposer = InternalProposer(offer, "test")
    for count in range(1, 4):
        proposer.propose(Compact(1))
        proposer.propose(Compact(1))
        assert proposer.busy and len(offered) == count
        if count == 1:
            offered[-1].set_result(Outcome(1, 1, 1, Done()))
        elif count == 2:
            offered[-1].set_exception(RequestError(Status.UNAVAILABLE, "NO_LEADER", "no"))
        else:
            offered[-1].cancel()
        await asyncio.sleep(0)
        assert not proposer.busy


async def test_a_refused_proposal_does_not_block_later_ones() -> None:
    def offer(command: Command) -> asyncio.Future[Outcome]:
        raise RequestError(Status.RESOURCE_EXHAUSTED, "TOO_MANY_PROPOSALS", "too many")

    proposer = InternalProposer(offer, "test")
    proposer.propose(Compact(1))
    assert not proposer.busy
