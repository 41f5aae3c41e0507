"""A stream of grpc.aio reports the node's status even if a write fails at the same time."""

import pytest

from coordinator.net.grpc.front.connection import OVERLOADED, FrontConnection
from coordinator.net.grpc.front.server import FrontServer
from coordinator.settings.core import Limits
from coordinator_client._model import calls
from coordinator_client._transport import grpcio_async
from coordinator_client._transport.failures import CallFailed, is_busy
from coordinator_client._transport.link_async import Link
from coordinator_client.pb import watch_pb2
from tests.support.ports import find_free_ports

WAIT_S = 10


@pytest.mark.ci
@pytest.mark.parametrize("write_fails_first", [False, True])
async def test_a_failed_write_does_not_hide_why_a_stream_was_refused(
    monkeypatch, write_fails_first: bool
) -> None:
    def refuse(self, event, now: float) -> None:
        self.refuse(event.stream_id, OVERLOADED)

    monkeypatch.setattr(FrontConnection, "_start_call", refuse)
    monkeypatch.setattr(grpcio_async, "STATUS_WAIT_S", WAIT_S)
    server, endpoint = FrontServer([], Limits()), f"127.0.0.1:{find_free_ports(1)[0]}"
    server.bind(endpoint)
    await server.start()
    link = Link(endpoint, transport="grpcio")
    try:
        for _ in range(100):  # Repeat, because not every refusal coincides with a write.
            stream = link.open_stream(calls.WATCH)
            for _ in range(20):
                stream.send(watch_pb2.WatchRequest())
            if write_fails_first:  # This order is rare, so the test does what grpc.aio does then.
                stream._stream._call._cython_call.set_internal_error("a write failed")
            with pytest.raises(CallFailed) as failed:
                await stream.next(WAIT_S)
            assert is_busy(failed.value.failure)
    finally:
        await link.close()
        await server.stop(0)
