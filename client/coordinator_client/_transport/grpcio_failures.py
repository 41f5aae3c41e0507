"""Converts the errors of grpcio, which tells only in their texts whether a call was sent."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from coordinator_client._transport.failures import NOT_ROUTED, Code, Failure, failure_from
from coordinator_common.unreached import read_grpcio

SEND_FAILED_PREFIX = "Internal error from Core"
"""How `grpc.aio` reports that it could not send because the stream had ended. The stream's status is not included."""
_STATUS_404 = "Received http2 header with status: 404"


def failure_from_grpcio(
    code: Code, message: str | None, trailing: Iterable[tuple[str, str | bytes]]
) -> Failure:
    """Returns the `Failure` for the status and the trailing metadata that grpcio reports."""
    failure = failure_from(code, message, trailing)
    if failure.reason:
        return failure
    if code is Code.INTERNAL and failure.message.startswith(SEND_FAILED_PREFIX):
        return Failure(Code.UNAVAILABLE, "the stream ended before a message was sent")
    if code is Code.UNIMPLEMENTED and failure.message.startswith(_STATUS_404):
        return NOT_ROUTED
    if code is Code.UNAVAILABLE:
        text, obstacle = read_grpcio(failure.message)
        return replace(failure, message=text, obstacle=obstacle)
    return failure


def failure_of(error: Any) -> Failure:
    """Returns the `Failure` for an exception of grpcio, which is both an RpcError and a Call."""
    trailing = [(str(key), value) for key, value in error.trailing_metadata() or ()]
    code = Code.__members__[error.code().name] if error.code() else Code.UNKNOWN
    return failure_from_grpcio(code, error.details(), trailing)
