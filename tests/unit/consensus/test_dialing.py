"""How soon a broken connection is replaced, and how soon the end of another member's process is detected."""

import asyncio

import pytest
import uvloop

from coordinator.consensus import dialing
from coordinator.consensus.dialing import REDIAL_MS_MAX, REDIAL_MS_MIN
from tests.support.clocks import now
from tests.support.waiting import idle
from tests.unit.consensus.sockets import End, Stranger, free_peers, hello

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


async def test_a_starting_member_learns_which_peers_do_not_run() -> None:
    peers = free_peers(5)
    async with End(peers, 1), End(peers, 5), End(peers, 3) as end:
        await times(end, "connections", 2)
        await idle(0.3)
        assert sorted(end.listener.absences) == [2, 4]


@pytest.fixture
def dials(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Returns the times of all attempts to dial."""
    began: list[float] = []
    dial = dialing.Dialer._dial

    async def noted(dialer: dialing.Dialer) -> dialing.Dialed:
        began.append(now())
        return await dial(dialer)

    monkeypatch.setattr(dialing.Dialer, "_dial", noted)
    return began


@pytest.fixture
def endless_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """After the first attempt, only a break or a knock makes a member dial."""
    wait = dialing.Dialer._wait_for_break
    monkeypatch.setattr(
        dialing.Dialer, "_wait_for_break", lambda dialer, ms: wait(dialer, ms and 3_600_000)
    )


@pytest.mark.usefixtures("endless_pauses")
async def test_a_starting_member_is_dialed_without_a_pause() -> None:
    peers = free_peers(2)
    async with End(peers, 2) as two:
        await times(two, "absences", 1)
        async with End(peers, 1) as one:
            await paired(one, two)


@pytest.mark.usefixtures("endless_pauses")
async def test_a_refused_hello_is_no_knock(dials: list[float]) -> None:
    """Otherwise two members that refuse each other could keep each other dialing."""
    peers = free_peers(2)
    async with End(peers, 2) as two:
        await times(two, "absences", 1)
        stranger = await Stranger.connect(peers[1])
        stranger.send(hello(1, cluster_key=1))
        await stranger.rest()
        await stranger.close()
        await idle(0.2)
        assert len(dials) == 1


@pytest.mark.usefixtures("endless_pauses")
async def test_many_knocks_cause_few_attempts(dials: list[float]) -> None:
    peers = free_peers(2)
    async with End(peers, 2) as two:
        await times(two, "absences", 1)
        while len(dials) < 6:
            await (await Stranger.connect(peers[1])).close()
            await idle(0.002)
        assert dials[5] - dials[1] > 3 * REDIAL_MS_MIN / 1_000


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
