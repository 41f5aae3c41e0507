"""How a stream of endpoints begins and ends for a caller who accepts the last lists of a member that is cut off.

Such a stream is short. The member can't tell whether the others have a majority, so the caller must go on looking.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from coordinator.catalog import listing
from coordinator.catalog.endpoints import EndpointFollower
from coordinator.catalog.interface import Services
from coordinator.errors import RequestError
from coordinator.node.interface import Node

LINGER_S = 1.0
"""How long a stream stays open after its stale lists. This limits how often a caller's loop fetches them."""


async def catch_up(node: Node, catalog: Services, deadline: float) -> bool:
    """Reads linearizably, unless this member is cut off; returns whether the lists are stale. Raises RequestError."""
    try:
        with node.freshness.required():
            await listing.catch_up(node, catalog, deadline, local=False)
    except RequestError:
        if not node.freshness.offers_last_state():
            raise
        await listing.catch_up(node, catalog, deadline, local=True)
        return True
    return False


async def end_if_sent(node: Node, follower: EndpointFollower) -> None:
    """Raises NotCurrent, after a pause, if the follower of a stale stream has had all its lists."""
    if follower.complete:
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                await node.freshness.changed()
        raise node.freshness.error()
