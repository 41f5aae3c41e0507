"""Converts failures of the state machine to the errors that clients get, over any interface."""

from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.state.results import Code, Failure

_STATUS = {
    Code.COMPACTED: (Status.OUT_OF_RANGE, "compacted_revision"),
    Code.FUTURE_REVISION: (Status.OUT_OF_RANGE, "revision"),
    Code.SESSION_NOT_FOUND: (Status.NOT_FOUND, "session"),
    Code.SESSION_EXISTS: (Status.ALREADY_EXISTS, "session"),
    Code.DUPLICATE_KEY: (Status.INVALID_ARGUMENT, ""),
    Code.SEQUENCE_EXHAUSTED: (Status.RESOURCE_EXHAUSTED, ""),
    Code.REQUEST_WINDOW: (Status.RESOURCE_EXHAUSTED, ""),
    Code.REQUEST_REUSED: (Status.FAILED_PRECONDITION, "nonce"),
    Code.TOO_MUCH_WORK: (Status.RESOURCE_EXHAUSTED, ""),
    Code.KEY_NOT_FOUND: (Status.NOT_FOUND, ""),
    Code.UNDECODABLE: (Status.INTERNAL, ""),
    Code.PERMISSION_DENIED: (Status.PERMISSION_DENIED, ""),
    Code.USER_EXISTS: (Status.ALREADY_EXISTS, ""),
    Code.USER_NOT_FOUND: (Status.NOT_FOUND, ""),
    Code.TOKEN_EXISTS: (Status.ALREADY_EXISTS, ""),
    Code.TOKEN_NOT_FOUND: (Status.NOT_FOUND, ""),
    Code.ROLE_EXISTS: (Status.ALREADY_EXISTS, ""),
    Code.ROLE_NOT_FOUND: (Status.NOT_FOUND, ""),
    Code.ROLE_NOT_GRANTED: (Status.NOT_FOUND, ""),
    Code.PERMISSION_NOT_GRANTED: (Status.NOT_FOUND, ""),
    Code.ROOT_MISSING: (Status.FAILED_PRECONDITION, ""),
    Code.ROOT_ROLE_MISSING: (Status.FAILED_PRECONDITION, ""),
    Code.PASSWORD_CHANGED: (Status.FAILED_PRECONDITION, ""),
    Code.ROOT_PROTECTED: (Status.FAILED_PRECONDITION, ""),
    Code.SIGN_ON: (Status.FAILED_PRECONDITION, ""),
    Code.INVALID_NAME: (Status.INVALID_ARGUMENT, ""),
    Code.OLD_VERSION: (Status.FAILED_PRECONDITION, ""),
    Code.UNPROVEN: (Status.FAILED_PRECONDITION, ""),
    Code.UNFINISHED: (Status.INTERNAL, ""),
    Code.OUT_OF_ORDER: (Status.FAILED_PRECONDITION, ""),
    Code.ACCOUNTS_FULL: (Status.RESOURCE_EXHAUSTED, "limit"),
}


def error_of(failure: Failure) -> RequestError:
    """Returns the exception for a failure of the state machine."""
    if failure.code is Code.REQUEST_FORGOTTEN:
        # The entry `session` in the error's details tells the client that its session has ended. An OutcomeUnknown
        # without this entry means that the write may still be in progress, and that the client may send it again.
        return OutcomeUnknown(failure.message, {"session": str(failure.value)})
    if failure.code is Code.REQUEST_ACKNOWLEDGED:
        return OutcomeUnknown(
            failure.message, {"session": str(failure.value), "acknowledged": "yes"}
        )
    status, name = _STATUS[failure.code]
    details = {name: str(failure.value)} if name else {}
    return RequestError(status, failure.code.name, failure.message, details)


def unwrap[T](result: T | Failure) -> T:
    """Returns a result of the state machine. Raises RequestError if the result is a failure."""
    if isinstance(result, Failure):
        raise error_of(result)
    return result
