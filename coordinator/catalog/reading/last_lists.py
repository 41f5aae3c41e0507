"""Begins and ends a stream of lists of a service's endpoints, for a caller that accepts stale lists.

A member that is cut off from the majority can still send such a caller the last lists that it knows.

The member then ends the stream soon. The other members may still form a majority and have newer lists, so the caller
must go on looking for a member that is up to date.
"""

import asyncio
from contextlib import suppress

from coordinator.catalog.interface import Services
from coordinator.catalog.reading import listing
from coordinator.catalog.reading.endpoints import EndpointFollower
from coordinator.errors import RequestError
from coordinator.node.interface import Node

LINGER_S = 1.0
"""How long a stream stays open after it has sent its stale lists.

A caller reconnects when its stream ends, so this pause limits how often the caller fetches the same lists.
"""


async def catch_up(node: Node, catalog: Services, deadline: float) -> bool:
    """Brings the catalog up to date with a linearizable read, unless this member is cut off.

    Returns True if the member is cut off, so that the catalog may be stale. Raises RequestError.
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
    """Ends a stream of stale lists once all initial lists are sent, by raising NotCurrent after a pause.

    `follower` is the stream's subscription to the lists. Does nothing while it still has initial lists to return.
    """
    if follower.complete:
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                await node.freshness.changed()
        raise node.freshness.error()
