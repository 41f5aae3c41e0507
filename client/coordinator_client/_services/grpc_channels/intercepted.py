"""Streams of responses on blocking sub-channels that an instrumentation has wrapped in interceptors.

An interceptor may return a plain iterator in place of grpcio's call. A balanced channel needs the call, to learn when
and how it ends, and to cancel it.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Self

import grpc

from coordinator_client._process.handover import detach
from coordinator_client._services.grpc_channels.failed_call import CANCELED, FailedCall


def hides_unary_stream(channel: object) -> bool:
    """Returns whether this is a channel of OpenTelemetry, which returns the call of every kind but `unary_stream`.

    There, such a call is made as a `stream_stream` with one request, which looks the same to the server.
    """
    return type(channel).__module__.startswith("opentelemetry.")


class PlainStream:
    """The responses that another interceptor has returned. Only reading them shows how their call ends."""

    def __init__(
        self, responses: Iterator[Any], report: Callable[[grpc.StatusCode, str], None]
    ) -> None:
        self._responses = responses
        self._report: Callable[[grpc.StatusCode, str], None] | None = report

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        try:
            return next(self._responses)
        except StopIteration:
            self._end(grpc.StatusCode.OK, "")
            raise
        except grpc.RpcError as error:
            self._end(error.code(), error.details() or "")
            raise

    def cancel(self) -> bool:
        """Drops the iterator, which makes grpcio cancel the call as soon as no thread is waiting for a response."""
        if self._report is None:
            return False
        self._responses = FailedCall(grpc.StatusCode.CANCELLED, CANCELED)
        self._end(grpc.StatusCode.CANCELLED, CANCELED)
        return True

    def _end(self, code: grpc.StatusCode, details: str) -> None:
        report, self._report = self._report, None
        if report is not None:
            report(code, details)

    def __del__(self) -> None:
        # The garbage collector may have interrupted code that holds the locks which the report needs.
        if self._report is not None:
            detach(partial(self._report, grpc.StatusCode.CANCELLED, CANCELED))
