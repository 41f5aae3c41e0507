"""A long poll ends when a relevant change happens or its timeout passes."""

import asyncio
from contextlib import nullcontext

from coordinator.http_framework.long_polls import wait_for_change
from tests.support.bus import Bus
from tests.unit.node.writes import KEYS, keys_in, put


async def test_changes_that_are_no_news_do_not_end_the_wait():
    async with Bus("a") as bus:
        node = bus.nodes[0]

        async def is_news(revision):
            return node.state.get(b"/a/2") is not None

        start = node.state.revision + 1
        poll = asyncio.create_task(
            wait_for_change(node, KEYS, start, 60, waiting=nullcontext(), is_news=is_news)
        )
        await put(node, b"/a/1")
        await bus.settle()
        assert not poll.done()
        await put(node, b"/a/2")
        changes, revision = await poll
        assert (keys_in(changes), revision) == ([b"/a/2"], node.state.revision)
        assert node.watch_count == 0


async def test_a_poll_without_changes_returns_how_far_it_has_seen():
    async with Bus("a") as bus:
        node = bus.nodes[0]
        start = node.state.revision + 1
        await put(node, b"/b", b"/c")
        polled = await wait_for_change(node, KEYS, start, 0, waiting=nullcontext())
        assert polled == ([], node.state.revision)
