"""Time in which members are overloaded does not count towards session TTLs, and queued work starts by priority."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.node.health import load
from coordinator.node.health.load import Load, Overloads
from coordinator.node.messages import Progress, ProgressQuestion, decode_message, encode_message
from coordinator.node.sessions import overload_poll
from coordinator.state.commands import SessionOpen
from coordinator.work.lateness import Lateness
from coordinator.work.scheduler import Kind, current_scheduler
from tests.support.bus import Bus
from tests.support.clocks import freeze, now
from tests.support.waiting import soon, until

pytestmark = pytest.mark.virtual_clock


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    async with Bus() as bus:
        yield bus


async def tied(bus: Bus, session: int, node: int = 1, number: int = 0) -> int:
    """Opens a session with a TTL of 4 s and a grace of 0.25 s if necessary; returns the number of its stream."""
    if bus.nodes[0].state.session(session) is None:
        await bus.nodes[0].propose(SessionOpen(session, 4_000, 250), soon())
    (renewal,) = await bus.nodes[node].keep_alive([session], soon(), [number])
    return renewal.attachment


async def lifetime_s(bus: Bus, session: int) -> float:
    began = now()
    await until(lambda: bus.nodes[0].state.session(session) is None, 100)
    return now() - began


def test_overlapping_overloads_count_once_and_old_ones_not_at_all() -> None:
    overloads = Overloads([(95, 97), (10, 41), (90, 96), (91, 92)], 100)
    assert [overloads.since(moment) for moment in (0, 50, 94, 97)] == [8, 7, 3, 0]


@given(st.lists(st.tuples(st.integers(0, 99), st.integers(1, 9))), st.integers(0, 110))
def test_overloads_are_the_seconds_that_any_period_covers(lengths: list, moment: int) -> None:
    periods = [(start, min(start + length, 100)) for start, length in lengths]
    covered = {second for start, end in periods for second in range(start, end)}
    expected = sum(second >= max(moment, 100 - load.WINDOW_S) for second in covered)
    assert Overloads(periods, 100).since(moment) == expected


async def test_late_timers_and_waiting_connections_are_overloads() -> None:
    measured = Load(timer := Lateness())
    timer.tick(1.0, 1.25)
    timer.tick(1.26, 1.5)
    assert measured.overloads(1.5) == []
    assert measured.overloads(1.75) == [(1.5, 1.75)], "the timer has not run yet"
    timer.tick(2.0, 2.25)
    timer.tick(2.25, 2.5)
    measured.backlog = lambda: load.BACKLOG_MIN
    timer.tick(2.5, 2.75)
    assert measured.overloads(2.5) == [(1.5, 2.0), (2.25, 2.5)]


async def test_a_member_that_refuses_clients_because_it_lags_is_overloaded_throughout() -> None:
    measured = Load(timer := Lateness())
    for now_s in (1.0, 1.25, 4.0, 4.5, 4.75, 5.0, 5.25, 5.5, 5.75, 6.0):
        timer.tick(now_s, 4.0 if now_s == 1.25 else now_s + 0.25)
        measured.refusing(now_s)
    assert measured.lags(6.0) == [(4.25, 4.5)]
    assert measured.overloads(6.0) == [(3.5, 5.25)]


async def test_bursts_of_clients_that_are_served_promptly_are_no_overload() -> None:
    measured = Load(timer := Lateness())
    for tick in range(40):
        measured.connections = lambda tick=tick: 250 * (tick % 7)
        timer.tick(tick / 4, (tick + 1) / 4)
    assert measured.overloads(10.0) == []


@pytest.mark.parametrize("first_tick", range(20, 30, 3))
@pytest.mark.parametrize(("per_tick", "at_once"), [(12, True), (8, False)])
@pytest.mark.parametrize("sign", [1, -1])
async def test_clients_arrive_or_leave_at_once_within_any_second(
    first_tick, per_tick, at_once, sign
):
    measured = Load(timer := Lateness())
    for tick in range(60):
        steps = min(max(tick - first_tick, 0), 9 if at_once else 30)
        measured.connections = lambda steps=steps: 500 + sign * per_tick * steps
        timer.tick(tick / 10, (tick + 1) / 10)
    noticed_at = measured.arrived_at if sign > 0 else measured.left_at(6.0)
    assert (noticed_at > 1) == at_once


@pytest.mark.parametrize(("clients", "spread_ms"), [(99, 0), (3_000, 3_000), (10**6, 5_000)])
async def test_the_spread_grows_with_the_clients(clients: int, spread_ms: int) -> None:
    measured = Load(Lateness())
    measured.connections = lambda: clients
    assert measured.spread_ms == spread_ms


async def test_a_stall_does_not_count_towards_a_grace(bus: Bus) -> None:
    bus.nodes[1].connection_lost({7: await tied(bus, 7)})
    await bus.settle()
    freeze(0.9)
    assert 0.15 < await lifetime_s(bus, 7) < 0.3


async def test_the_overload_of_a_follower_delays_the_end_by_a_limited_time(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(load, "WINDOW_S", 2.0)
    await bus.nodes[0].propose(SessionOpen(7, 500), soon())
    await bus.nodes[2].keep_alive([7], soon())
    bus.nodes[2].load.backlog = lambda: 1_000
    assert await lifetime_s(bus, 7) == pytest.approx(0.5 + load.WINDOW_S, abs=0.2)


async def test_only_the_first_overload_poll_waits_for_a_silent_member(bus: Bus) -> None:
    bus.tap = lambda origin, member, payload: origin != 3
    for session, delay_s in ((7, overload_poll.REPLY_S), (8, 0)):
        bus.nodes[1].connection_lost({session: await tied(bus, session)})
        assert await lifetime_s(bus, session) == pytest.approx(0.25 + delay_s, abs=0.05)


async def test_a_keep_alive_during_an_overload_poll_saves_the_session(bus: Bus) -> None:
    bus.tap = lambda origin, member, payload: origin != 3
    bus.nodes[1].connection_lost({7: await tied(bus, 7)})
    await asyncio.sleep(1)
    await tied(bus, 7)
    assert await lifetime_s(bus, 7) >= 4


async def test_impossible_overloads_of_a_member_are_ignored(bus: Bus) -> None:
    def lie(origin: int, member: int, payload: bytes) -> bool:
        question = decode_message(payload)
        if not isinstance(question, ProgressQuestion) or not question.overloads:
            return True
        reply = Progress(question.number, 0, overloads=((0, -(10**9)), (5, 10**6)))
        asyncio.get_running_loop().call_soon(
            bus.nodes[0].message_received, member, encode_message(reply)
        )
        return False

    bus.tap = lie
    bus.nodes[1].connection_lost({7: await tied(bus, 7)})
    assert await lifetime_s(bus, 7) < 0.3


@pytest.mark.ci
@pytest.mark.parametrize(("count", "seconds"), [(20, 0.25), (220, 1.0)])
async def test_clients_get_more_time_if_many_streams_break_at_once(
    bus: Bus, count: int, seconds: float
) -> None:
    numbers = {session: await tied(bus, session) for session in range(1, count + 1)}
    for session, number in numbers.items():
        bus.nodes[1].connection_lost({session: number})
    assert await lifetime_s(bus, 1) == pytest.approx(seconds, abs=0.06)


@pytest.mark.ci
async def test_no_grace_ends_while_many_clients_wait_that_were_late_to_return(bus: Bus) -> None:
    numbers = {session: await tied(bus, session) for session in range(1, 221)}
    for session, number in numbers.items():
        bus.nodes[1].connection_lost({session: number})
    # Wait twice the grace period, which is half of the time that the clients have to return.
    await asyncio.sleep(0.5)
    bus.nodes[2].load.backlog = lambda: 1_000
    await asyncio.sleep(2)
    bus.nodes[2].load.backlog = lambda: 0
    assert await lifetime_s(bus, 1) == pytest.approx(0.5, abs=0.15)


async def test_single_streams_that_break_extend_no_other_grace(bus: Bus, monkeypatch) -> None:
    monkeypatch.setattr(load, "WINDOW_S", 1.0)
    numbers = {session: await tied(bus, session) for session in range(1, 7)}
    bus.nodes[1].load.backlog = lambda: 1_000
    for session, number in numbers.items():
        bus.nodes[1].connection_lost({session: number})
        await asyncio.sleep(0.4)
    assert bus.nodes[0].state.session(1) is None


@pytest.mark.parametrize("moved", [True, False])
async def test_a_member_that_stalled_takes_no_session_back(bus: Bus, moved: bool) -> None:
    old = await tied(bus, 7)
    if moved:
        await tied(bus, 7, node=2)
    freeze(2)
    bus.nodes[1].connection_lost({7: await tied(bus, 7, number=old)})
    assert await lifetime_s(bus, 7) == pytest.approx(4 if moved else 0.25, abs=0.06)


@pytest.mark.parametrize("node", [0, 1])
@pytest.mark.parametrize(("after_s", "lifetime"), [(0, 4), (1.5, 4), (load.OUTAGE_S + 0.1, 0.25)])
async def test_streams_that_clients_gave_up_during_an_outage_start_no_grace(
    bus: Bus, node: int, after_s: float, lifetime: float
) -> None:
    number = await tied(bus, 7, node=node)
    freeze(load.OUTAGE_S + 1)
    for _ in range(2):
        await asyncio.sleep(after_s / 2)
        number = await tied(bus, 7, node=node, number=number) if after_s else number
    bus.nodes[node].connection_lost({7: number})
    assert await lifetime_s(bus, 7) == pytest.approx(lifetime, abs=0.2)


async def test_input_that_waits_for_its_turn_is_an_overload() -> None:
    measured = Load(timer := Lateness())
    timer.tick(1.0, 1.25)
    turn = current_scheduler().turn("", Kind.INPUT)
    timer.tick(1.25, 1.5)
    await asyncio.wait([turn])
    timer.tick(1.5, 1.75)
    assert measured.overloads(1.5) == [(1.0, 1.25)] and not measured.lags(1.5)


@pytest.mark.parametrize(
    ("ttls_s", "wait_s"), [((1,), 0.05), ((10,), 0.25), ((600,), 0.5), ((600, 10, 600), 0.25)]
)
async def test_the_shortest_ttl_decides_how_long_keep_alives_wait(
    bus: Bus, ttls_s: tuple, wait_s: float
) -> None:
    ids = range(1, len(ttls_s) + 1)
    for id, ttl_s in zip(ids, ttls_s, strict=True):
        await bus.nodes[1].propose(SessionOpen(id, 1000 * ttl_s), soon())
    await bus.nodes[1].keep_alive(ids, soon())
    began = now()
    await asyncio.gather(*(bus.nodes[1].keep_alive([id], soon(), periodic=True) for id in ids))
    assert now() - began == pytest.approx(wait_s, abs=0.01)


@pytest.mark.parametrize("interval_s", [1, 3])
async def test_a_repeated_keep_alive_renews_its_session_and_ends_a_grace(
    bus: Bus, interval_s: int
) -> None:
    """Only a punctual keep-alive, as with the shorter interval, takes the leader's fast path."""
    number = await tied(bus, 7)
    for _ in range(9 // interval_s):
        await asyncio.sleep(interval_s)
        assert await tied(bus, 7, number=number) == number
    bus.nodes[1].connection_lost({7: number})
    await asyncio.sleep(0.1)
    await tied(bus, 7, number=number)
    assert await lifetime_s(bus, 7) == pytest.approx(4, abs=0.06)
    (renewal,) = await bus.nodes[1].keep_alive([7], soon(), [number])
    assert renewal.ttl_ms == 0


async def test_a_crash_is_noticed_at_once_while_a_keep_alive_waits(bus: Bus) -> None:
    number = await tied(bus, 7)
    waiting = asyncio.create_task(bus.nodes[1].keep_alive([7], soon(), [number], periodic=True))
    await asyncio.sleep(0.01)
    waiting.cancel()
    await asyncio.wait([waiting])
    bus.nodes[1].connection_lost({7: number})
    assert await lifetime_s(bus, 7) == pytest.approx(0.25, abs=0.06)


async def test_periodic_keep_alives_wait_for_each_other_and_others_do_not(bus: Bus) -> None:
    await tied(bus, 7)
    sent = []
    bus.tap = lambda origin, member, payload: origin != 2 or not sent.append(payload)
    calls = []
    for _ in range(20):
        calls.append(asyncio.create_task(bus.nodes[1].keep_alive([7], soon(), periodic=True)))
        await asyncio.sleep(0.002)
    await asyncio.gather(*calls)
    assert len(sent) == 1
    began = now()
    await bus.nodes[1].keep_alive([7], soon())
    assert now() - began < 0.005
