"""Tests the messages that watches get while they are idle, and while the member is overloaded."""

import asyncio

import pytest

from coordinator.api import watch
from coordinator.state.commands import Compact, Put, Write
from coordinator.work.scheduler import Scheduler
from coordinator_client.pb import common_pb2, watch_pb2
from tests.support.bus import Bus
from tests.support.waiting import soon

pytestmark = pytest.mark.virtual_clock

PERIOD_S = 10.0


class Wire:
    """A stream to the Watch service, without a server."""

    peer = "127.0.0.1:1"

    def __init__(self, node) -> None:
        self._requests = asyncio.Queue()
        self.receive = self._requests.get
        self.responses = []
        self.task = asyncio.create_task(watch.WatchService(node).watch(self))

    async def send(self, message) -> None:
        self.responses.append(watch_pb2.WatchResponse.FromString(message.SerializeToString()))

    def create(self, watch_id: int, **fields) -> None:
        create = watch_pb2.WatchCreate(
            watch_id=watch_id, selector=common_pb2.Selector(key=b"/idle"), **fields
        )
        self._requests.put_nowait(watch_pb2.WatchRequest(create=create))

    async def progress(self) -> dict[int, int]:
        """Returns the progress that is sent within the next period, by watch."""
        self.responses.clear()
        await asyncio.sleep(PERIOD_S)
        return {
            each.watch_id: each.progressed.revision
            for each in self.responses
            if each.HasField("progressed")
        }


async def test_sparse_progress_is_sent_only_when_resuming_needs_it(monkeypatch) -> None:
    monkeypatch.setattr(watch, "SPARSE_REVISIONS", 3)
    monkeypatch.setattr(watch, "SPARSE_S", 2.5 * PERIOD_S)
    async with Bus("a") as bus:
        (node,) = bus.nodes
        wire = Wire(node)
        wire.create(1, progress_notify=True)
        wire.create(2, progress_notify=True, progress_sparse=True)
        await asyncio.sleep(1)

        async def write(count: int) -> None:
            for _ in range(count):
                await node.propose(Write(Put(b"/other", b"")), soon())

        assert await wire.progress() == {1: 1}
        await write(3)
        assert await wire.progress() == {1: 4, 2: 4}
        await write(1)
        assert await wire.progress() == {1: 5}
        await node.propose(Compact(5), soon())
        assert await wire.progress() == {1: 5, 2: 5}
        await write(1)
        assert [(await wire.progress()).get(2) for _ in range(3)] == [None, None, 6]
        wire.task.cancel()


async def test_an_overloaded_member_refuses_new_watches_and_resumes_others(monkeypatch) -> None:
    monkeypatch.setattr(Scheduler, "retry_after_ms", lambda *_, reads: 1_500)
    async with Bus("a") as bus:
        bus.nodes[0].load.connections = lambda: 2_000
        wire = Wire(bus.nodes[0])
        wire.create(1)
        wire.create(2, start_revision=1)
        await asyncio.sleep(0.1)
        refused, created = wire.responses
        assert (refused.watch_id, refused.canceled.retry_after_ms) == (1, 1_500)
        assert (created.watch_id, created.HasField("created"), created.spread_ms) == (
            2,
            True,
            2_000,
        )
        wire.task.cancel()
