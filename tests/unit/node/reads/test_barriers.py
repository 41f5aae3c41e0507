"""Concurrent reads share a request to the leader, but each has its own deadline."""

import asyncio
from collections.abc import Callable
from typing import cast

import pytest

from coordinator.consensus.interface import Consensus
from coordinator.errors import RequestError
from coordinator.node.reads.barriers import Barriers
from coordinator.state.commands import LeaderElected, encode_bundle, encode_proposal
from coordinator.state.machine import StateMachine

pytestmark = pytest.mark.virtual_clock

Wait = Callable[[str, float], "asyncio.Future[str]"]


def state() -> StateMachine:
    """A state in which the cluster already has its id."""
    machine = StateMachine()
    machine.apply(encode_bundle([encode_proposal(1, 1, LeaderElected(1, 7))]))
    return machine


class StubConsensus:
    """A stand-in for consensus: each `read_barrier` call waits until the test answers it."""

    def __init__(self) -> None:
        self.stopped = False
        self.requests: asyncio.Queue[asyncio.Future[bool]] = asyncio.Queue()

    async def read_barrier(self, timeout_s: float) -> bool:
        request = asyncio.get_running_loop().create_future()
        self.requests.put_nowait(request)
        try:
            return bool(await asyncio.wait_for(request, timeout_s))
        except TimeoutError:
            return False


@pytest.fixture
async def consensus() -> StubConsensus:
    return StubConsensus()


@pytest.fixture
async def wait(consensus: StubConsensus) -> Wait:
    barriers = Barriers(cast(Consensus, consensus), state())
    loop = asyncio.get_running_loop()
    return lambda value, timeout_s: barriers.wait(value, loop.time() + timeout_s)


async def test_reads_of_one_turn_share_a_request(consensus: StubConsensus, wait: Wait) -> None:
    reads = [wait("a", 5), wait("b", 5)]
    (await consensus.requests.get()).set_result(True)
    assert await asyncio.gather(*reads) == ["a", "b"]
    assert consensus.requests.empty()


async def test_a_read_that_arrives_after_the_request_sends_another(
    consensus: StubConsensus, wait: Wait
) -> None:
    early = wait("early", 5)
    first = await consensus.requests.get()
    late = wait("late", 5)
    second = await consensus.requests.get()
    first.set_result(True)
    assert await early == "early"
    assert not late.done()
    second.set_result(True)
    assert await late == "late"


async def test_a_read_fails_at_its_own_deadline_and_others_continue(
    consensus: StubConsensus, wait: Wait
) -> None:
    short, long = wait("short", 0.02), wait("long", 5)
    await consensus.requests.get()
    with pytest.raises(RequestError, match="no majority confirmed"):
        await short
    assert not long.done()
    (await consensus.requests.get()).set_result(True)
    assert await long == "long"


async def test_canceled_reads_send_no_request(consensus: StubConsensus, wait: Wait) -> None:
    canceled, patient = wait("a", 5), wait("b", 5)
    canceled.cancel()
    (await consensus.requests.get()).set_result(True)
    assert await patient == "b"
    wait("c", 5).cancel()
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert consensus.requests.empty()


async def test_a_failed_request_is_repeated_once_there_is_a_leader(
    consensus: StubConsensus,
) -> None:
    barriers = Barriers(cast(Consensus, consensus), state())
    read = barriers.wait("a", asyncio.get_running_loop().time() + 5)
    (await consensus.requests.get()).set_result(False)
    await asyncio.sleep(0)
    barriers.leader_known()
    (await consensus.requests.get()).set_result(True)
    assert await read == "a"


async def test_reads_fail_when_the_member_stops(consensus: StubConsensus) -> None:
    barriers = Barriers(cast(Consensus, consensus), state())
    read = barriers.wait("a", asyncio.get_running_loop().time() + 5)
    request = await consensus.requests.get()
    barriers.give_up()
    request.set_result(False)
    with pytest.raises(RequestError, match="stopping"):
        await read


async def test_an_error_reaches_all_waiting_reads(consensus: StubConsensus, wait: Wait) -> None:
    reads = [wait("a", 5), wait("b", 5)]
    (await consensus.requests.get()).set_exception(ZeroDivisionError())
    async with asyncio.timeout(5):
        for read in reads:
            with pytest.raises(ZeroDivisionError):
                await read
