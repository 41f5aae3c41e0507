"""Leader changes postpone a session's expiry only once, and never make it expire early. Outages restart the TTL."""

import asyncio
import itertools
from collections.abc import AsyncIterator

import pytest

from coordinator.errors import RequestError
from coordinator.node.health.load import WINDOW_S
from coordinator.node.messages import ONLY_LOOK
from coordinator.node.sessions import silences
from coordinator.node.sessions.overload_poll import REPLY_S
from coordinator.state.commands import (
    SessionClose,
    SessionExpire,
    SessionOpen,
    Silences,
)
from coordinator.state.machine import StateMachine
from coordinator.thresholds import OUTAGE_S
from tests.support.bus import Bus
from tests.support.clocks import freeze, now
from tests.support.waiting import soon, until

pytestmark = [pytest.mark.ci, pytest.mark.virtual_clock]

TTL_S = 4.0
FULL = pytest.approx(TTL_S, abs=0.06)
SHORTENED = pytest.approx(1.2, abs=0.2)


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    """Node 1 leads, and has not heard of session 7 for 3 s."""
    async with Bus() as bus:
        await bus.nodes[0].propose(SessionOpen(7, int(1000 * TTL_S)), soon())
        bus.elect(2)
        await asyncio.sleep(3)
        yield bus


async def left_s(bus: Bus, leader: int | None = None, session: int = 7) -> float:
    """Returns how long a session has left, after the election of `leader`."""
    if leader is not None:
        bus.elect(leader)
        await bus.settle()
    (renewal,) = await bus.nodes[0].keep_alive([session], soon(), [ONLY_LOOK])
    return renewal.left_ms / 1000


def load_snapshot(bus: Bus, node: int) -> None:
    capture = bus.nodes[1].state.capture()
    slices = [encode() for encode in iter(capture.read, None)]
    capture.release()
    bus.members[node].applied = bus.committed
    bus.nodes[node].restore(bus.committed, bus.term, StateMachine.prepare(slices, None))


async def test_the_next_leader_deducts_the_silence(bus: Bus) -> None:
    assert await left_s(bus, 3) == SHORTENED
    # The new leader's first regular check passes the session's silence on.
    await asyncio.sleep(0.06)
    assert await left_s(bus, 1) == SHORTENED


async def test_a_session_that_was_heard_has_its_full_ttl(bus: Bus) -> None:
    await bus.nodes[0].keep_alive([7], soon())
    assert await left_s(bus, 3) == FULL


async def test_a_keep_alive_is_not_answered_while_the_log_calls_its_session_silent(
    bus: Bus,
) -> None:
    bus.held = True
    with pytest.raises(RequestError):
        await bus.nodes[1].keep_alive([7], soon(0.5))
    bus.held = False


async def test_nothing_is_written_once_all_sessions_were_heard(bus: Bus) -> None:
    await bus.nodes[0].keep_alive([7], soon())
    length = len(bus.log)
    for _ in range(5):
        await asyncio.sleep(1)
        await bus.nodes[0].keep_alive([7], soon())
    assert len(bus.log) == length


async def test_many_sessions_take_several_notes(bus: Bus, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(silences, "DECLARED_IDS_MAX", 2)
    monkeypatch.setattr(silences, "HEARD_IDS_MAX", 2)
    for session in range(10, 20):
        await bus.nodes[0].propose(SessionOpen(session, int(1000 * TTL_S)), soon())
    bus.elect(3)
    await asyncio.sleep(3)
    await bus.nodes[0].keep_alive(range(10, 15), soon())
    bus.elect(1)
    assert [await left_s(bus, None, id) for id in range(10, 15)] == [
        pytest.approx(TTL_S, abs=0.2)
    ] * 5
    assert [await left_s(bus, None, id) for id in range(15, 20)] == [
        pytest.approx(1.1, abs=0.3)
    ] * 5


async def test_a_new_session_with_the_same_id_is_not_silent(bus: Bus) -> None:
    late = SessionExpire(bus.term, (), silences=Silences(bus.committed, 3_000, ((7, 0),)))
    for command in (SessionClose(7), SessionOpen(7, int(1000 * TTL_S)), late):
        await bus.nodes[1].propose(command, soon())
    assert await left_s(bus, 3) == FULL


async def test_the_note_of_a_deposed_leader_is_ignored(bus: Bus) -> None:
    await bus.nodes[0].keep_alive([7], soon())
    late = SessionExpire(bus.term - 1, (), silences=Silences(bus.committed, 3_000, ((7, 0),)))
    await bus.nodes[1].propose(late, soon())
    assert await left_s(bus, 3) == FULL


async def test_a_leader_of_an_earlier_release_ends_all_silence(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(silences.SilenceNotes, "write", lambda self: None)
        bus.elect(3)
        await bus.nodes[0].keep_alive([7], soon())
    assert await left_s(bus, 1) == FULL


async def test_a_snapshot_may_hide_that_a_session_was_heard(bus: Bus) -> None:
    bus.behind = {3}
    await bus.nodes[0].keep_alive([7], soon())
    load_snapshot(bus, 2)
    bus.behind = set()
    assert await left_s(bus, 3) == FULL


async def test_a_member_that_starts_from_a_snapshot_is_told_again(bus: Bus) -> None:
    load_snapshot(bus, 2)
    bus.reconnect(2, 3)
    await asyncio.sleep(0.2)
    assert await left_s(bus, 3) < 1


async def test_the_overload_of_a_leader_is_no_silence(bus: Bus) -> None:
    bus.nodes[1].load.backlog = lambda: 1_000
    await asyncio.sleep(2)
    assert 0.7 < await left_s(bus, 3) < 1


async def test_a_keep_alive_that_waited_for_the_election_is_in_time(bus: Bus) -> None:
    note = Silences(bus.committed, int(1000 * TTL_S))
    await bus.nodes[1].propose(SessionExpire(bus.term, (), silences=note), soon())
    bus.elect(3)
    await asyncio.sleep(0.1)
    (renewal,) = await bus.nodes[0].keep_alive([7], soon())
    assert renewal.ttl_ms


async def test_a_silent_member_and_elections_do_not_postpone_for_ever(bus: Bus) -> None:
    bus.tap = lambda origin, member, payload: origin != 3
    began, leaders = now(), itertools.cycle((1, 2))
    while bus.nodes[0].state.session(7) is not None:
        assert now() - began < TTL_S + REPLY_S
        bus.elect(next(leaders))
        await asyncio.sleep(0.5)


@pytest.mark.parametrize(("seconds", "expected"), [(OUTAGE_S - 1, SHORTENED), (OUTAGE_S + 1, FULL)])
async def test_a_long_time_without_a_leader_restarts_the_ttl(bus: Bus, seconds, expected) -> None:
    bus.elect(None)
    await asyncio.sleep(seconds)
    assert await left_s(bus, 3) == expected


@pytest.mark.parametrize("elect", [None, "at once", "later"])
@pytest.mark.parametrize("seconds", [OUTAGE_S + 1, WINDOW_S + 15])
async def test_a_long_stall_restarts_the_ttl(bus: Bus, seconds: float, elect: str | None) -> None:
    freeze(seconds)
    began = now()
    if elect == "later":
        await asyncio.sleep(0.5)
    if elect:
        bus.elect(3)
    await until(lambda: bus.nodes[0].state.session(7) is None, 100)
    assert TTL_S <= now() - began < TTL_S + 0.6
