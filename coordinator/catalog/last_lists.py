"""Begins and ends a stream of endpoints for a caller that accepts stale lists.

A member that is cut off from the majority can still send such a caller the last lists that it knows.

The member then ends the stream soon. It can't tell whether the other members have a majority, so the caller must go on
looking for a member that is current.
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
    """Brings the catalog up to date with a linearizable read, unless this member is cut off.

    Returns whether the lists are stale. Raises RequestError.
    """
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
    """Ends a stale stream by raising NotCurrent, after a pause, if its follower has returned all initial lists."""
    if follower.complete:
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                await node.freshness.changed()
        raise node.freshness.error()
