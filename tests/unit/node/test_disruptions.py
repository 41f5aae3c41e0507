"""Healthy clients, however they renew their sessions, don't make the leader keep the sessions of dead ones."""

from __future__ import annotations

import asyncio
import itertools
import random

import pytest

from coordinator.node.sessions.disruptions import GAP_S_MAX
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


@pytest.mark.parametrize("elect_at_s", [None, 16])
@pytest.mark.parametrize("habit", HABITS)
async def test_a_deployment_delays_no_other_expiry(habit: str, elect_at_s: int | None) -> None:
    async with Bus() as bus:
        assert max(await delays_s(bus, renewing(bus, HABITS[habit]), 36, elect_at_s)) < ON_TIME_S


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
