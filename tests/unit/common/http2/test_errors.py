"""The exceptions for protocol errors of clients."""

from coordinator_common.http2 import ErrorCode
from coordinator_common.http2.errors import (
    ConnectionFailure,
    HeaderListTooLarge,
    Http2Error,
    Malformed,
)


def test_tree() -> None:
    failure = ConnectionFailure(ErrorCode.CANCEL, "why")
    assert (failure.code, failure.reason, str(failure)) == (8, "why", "why")
    assert all(
        issubclass(kind, Http2Error) for kind in (ConnectionFailure, Malformed, HeaderListTooLarge)
    )
