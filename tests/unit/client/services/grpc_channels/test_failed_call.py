"""The object for a failed call implements the same interfaces as grpcio's call objects."""

from collections.abc import Callable
from copy import deepcopy

import grpc
import pytest

from coordinator_client import aio, grpc_channel
from coordinator_client._services.grpc_channels.failed_call import FailedCall
from tests.unit.client.services.grpc_channels.echoes import (
    SAY,
    AioView,
    View,
    aio_failure_of,
    failure_of,
)


def test_it_is_an_error_a_call_a_future_and_a_stream() -> None:
    failed = FailedCall(grpc.StatusCode.UNAVAILABLE, "nobody there")
    assert isinstance(failed, grpc.RpcError)
    assert isinstance(failed, grpc.Call)
    assert isinstance(failed, grpc.Future)
    assert (failed.code(), failed.details()) == (grpc.StatusCode.UNAVAILABLE, "nobody there")
    assert str(failed) == failed.debug_error_string() == "UNAVAILABLE: nobody there"
    assert (failed.initial_metadata(), failed.trailing_metadata()) == ((), ())
    assert failed.done()
    assert not (failed.running() or failed.is_active() or failed.cancel() or failed.cancelled())
    assert not failed.add_callback(lambda: None)
    assert failed.exception() is failed
    assert failed.time_remaining() == 0
    uses: list[Callable[[], object]] = [failed.result, lambda: next(iter(failed))]
    for use in uses:
        with pytest.raises(FailedCall) as raised:
            use()
        assert raised.value is failed
    assert failed.traceback() is not None
    reported: list[object] = []
    failed.add_done_callback(reported.append)
    assert reported == [failed]


def test_a_call_on_a_closed_channel_is_canceled() -> None:
    assert FailedCall(grpc.StatusCode.CANCELLED, "Channel closed!").cancelled()


async def test_the_errors_of_both_channels_survive_pickling() -> None:
    with grpc_channel(View()) as channel:
        errors = [failure_of(lambda: channel.unary_unary(SAY)(b""))]
    async with aio.grpc_channel(AioView()) as awaited:
        errors.append(await aio_failure_of(awaited.unary_unary(SAY)(b"")))
    for error in errors:
        copy = deepcopy(error)  # This takes an object apart and rebuilds it as pickle does.
        assert (type(copy), str(copy)) == (type(error), str(error))
        assert (copy.code(), copy.details()) == (grpc.StatusCode.UNAVAILABLE, error.details())
