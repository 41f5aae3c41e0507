"""Long polls: requests that are answered when keys have changed, or after the time that the client allows."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple

from coordinator.errors import RequestError
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch
from coordinator.serving.feed import follow
from coordinator.state.commands import Selector
from coordinator.state.results import Code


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
) -> Polled:
    """Waits for a change of keys at revision `start` or later, for a client that needs every change.

    The wait runs inside the context `waiting`, which limits the number of waiting clients and can abort the wait.
    Raises RequestError, also if the changes were compacted before this member could read them.
    """
    with follow(node, selector, start) as feed, waiting:
        if changes := await feed.take(wait_s):
            return Polled(changes, changes[-1].revision)
        return Polled([], feed.seen or start - 1)


async def wait_for_news(
    node: Node,
    selector: Selector,
    start: int,
    wait_s: float,
    *,
    waiting: AbstractContextManager[None],
    is_news: Callable[[int], Awaitable[bool]],
    also: Sequence[Selector] = (),
) -> None:
    """Like `wait_for_change`, for a client that only needs the current state, so that a compaction is no error.

    `is_news` is called with a revision at which the keys may have changed, and returns whether the client's answer is
    different now; if not, the wait continues. `also` selects further keys; see `follow`.
    """
    loop = asyncio.get_running_loop()
    ends_at = loop.time() + wait_s
    with waiting:
        while True:
            try:
                with follow(node, selector, start, also=also) as feed:
                    while changes := await feed.take(ends_at - loop.time()):
                        if await is_news(changes[-1].revision) or loop.time() >= ends_at:
                            break
                return
            except RequestError as error:
                if error.reason != Code.COMPACTED.name:
                    raise
            start = node.state.revision + 1
            if await is_news(start - 1):
                return
