"""Opens and renews sessions on members in one process."""

from collections.abc import AsyncIterator, Sequence

import pytest

from coordinator.node.messages import Renewal
from coordinator.state.commands import SessionOpen
from coordinator.state.results import SessionResult
from tests.support.bus import Bus
from tests.support.waiting import soon

TTL_MS = 400


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    async with Bus() as bus:
        yield bus


def ttls(renewals: Sequence[Renewal]) -> list[int]:
    return [renewal.ttl_ms for renewal in renewals]


async def opened(bus: Bus, session_id: int, ttl_ms: int = TTL_MS, node: int = 1) -> int:
    outcome = await bus.nodes[node].propose(SessionOpen(session_id, ttl_ms), soon())
    assert isinstance(outcome.result, SessionResult)
    return session_id
