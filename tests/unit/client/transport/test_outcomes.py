import base64

import pytest

from coordinator.errors import RequestError, Status
from coordinator.net.grpc.common import status_details
from coordinator_client._transport.failures import CallFailed, Code
from coordinator_client._transport.outcomes import (
    REFUSED,
    check_size,
    failure_of_reset,
    outcome_of,
    refusal,
)
from coordinator_common.http2 import Block, ErrorCode


def trailers(*fields: tuple[str, str]) -> Block:
    return Block(tuple((name.encode(), value.encode()) for name, value in fields))


def test_ok_is_no_failure() -> None:
    block = trailers(("grpc-status", "0"))
    assert outcome_of(block).failure is None
    assert outcome_of(block) is outcome_of(block), "parsed once"


def test_an_error_with_details() -> None:
    error = RequestError(Status.NOT_FOUND, "NO_INSTANCE", "nö", {"id": "a"})
    packed = base64.b64encode(status_details(error)).decode()
    for details in (packed, packed.rstrip("=")):
        failure = outcome_of(
            trailers(
                ("grpc-status", "5"),
                ("grpc-message", "n%C3%B6 100%"),
                ("grpc-status-details-bin", details),
            )
        ).failure
        assert failure is not None
        assert (failure.code, failure.message) == (Code.NOT_FOUND, "nö 100%")
        assert (failure.reason, failure.metadata) == ("NO_INSTANCE", {"id": "a"})


@pytest.mark.parametrize("status", ["", "x", "17", "-1", "٣", "0" * 300 + "5"])
def test_an_unknown_status(status: str) -> None:
    failure = outcome_of(trailers(("grpc-status", status), ("grpc-message", "a"))).failure
    assert failure is not None and (failure.code, failure.message) == (Code.UNKNOWN, "a")


@pytest.mark.parametrize("details", ["!", "A", "AAAA", "%"])
def test_details_that_can_not_be_read(details: str) -> None:
    block = trailers(("grpc-status", "14"), ("grpc-status-details-bin", details))
    failure = outcome_of(block).failure
    assert failure is not None and (failure.code, failure.reason) == (Code.UNAVAILABLE, "")


def test_no_status() -> None:
    failure = outcome_of(trailers(("a", "b"))).failure
    assert failure is not None and failure.code is Code.UNKNOWN


@pytest.mark.parametrize(
    ("status", "content_type", "code"),
    [
        (200, b"application/grpc+proto", None),
        (200, b"text/html", Code.UNKNOWN),
        (404, b"text/html", Code.UNIMPLEMENTED),
        (401, b"application/grpc", Code.UNAUTHENTICATED),
        (503, b"", Code.UNAVAILABLE),
        (302, b"", Code.UNKNOWN),
    ],
)
def test_responses_of_other_servers(status: int, content_type: bytes, code: Code | None) -> None:
    head = Block(((b":status", b"%d" % status), (b"content-type", content_type)), -1, status)
    found = refusal(head)
    assert (found and found.code) == code
    if code is not None:
        # The outcome is the same if the headers are the whole response.
        assert outcome_of(head).failure == found


def test_resets() -> None:
    assert failure_of_reset(ErrorCode.REFUSED_STREAM) is REFUSED
    assert REFUSED.surely_not_applied
    assert failure_of_reset(ErrorCode.CANCEL).code is Code.CANCELLED
    assert failure_of_reset(ErrorCode.ENHANCE_YOUR_CALM).code is Code.RESOURCE_EXHAUSTED
    assert failure_of_reset(0).code is failure_of_reset(999).code is Code.INTERNAL
    assert not failure_of_reset(ErrorCode.CANCEL).surely_not_applied


def test_a_request_that_is_too_large_is_not_sent() -> None:
    check_size(bytes(1 << 24))
    with pytest.raises(CallFailed) as raised:
        check_size(bytes((1 << 24) + 1))
    assert raised.value.failure.surely_not_applied
