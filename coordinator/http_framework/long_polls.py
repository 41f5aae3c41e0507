"""Long polls: requests that are answered when keys have changed, or after the time that the client allows."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from typing import NamedTuple

from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch
from coordinator.node.serving.feed import follow
from coordinator.state.commands import Selector


class Polled(NamedTuple):
    """How a long poll ended."""

    changes: list[MatchedBatch]
    """The changes that ended the poll. The list is empty if the poll timed out."""
    revision: int
    """The last revision that the poll has checked for changes."""


async def wait_for_change(
    node: Node,
    selector: Selector,
    start: int,
    wait_s: float,
    *,
    waiting: AbstractContextManager[None],
    is_news: Callable[[int], Awaitable[bool]] | None = None,
) -> Polled:
    """Waits for a change of keys at revision `start` or later. Raises RequestError.

    The wait runs inside the context `waiting`, which limits the number of waiting clients and can abort the wait.
    `is_news` is called with the revision of a change, and returns whether the client's answer is different now; if not,
    the wait continues. Without `is_news`, every change ends the wait.
    """
    loop = asyncio.get_running_loop()
    ends_at, revision = loop.time() + wait_s, start - 1
    with follow(node, selector, start) as feed, waiting:
        while changes := await feed.take(ends_at - loop.time()):
            revision = changes[-1].revision
            if is_news is None or await is_news(revision):
                return Polled(changes, revision)
            if loop.time() >= ends_at:
                break
        return Polled([], feed.seen or revision)
