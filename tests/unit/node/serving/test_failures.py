"""Failures of the state machine are converted to errors."""

import pytest

from coordinator.errors import OutcomeUnknown, Status
from coordinator.node.serving.failures import error_of
from coordinator.state.results import Code, Failure


@pytest.mark.parametrize("code", list(Code))
def test_every_failure_has_a_status(code: Code) -> None:
    error = error_of(Failure(code, "why", 7))
    assert error.message == "why"
    if code is Code.REQUEST_FORGOTTEN:
        assert isinstance(error, OutcomeUnknown)
        assert error.details == {"session": "7"}
    elif code is Code.REQUEST_ACKNOWLEDGED:
        assert isinstance(error, OutcomeUnknown)
        assert error.details == {"session": "7", "acknowledged": "yes"}
    else:
        assert error.reason == code.name and isinstance(error.status, Status)
