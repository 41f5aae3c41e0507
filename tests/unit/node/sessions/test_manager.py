"""What members know and tell about sessions that have not ended."""

import asyncio

import pytest

from coordinator.state.commands import SessionOpen
from tests.support.bus import Bus
from tests.support.waiting import soon

pytestmark = pytest.mark.virtual_clock


@pytest.fixture
async def bus():
    """A cluster with the session 7, whose TTL is 9 s."""
    async with Bus() as bus:
        await bus.nodes[0].propose(SessionOpen(7, 9_000), soon())
        yield bus


async def test_each_member_hears_once_that_a_call_has_ended(bus):
    heard = [[] for _ in bus.nodes]
    for node, sessions in zip(bus.nodes, heard, strict=True):
        node.on_call_ended(sessions.append)
    bus.nodes[1].call_ended(7)
    await bus.settle()
    assert heard == [[7], [7], [7]]


async def test_a_member_that_has_just_renewed_a_session_may_be_stale_for_longer(bus):
    await bus.nodes[1].keep_alive([7], soon())
    assert 0 < bus.nodes[2].stale_wait_s(7) < bus.nodes[1].stale_wait_s(7) < 9
    assert bus.nodes[1].stale_wait_s(7, 8) == 0


async def test_a_session_is_overdue_from_a_missed_keep_alive_until_the_next(bus):
    overdue = bus.nodes[0]._sessions._expirer._deadlines.overdue
    await asyncio.sleep(3)
    assert overdue(7) is None and overdue(8) is None
    await asyncio.sleep(5)
    assert overdue(7).ttl_ms == 9_000
    await bus.nodes[1].keep_alive([7], soon())
    assert overdue(7) is None


async def test_a_keep_alive_that_does_not_reach_the_leader_is_sent_again(bus, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(bus, "send", lambda origin, member, payload: True)
        renewals = asyncio.ensure_future(bus.nodes[1].keep_alive([7], soon(8)))
        await asyncio.sleep(0.2)
        assert not renewals.done()
    assert [each.ttl_ms for each in await renewals] == [9_000]


async def test_a_session_is_overdue_as_soon_as_its_stream_breaks(bus):
    await bus.nodes[0].propose(SessionOpen(8, 9_000, disconnect_grace_ms=2_000), soon())
    bus.nodes[1].connection_lost({8: 1})
    await asyncio.sleep(0.2)
    assert bus.nodes[0]._sessions._expirer._deadlines.overdue(8) is not None
