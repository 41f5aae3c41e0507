"""Tests which gRPC statuses count as a failure of the instance that was called."""

import grpc
import pytest

from coordinator_client._services.grpc_channels.outcomes import never_left, verdict

Code = grpc.StatusCode
REFUSED = (
    "failed to connect to all addresses; last error: UNKNOWN: ipv4:10.0.0.1:80: "
    "Failed to connect to remote host: Connection refused"
)


@pytest.mark.parametrize("code", list(Code))
def test_failures_are_those_of_the_instance(code: Code) -> None:
    failures = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL", "UNKNOWN", "DATA_LOSS"}
    expected = None if code is Code.CANCELLED else code.name not in failures
    assert verdict(code) is expected


def test_a_call_without_a_status_does_not_count() -> None:
    assert verdict(None) is None


def test_a_failing_serializer_is_not_a_failure_of_the_instance() -> None:
    assert verdict(Code.INTERNAL, "Exception serializing request!") is None
    assert verdict(Code.INTERNAL, "out of memory") is False


@pytest.mark.parametrize(
    ("code", "details", "target", "unsent"),
    [
        (Code.UNAVAILABLE, REFUSED, "10.0.0.1:80", True),
        (Code.UNAVAILABLE, REFUSED, "pay.example:80", True),
        (Code.UNAVAILABLE, REFUSED.replace("ipv4:10.0.0.1", "ipv6:%5B::1%5D"), "[::1]:80", True),
        # A server reports the failure of its own call.
        (Code.UNAVAILABLE, REFUSED, "10.0.0.2:80", False),
        (Code.UNAVAILABLE, REFUSED, "110.0.0.1:80", False),
        (Code.UNAVAILABLE, REFUSED, "pay.example:81", False),
        (Code.UNAVAILABLE, "Socket closed", "10.0.0.1:80", False),
        (Code.UNAVAILABLE, None, "10.0.0.1:80", False),
        (Code.INTERNAL, REFUSED, "10.0.0.1:80", False),
        (Code.OK, "", "10.0.0.1:80", False),
    ],
)
def test_unsent_calls_are_recognised(
    code: Code, details: str | None, target: str, unsent: bool
) -> None:
    assert never_left(code, details, target) is unsent
