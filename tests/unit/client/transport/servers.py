"""The servers that the tests of this folder share."""

from typing import Any

from coordinator_client._model import calls
from coordinator_client._transport import pipelining
from coordinator_client.pb import common_pb2, watch_pb2
from coordinator_client.pb import pipeline_pb2 as pb
from tests.support.waiting import idle
from tests.unit.client.scripted import Context, Scripted


def create(revision: int) -> watch_pb2.WatchRequest:
    selector = common_pb2.Selector(key=b"/a")
    return watch_pb2.WatchRequest(
        create=watch_pb2.WatchCreate(selector=selector, start_revision=revision)
    )


class Flood:
    """Sends large messages as fast as the reader allows."""

    def __init__(self) -> None:
        self.sent = 0

    async def serve(self, context: Context) -> None:
        while True:
            created = watch_pb2.WatchCreated(start_revision=self.sent)
            canceled = watch_pb2.WatchResponse(
                canceled=watch_pb2.WatchCanceled(message="x" * 100_000)
            )
            await context.write(watch_pb2.WatchResponse(created=created, grouped=[canceled]))
            self.sent += 1

    async def wait_until_it_stands(self) -> None:
        """Waits until the sender is blocked, which must happen after a few messages."""
        before = -1
        while before != self.sent:
            before = self.sent
            await idle(0.1)
        assert before < 150


RUN: calls.Method[pb.PipelineRequest, pb.PipelineResponse] = calls.Method(
    pipelining.PATH, pb.PipelineRequest, pb.PipelineResponse
)


def serve(server: Scripted, run: Any) -> None:
    server.pipelines = False
    server.on_stream(RUN, run)
