"""The leader waits for clients that a disruption has cut off, but not for healthy ones, however they renew."""

import asyncio
import itertools
import random

import pytest

from coordinator.node.sessions.disruptions import GAP_S_MAX, RECONNECTS_S_MAX
from coordinator.state.commands import SessionOpen
from tests.support.bus import Bus
from tests.support.clocks import now
from tests.support.waiting import soon

pytestmark = [pytest.mark.ci, pytest.mark.virtual_clock]

TTL_S, DEAD_TTL_S = 12, 3
ON_TIME_S = 0.25

HABITS = {
    "after two thirds": lambda _: itertools.repeat(2 / 3),
    "at once, and then after two thirds": lambda _: itertools.chain([0], itertools.repeat(2 / 3)),
    "first at a random time": lambda r: itertools.chain([r.uniform(0, 0.8)], itertools.repeat(0.8)),
    "at the last moment": lambda _: itertools.repeat(0.97),
    "between short and long tasks": lambda _: itertools.cycle([0.1, 0.3, 0.8]),
    "with jitter": lambda r: iter(lambda: r.uniform(0.5, 0.75), None),
}
"""Each habit takes a random generator, and returns the pauses before a client's keep-alives as shares of its TTL."""


async def delays_s(bus: Bus, program, seconds: int, elect_at_s: int | None = None) -> list[float]:
    """Each second, starts a healthy program and lets another one die. Returns how late the dead sessions ended."""

    async def die(session: int) -> float:
        await bus.nodes[1].propose(SessionOpen(session, 1000 * DEAD_TTL_S), soon())
        await bus.nodes[1].keep_alive([session], soon())
        began, term = now(), bus.term
        while bus.nodes[1].state.session(session) is not None:
            await asyncio.sleep(0.1)
            if bus.term != term:
                began, term = now(), bus.term
        return now() - began - DEAD_TTL_S

    healthy, dead = [], []
    for second in range(1, seconds):
        healthy.append(asyncio.create_task(program(second)))
        dead.append(asyncio.create_task(die(100_000 + second)))
        await asyncio.sleep(1)
        if second == elect_at_s:
            bus.elect(3)
    found = await asyncio.gather(*dead)
    for task in healthy:
        if not task.cancel():
            task.result()
    return found


def renewing(bus: Bus, habit):
    async def program(session: int) -> None:
        await bus.nodes[1].propose(SessionOpen(session, 1000 * TTL_S), soon())
        for share in habit(random.Random(session)):
            await asyncio.sleep(share * TTL_S)
            (renewal,) = await bus.nodes[1].keep_alive([session], soon(), [0])
            assert renewal.ttl_ms

    return program


@pytest.mark.parametrize("habit", HABITS)
async def test_a_deployment_delays_no_other_expiry(habit: str) -> None:
    async with Bus() as bus:
        assert max(await delays_s(bus, renewing(bus, HABITS[habit]), 36)) < ON_TIME_S


@pytest.mark.parametrize("habit", ["after two thirds", "between short and long tasks"])
async def test_a_new_leader_soon_learns_which_clients_renew_rarely(habit: str) -> None:
    async with Bus() as bus:
        found = await delays_s(bus, renewing(bus, HABITS[habit]), 5 * TTL_S, elect_at_s=TTL_S)
        assert max(found) < GAP_S_MAX + ON_TIME_S and max(found[4 * TTL_S :]) < ON_TIME_S


async def test_clients_that_are_late_but_keep_their_deadlines_cost_at_most_one_gap() -> None:
    async with Bus() as bus:
        program = renewing(bus, lambda _: itertools.chain([0.4] * 3, itertools.repeat(0.9)))
        assert ON_TIME_S < max(await delays_s(bus, program, 50)) < GAP_S_MAX + ON_TIME_S


@pytest.mark.parametrize("reconnects", [True, False])
async def test_a_steady_flow_of_broken_streams_delays_no_other_expiry(reconnects: bool) -> None:
    """A proxy limits the age of connections, or short jobs end without closing their sessions."""

    async def program(second: int) -> None:
        node = bus.nodes[1]
        for session in range(40 * second, 40 * second + 40):
            await node.propose(SessionOpen(session, 1000 * TTL_S, 1000), soon())
            (renewal,) = await node.keep_alive([session], soon(), [0])
            node.connection_lost({session: renewal.attachment})
            await asyncio.sleep(1 / 40)
            if reconnects:
                await node.keep_alive([session], soon(), [0])

    async with Bus() as bus:
        assert max(await delays_s(bus, program, 6)) < ON_TIME_S


async def test_a_series_of_disruptions_keeps_no_session_for_its_whole_length() -> None:
    async def program(second: int) -> None:
        node, ids = bus.nodes[1], range(30 * second, 30 * second + 30)
        for session in ids:
            await node.propose(SessionOpen(session, 60_000, 1000), soon())
        for session, renewal in zip(ids, await node.keep_alive(ids, soon(), [0] * 30), strict=True):
            node.connection_lost({session: renewal.attachment})
        for third in range(3):
            await asyncio.sleep(0.5)
            assert all(
                each.ttl_ms for each in await node.keep_alive(ids[third::3], soon(), [0] * 10)
            )

    async with Bus() as bus:
        assert max(await delays_s(bus, program, 15)) < GAP_S_MAX


async def test_a_series_of_disruptions_does_not_keep_a_crashed_session_for_its_ttl() -> None:
    async with Bus() as bus:
        node, ids = bus.nodes[1], range(1, 32)
        for session in ids:
            await node.propose(SessionOpen(session, 3_600_000, 1000), soon())
        for _ in range(int(RECONNECTS_S_MAX + GAP_S_MAX)):
            renewals = await node.keep_alive(ids, soon(), [0] * len(ids))
            await asyncio.sleep(0.25)
            for session, renewal in zip(ids, renewals, strict=True):
                node.connection_lost({session: renewal.attachment})
            await asyncio.sleep(0.75)
            ids = range(1, 31)
        assert [each.id for each in node.state.sessions(0)] == list(ids)


@pytest.mark.parametrize("before", ["an election", "a short hang"])
async def test_a_proxy_that_hangs_soon_after_another_fault_costs_no_session(before: str) -> None:
    back_at = [0.0] * 30

    async def program(number: int) -> None:
        await asyncio.sleep(number * 7 % 30 / 30 * TTL_S / 3)
        await bus.nodes[1].propose(SessionOpen(number + 1, 1000 * TTL_S), soon())
        while True:
            await asyncio.sleep(TTL_S / 3)
            await asyncio.sleep(back_at[number] - now())
            await bus.nodes[1].keep_alive([number + 1], soon())

    async with Bus() as bus:
        programs = [asyncio.create_task(program(number)) for number in range(30)]
        await asyncio.sleep(3 * TTL_S)
        if before == "an election":
            bus.elect(3)
        else:
            back_at[:] = [now() + 7] * 30
            await asyncio.sleep(7)
        await asyncio.sleep(TTL_S / 2)
        back_at[:] = [now() + 4 + number * 2 / 3 for number in range(30)]
        await asyncio.sleep(30)
        assert all(each.cancel() for each in programs) and bus.nodes[1].state.session_count == 30
