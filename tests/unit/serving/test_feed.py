"""Tests how a feed of key changes continues after the history was compacted."""

import asyncio

import pytest

from coordinator.errors import RequestError
from coordinator.serving.feed import Reload, follow, follow_prefix
from coordinator.settings.core import Limits
from coordinator.state.commands import Compact
from tests.support.bus import Bus
from tests.unit.node.puts import KEYS, keys_in, propose, put

SHORT_QUEUES = Limits(watch_backlog_batches_max=2)


async def lose_changes(node):
    await put(node, b"/a/1", b"/a/2", b"/a/3", b"/a/4")
    await propose(node, Compact(node.state.revision))


async def test_a_follower_reloads_after_compaction_and_goes_on():
    async with Bus("a", SHORT_QUEUES) as bus:
        node = bus.nodes[0]
        with follow_prefix(node, KEYS, snapshot=True) as follower:
            assert isinstance(await follower.next(), Reload)
            assert not (await follower.next()).kvs
            await lose_changes(node)
            assert follower.seen is None
            assert isinstance(await follower.next(), Reload)
            assert len((await follower.next()).kvs) == 4
            await put(node, b"/b", b"/a/5")
            assert keys_in(await follower.next()) == [b"/a/5"]
            assert follower.seen == node.state.revision
            assert node.watch_count == 1
        assert node.watch_count == 0


async def test_one_return_of_changed_stands_for_a_long_backlog():
    async with Bus("a", SHORT_QUEUES) as bus:
        node = bus.nodes[0]
        with follow_prefix(node, KEYS) as follower:
            await follower.changed()
            await put(node, *[b"/a/1"] * 300)
            await follower.changed()
            waiting = asyncio.create_task(follower.changed())
            await put(node, b"/b")
            await bus.settle()
            assert not waiting.done()
            await put(node, b"/a/2")
            await waiting


async def test_a_client_is_told_of_lost_changes():
    async with Bus("a", SHORT_QUEUES) as bus:
        node = bus.nodes[0]
        with follow(node, KEYS, node.state.revision + 1) as feed:
            await lose_changes(node)
            with pytest.raises(RequestError, match="is compacted"):
                await feed.take(5)


async def test_the_limit_of_watches_only_refuses_clients():
    async with Bus("a", Limits(watches_max=1)) as bus:
        node = bus.nodes[0]
        with follow(node, KEYS, 1), follow_prefix(node, KEYS) as follower:
            await follower.changed()
            with pytest.raises(RequestError, match="too many watches"):
                follow(node, KEYS, 1)
