"""Streams whose interceptor returns a plain generator. tests/clients has the test with OpenTelemetry's own."""

import grpc
import pytest

from coordinator_client import grpc_channel
from tests.support.waiting import wait_until
from tests.unit.client.services.grpc_channels.echoes import WAIT_S, Echo, View, failure_of, instance


class Observer(grpc.UnaryStreamClientInterceptor):
    def intercept_unary_stream(self, proceed, details, request):
        yield from proceed(details, request)


@pytest.mark.ci
def test_every_end_of_a_stream_ends_its_pick(monkeypatch):
    plain = grpc.insecure_channel
    monkeypatch.setattr(
        grpc, "insecure_channel", lambda *a, **k: grpc.intercept_channel(plain(*a, **k), Observer())
    )
    server = Echo("a")
    try:
        with grpc_channel(View(instance("a", server.port))) as channel:
            count = channel.unary_stream("/echo/Count")
            assert list(count(b"2")) == [b"a0", b"a1"]
            assert failure_of(lambda: next(count(b"no number"))).code() is grpc.StatusCode.UNKNOWN
            (subchannel,) = channel._table.subchannels
            canceled, dropped = count(b"1000000"), count(b"1000000")
            assert (next(canceled), next(dropped), subchannel.outstanding) == (b"a0", b"a0", 2)
            assert canceled.cancel() and subchannel.outstanding == 1
            assert failure_of(lambda: next(canceled)).code() is grpc.StatusCode.CANCELLED
            del dropped
            wait_until(lambda: not subchannel.outstanding, WAIT_S, lambda: "still outstanding")
    finally:
        server.stop()
