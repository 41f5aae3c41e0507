"""How soon a broken connection is replaced, and how soon the end of another member's process is detected."""

from __future__ import annotations

import asyncio

import pytest
import uvloop

from coordinator.consensus.dialing import REDIAL_MS_MAX
from tests.support.clocks import now
from tests.support.waiting import idle
from tests.unit.consensus.sockets import End, free_peers

SOON_S = 0.4
"""Shorter than the usual pause between attempts, but long enough for a busy machine."""


async def paired(one: End, two: End) -> None:
    await one.listener.until(lambda: bool(one.listener.connections))
    await two.listener.until(lambda: bool(two.listener.connections))


@pytest.mark.parametrize("gone", [1, 2])
async def test_the_end_of_a_member_is_detected(gone: int) -> None:
    peers = free_peers(2)
    async with End(peers, 3 - gone) as left:
        async with End(peers, gone) as other:
            await paired(left, other)
            # Connections that lasted for a while are replaced at once when they break.
            await idle(REDIAL_MS_MAX / 1_000 + 0.05)
            began_s = now()
        await left.listener.until(lambda: left.listener.refusals == [gone])
        assert now() - began_s < SOON_S
        assert left.listener.losses == [gone]


@pytest.mark.parametrize("side", [1, 2])
async def test_a_broken_connection_is_replaced_at_once(side: int) -> None:
    peers = free_peers(2)
    async with End(peers, 1) as one, End(peers, 2) as two:
        await paired(one, two)
        await idle(REDIAL_MS_MAX / 1_000 + 0.05)
        began_s = now()
        (one if side == 1 else two).transport._open[3 - side].abort()
        for end in (one, two):
            await times(end, "connections", 2)
        assert now() - began_s < SOON_S
        await idle(0.1)
        assert not one.listener.refusals and not two.listener.refusals
        assert one.transport.connected(2) and two.transport.connected(1)


async def test_a_member_that_never_connected_is_not_reported_as_gone() -> None:
    peers = free_peers(3)
    async with End(peers, 2) as end:
        await idle(0.3)
        assert not end.listener.refusals and not end.listener.losses


async def times(end: End, attribute: str, count: int) -> None:
    await end.listener.until(lambda: len(getattr(end.listener, attribute)) == count)


async def test_a_member_that_returns_is_connected_again() -> None:
    peers = free_peers(2)
    async with End(peers, 2) as end:
        for count in (1, 2, 3):
            async with End(peers, 1) as other:
                await times(end, "connections", count)
                await times(other, "connections", 1)
            await times(end, "losses", count)


def test_a_canceled_attempt_to_connect_blocks_nothing() -> None:
    """Wherever it was: uvloop may have made a connection without having reported it."""

    async def give_up_after(turns: int) -> None:
        peers = free_peers(2)
        async with End(peers, 1):
            end = End(peers, 2)
            await end.transport.start()
            for _ in range(turns):
                await asyncio.sleep(0)
            async with asyncio.timeout(5):
                await end.transport.stop()
            assert not end.transport._unidentified

    async def give_up() -> None:
        for turns in range(14):
            await give_up_after(turns)

    uvloop.run(give_up())
