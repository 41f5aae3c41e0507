"""The hierarchy of exceptions, and their status codes."""

import grpc

from coordinator.errors import (
    ConfigError,
    CoordinatorError,
    DamageError,
    FatalError,
    OutcomeUnknown,
    RequestError,
    Status,
)


def test_the_hierarchy() -> None:
    assert issubclass(DamageError, FatalError)
    assert issubclass(OutcomeUnknown, RequestError)
    for error in (ConfigError, FatalError, RequestError):
        assert issubclass(error, CoordinatorError)


def test_statuses_are_those_of_grpc() -> None:
    codes = {code.name: code.value[0] for code in grpc.StatusCode}
    assert {s.name: s.value for s in Status} == codes


def test_an_unknown_outcome_has_its_own_reason() -> None:
    error = OutcomeUnknown("who knows")
    assert error.status is Status.UNKNOWN and error.reason == "OUTCOME_UNKNOWN"
    assert str(error) == "who knows"
