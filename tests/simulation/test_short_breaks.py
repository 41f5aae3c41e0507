"""A stale member that is not behind holds requests with a stale wait, but no longer than their sessions allow."""

import asyncio
import itertools
from collections.abc import Awaitable

import pytest

from coordinator.errors import RequestError
from coordinator.node.health.freshness import NotCurrent, StaleWaitDeadline
from coordinator.state.commands import SessionOpen
from coordinator.thresholds import STALE_WAIT_S
from tests.simulation.hosts import Host
from tests.simulation.ward import (
    ELECTION_S,
    PUT,
    STALE_S,
    Ward,
    in_ward,
    is_stale,
    now,
    write,
)
from tests.support.waiting import forever


def stale_wait_deadline() -> StaleWaitDeadline:
    return StaleWaitDeadline(asyncio.get_running_loop().time() + 60)


async def wait(host: Host) -> None:
    freshness = host.node.freshness
    with freshness.required(freshness.stale_wait_s):
        await forever()


async def renew(host: Host) -> None:
    while True:
        (renewal,) = await host.node.keep_alive([7], stale_wait_deadline())
        assert renewal.ttl_ms
        await asyncio.sleep(1)


async def work(host: Host) -> None:
    while True:
        await host.node.propose(PUT, stale_wait_deadline())
        await asyncio.sleep(0.05)


async def read(host: Host) -> None:
    while True:
        await host.node.read(local=False, min_revision=0, deadline=stale_wait_deadline())
        await asyncio.sleep(0.05)


async def ending(client: Awaitable[None]) -> str:
    """Returns the reason of the error with which a client ends."""
    with pytest.raises(RequestError) as caught:
        await client
    return caught.value.reason


@pytest.mark.ci
@pytest.mark.parametrize("survive", [True, False], ids=["stalled", "reset"])
@pytest.mark.parametrize(("members", "break_s"), [(3, 3.7), (3, 5.0), (5, 6.0)])
def test_no_client_with_a_stale_wait_notices_a_total_break(
    members: int, break_s: float, survive: bool
) -> None:
    @in_ward(members)
    async def _(ward: Ward) -> None:
        hosts, shed = ward.hosts.running(), []
        assert not await write(ward.leader, SessionOpen(7, 15_000))
        await asyncio.sleep(0.5)
        for host in hosts:
            freshness = host.node.freshness
            freshness.on_change(lambda each=freshness: shed.append(each.stale_wait_over))
        clients = [h.life.spawn(client(h)) for h in hosts for client in (wait, renew, work, read)]
        await asyncio.sleep(0.3)
        pairs = list(itertools.permutations((host.peer.id for host in hosts), 2))
        for pair in pairs:
            ward.world.network.block(*pair)
        await asyncio.sleep(break_s)
        assert any(map(is_stale, hosts))
        for pair in pairs:
            ward.world.network.unblock(*pair, survive=survive)
        await ward.world.until(lambda: not any(map(is_stale, hosts)), 3 * ELECTION_S)
        await asyncio.sleep(0.5)
        assert not any(shed) and not [each for each in clients if each.done()]


@pytest.mark.ci
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("ttl_s", [9, 60])
def test_a_member_that_is_cut_off_alone_ends_its_waits_in_time(role: str, ttl_s: int) -> None:
    @in_ward(pause_s=1)
    async def _(ward: Ward) -> None:
        lone = ward.leader if role == "leader" else ward.followers[0]
        assert not await write(lone, SessionOpen(7, ttl_s * 1000))
        waiting, renewing = (lone.life.spawn(ending(client(lone))) for client in (wait, renew))
        await asyncio.sleep(0.5)
        ward.part([lone], [host for host in ward.hosts.running() if host is not lone])
        began, stale_wait_s = now(), STALE_S + STALE_WAIT_S
        assert await renewing == "NO_LEADER"
        assert now() - began == pytest.approx(min(ttl_s * 2 / 3, stale_wait_s), abs=ELECTION_S)
        assert ward.through.node.state.session(7) is not None
        assert await waiting == "NO_LEADER"
        assert now() - began == pytest.approx(stale_wait_s, abs=ELECTION_S)
        with pytest.raises(NotCurrent):
            await lone.life.spawn(wait(lone))


def test_a_member_that_learns_that_it_is_behind_has_no_stale_wait() -> None:
    @in_ward()
    async def _(ward: Ward) -> None:
        lone = ward.followers[0]
        clients = [lone.life.spawn(ending(client(lone))) for client in (wait, read, work)]
        ward.part([lone], [ward.leader])
        began = now()
        assert (await asyncio.gather(*clients))[:2] == ["BEHIND", "BEHIND"]
        assert now() - began < STALE_S + 3 * ELECTION_S
