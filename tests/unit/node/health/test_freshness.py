"""Tests when a member counts as stale, which requests it then refuses, and how it reports the cause."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from structlog.testing import capture_logs

from coordinator.consensus.interface import Condition
from coordinator.errors import OutcomeUnknown, RequestError
from coordinator.node.health.freshness import NotCurrent
from coordinator.node.health.starvation import Starvation
from coordinator.state.commands import Put, SessionOpen, Write
from tests.support.bus import Bus
from tests.support.waiting import forever, soon

pytestmark = pytest.mark.virtual_clock

PUT = Write(Put(b"/a", b""))
LIMIT_S = 2.7


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    async with Bus() as bus:
        yield bus


async def reason_of(attempt) -> str:
    with pytest.raises(RequestError) as caught:
        await attempt
    assert caught.value.details == {"applied": "no"} or "read" in attempt.__name__
    return caught.value.reason


async def test_an_election_makes_a_member_unready_but_not_stale(bus: Bus) -> None:
    freshness = bus.nodes[1].freshness
    bus.elect(None)
    assert freshness.problem == "it knows no leader"
    writing = asyncio.create_task(bus.nodes[1].propose(PUT, soon(60)))
    await asyncio.sleep(LIMIT_S - 0.2)
    assert not freshness.is_stale()
    bus.elect(3)
    await writing
    assert not freshness.problem


async def test_without_a_leader_waiting_calls_end_and_new_ones_are_refused(bus: Bus) -> None:
    node, loop = bus.nodes[1], asyncio.get_running_loop()
    await node.propose(SessionOpen(5, 60_000), soon())
    bus.elect(None)
    began = loop.time()

    def calls():
        yield node.propose(PUT, soon(60))
        yield node.keep_alive([5], soon(60))
        yield node.read(local=False, min_revision=0, deadline=soon(60))

    for _ in range(2):
        errors = await asyncio.gather(*calls(), return_exceptions=True)
        assert [error.reason for error in errors] == ["NO_LEADER"] * 3
        assert LIMIT_S - 0.01 <= loop.time() - began < LIMIT_S + 0.2
    assert not node.freshness.behind and node.trouble == "cut-off"
    await node.read(local=True, min_revision=0, deadline=soon())
    bus.elect(1)
    await asyncio.gather(*calls())


async def test_a_member_that_applies_nothing_vouches_for_nothing(bus: Bus) -> None:
    node = bus.nodes[1]
    await node.propose(SessionOpen(5, 60_000), soon())
    bus.behind.add(2)
    with pytest.raises(OutcomeUnknown):
        await node.propose(PUT, soon(60))
    assert node.freshness.behind and node.freshness.problem == "it is behind the others"
    length = len(bus.log)
    assert await reason_of(node.keep_alive([5], soon())) == "BEHIND"
    assert await reason_of(node.propose(PUT, soon())) == "BEHIND"
    assert await reason_of(node.read(local=False, min_revision=0, deadline=soon())) == "BEHIND"
    with pytest.raises(NotCurrent):
        node.publish(b"news", b"")
    assert len(bus.log) == length
    bus.behind.clear()
    bus.commit()
    assert (await node.keep_alive([5], soon()))[0].ttl_ms


async def test_a_member_that_lost_only_its_leader_learns_that_others_are_ahead(bus: Bus) -> None:
    node = bus.nodes[1]
    bus.members[1].belief = (bus.term, None)
    bus.make_stale(2)
    await asyncio.sleep(3)
    assert not node.freshness.is_behind()
    bus.behind.add(2)
    await bus.nodes[0].propose(PUT, soon())
    await asyncio.sleep(3)
    assert node.freshness.is_behind()


@pytest.mark.parametrize("overtaken", [False, True])
async def test_a_disk_that_hangs_only_counts_if_the_others_go_on(bus: Bus, overtaken: bool) -> None:
    bus.members[1].sick = Condition(0.0, sync_running_s=3.0, overtaken=overtaken)
    await asyncio.sleep(1)
    assert bus.nodes[1].freshness.is_behind() == overtaken
    assert bus.nodes[1].trouble == "disk-hangs"


async def test_a_member_returns_only_when_it_has_nearly_caught_up(bus: Bus) -> None:
    for age_s, stale in ((2.6, False), (2.8, True), (2.0, True), (0.5, False)):
        bus.make_stale(2, behind=True, age_s=age_s)
        assert bus.nodes[1].freshness.is_stale() == stale


@pytest.mark.parametrize("recovers", [True, False])
async def test_after_a_pause_a_member_has_time_to_catch_up(bus: Bus, recovers: bool) -> None:
    freshness = bus.nodes[1].freshness
    bus.nodes[1].lateness._due_at -= 60
    bus.make_stale(2)
    await asyncio.sleep(0.8)
    assert not freshness.stale.is_set()
    if recovers:
        bus.make_current(2)
    await asyncio.sleep(0.3)
    assert freshness.stale.is_set() != recovers


async def test_nested_blocks_end_once_and_leave_the_task_usable(bus: Bus) -> None:
    freshness = bus.nodes[1].freshness
    asyncio.get_running_loop().call_later(1, bus.make_stale, 2)
    with pytest.raises(NotCurrent), freshness.required(), freshness.required():
        await forever()
    assert not asyncio.current_task().cancelling()
    bus.make_current(2)
    with freshness.required():
        bus.make_stale(2)
    await asyncio.sleep(1)


async def test_a_block_that_is_also_cancelled_stays_cancelled(bus: Bus) -> None:
    async def wait() -> None:
        with bus.nodes[1].freshness.required():
            await forever()

    waiting = asyncio.create_task(wait())
    await bus.settle()
    bus.make_stale(2)
    waiting.cancel()
    await asyncio.wait([waiting])
    assert waiting.cancelled()


async def test_the_logs_of_all_members_name_the_member_and_the_cause_once(bus: Bus) -> None:
    with capture_logs() as lines:
        bus.members[1].sick = Condition(0.0, sync_running_s=5.0)
        await asyncio.sleep(10)
        bus.members[1].sick = None
        await asyncio.sleep(2)
    sick, well = lines[::3]
    assert lines == [sick] * 3 + [well] * 3
    assert sick["event"].startswith("The disk of b hangs") and "by itself" in sick["advice"]
    assert (well["member"], well["before"]) == ("b", "disk-hangs")


def run(*turns: tuple[float, float]) -> Starvation:
    """Returns the measured starvation after ticks of a 50 ms timer.

    Each tick is given as its time waiting for the CPU and its time using the CPU.
    """
    now = used_s = 0.0
    starvation = Starvation(lambda: used_s)
    for wait_s, work_s in turns:
        delay_s = max(wait_s + work_s - 0.05, 0)
        now, used_s = now + 0.05 + delay_s, used_s + work_s
        starvation.tick(now, delay_s)
    return starvation


STARVED = [(0.3, 0.01)] * 20
IDLE = [(0.0, 0.001)] * 100


def test_only_a_process_that_keeps_waiting_for_a_processor_is_starved() -> None:
    assert run(*IDLE, *STARVED).starved
    assert run(*[(2.0, 0.1)] * 5).starved
    assert not run(*STARVED, *IDLE).starved
    assert not run(*IDLE, (60.0, 0.0), *IDLE[:2]).starved, "a pause"
    assert not run(*[(0.0, 0.5)] * 20).starved, "busy"
    assert not run(*[(0.5, 0.3)] * 20).starved, "busy on a shared processor"


@pytest.mark.parametrize(
    ("starved", "fitter"), [("a", [[2, 3]]), ("ab", []), ("abc", []), ("b", [])]
)
async def test_a_starved_leader_gives_way_to_a_fitter_majority(
    bus: Bus, starved: str, fitter: list[list[int]]
) -> None:
    for node in bus.nodes:
        if node.member.name in starved:
            node._health.starvation._ticks = run(*STARVED)._ticks
    await asyncio.sleep(2)
    assert [to for member in bus.members for _, to in member.resigned][:1] == fitter
