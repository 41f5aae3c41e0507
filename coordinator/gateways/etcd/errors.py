"""The errors of etcd's API. Clients match their status codes and texts, so both must be exactly those of etcd.

etcd defines these errors in the package `rpctypes` of its client library. Our exceptions also have the attributes
`reason` and `details`, which etcd's errors lack.
"""

from collections.abc import Callable

from coordinator.errors import RequestError, Status
from coordinator.state.results import Code, Failure, Outcome, Result


class EtcdError(RequestError):
    """An error of etcd's API."""

    def __init__(self, status: Status, text: str, reason: str = "ETCD") -> None:
        super().__init__(status, reason, f"etcdserver: {text}")
        self.text = text


def empty_key() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "key is not provided")


def key_not_found() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "key not found")


def value_provided() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "value is provided")


def lease_provided() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "lease is provided")


def too_many_ops() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "too many operations in txn request")


def duplicate_key() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "duplicate key given in txn request")


def request_too_large() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "request is too large")


def lease_not_found() -> EtcdError:
    return EtcdError(Status.NOT_FOUND, "requested lease not found")


def lease_exists() -> EtcdError:
    return EtcdError(Status.FAILED_PRECONDITION, "lease already exists")


def lease_ttl_too_large() -> EtcdError:
    return EtcdError(Status.OUT_OF_RANGE, "too large lease TTL")


def compacted() -> EtcdError:
    return EtcdError(Status.OUT_OF_RANGE, "mvcc: required revision has been compacted")


def future_revision() -> EtcdError:
    return EtcdError(Status.OUT_OF_RANGE, "mvcc: required revision is a future revision")


def not_streamed(what: str) -> RequestError:
    # etcd sends this error without the prefix that its other errors have.
    return RequestError(Status.UNIMPLEMENTED, "ETCD", f"RangeStream does not support {what}")


def no_space() -> EtcdError:
    return EtcdError(Status.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")


def corrupt() -> EtcdError:
    return EtcdError(Status.DATA_LOSS, "corrupt cluster")


def not_capable() -> EtcdError:
    return EtcdError(Status.UNAVAILABLE, "not capable")


def too_many_requests() -> EtcdError:
    return EtcdError(Status.RESOURCE_EXHAUSTED, "too many requests")


def no_leader() -> EtcdError:
    return EtcdError(Status.UNAVAILABLE, "no leader")


def timed_out() -> EtcdError:
    return EtcdError(Status.UNAVAILABLE, "request timed out")


def stopped() -> EtcdError:
    return EtcdError(Status.UNAVAILABLE, "server stopped")


def permission_denied() -> EtcdError:
    return EtcdError(Status.PERMISSION_DENIED, "permission denied", "PERMISSION_DENIED")


def no_user() -> EtcdError:
    return EtcdError(Status.INVALID_ARGUMENT, "user name is empty")


def invalid_token() -> EtcdError:
    return EtcdError(Status.UNAUTHENTICATED, "invalid auth token")


def user_not_found() -> EtcdError:
    return EtcdError(Status.FAILED_PRECONDITION, "user name not found")


def role_not_found() -> EtcdError:
    return EtcdError(Status.FAILED_PRECONDITION, "role name not found")


def _failed_precondition(text: str) -> Callable[[], EtcdError]:
    return lambda: EtcdError(Status.FAILED_PRECONDITION, text)


def not_leader() -> EtcdError:
    return EtcdError(Status.FAILED_PRECONDITION, "not leader")


_FAILURES = {
    Code.COMPACTED: compacted,
    Code.FUTURE_REVISION: future_revision,
    Code.SESSION_NOT_FOUND: lease_not_found,
    Code.SESSION_EXISTS: lease_exists,
    Code.DUPLICATE_KEY: duplicate_key,
    Code.KEY_NOT_FOUND: key_not_found,
    Code.PERMISSION_DENIED: permission_denied,
    Code.USER_NOT_FOUND: user_not_found,
    Code.ROLE_NOT_FOUND: role_not_found,
    Code.USER_EXISTS: _failed_precondition("user name already exists"),
    Code.ROLE_EXISTS: _failed_precondition("role name already exists"),
    Code.ROLE_NOT_GRANTED: _failed_precondition("role is not granted to the user"),
    Code.PERMISSION_NOT_GRANTED: _failed_precondition("permission is not granted to the role"),
    Code.ROOT_MISSING: _failed_precondition("root user does not exist"),
    Code.ROOT_ROLE_MISSING: _failed_precondition("root user does not have root role"),
    Code.ROOT_PROTECTED: lambda: EtcdError(Status.INVALID_ARGUMENT, "invalid auth management"),
    Code.INVALID_NAME: no_user,
}


def bad_transferee() -> EtcdError:
    return EtcdError(Status.FAILED_PRECONDITION, "bad leader transferee")


def error(failure: Failure) -> RequestError:
    """Returns the exception for a failure of the state machine."""
    make = _FAILURES.get(failure.code)
    if make is not None:
        return make()
    if failure.code is Code.SIGN_ON:
        return EtcdError(Status.FAILED_PRECONDITION, failure.message, failure.code.name)
    return EtcdError(Status.RESOURCE_EXHAUSTED, failure.message, failure.code.name)


def outcome_unknown() -> EtcdError:
    return EtcdError(
        Status.UNAVAILABLE,
        "request timed out, possibly due to previous leader failure",
        "OUTCOME_UNKNOWN",
    )


_REASONS = {
    "NO_LEADER": timed_out,
    "BEHIND": timed_out,
    "STOPPING": stopped,
    "SPACE_QUOTA": no_space,
    "CORRUPT": corrupt,
    "TOO_MANY_PROPOSALS": too_many_requests,
    "OUTCOME_UNKNOWN": outcome_unknown,
    "PERMISSION_DENIED": permission_denied,
    "LOGIN_REQUIRED": no_user,
    "INVALID_TOKEN": invalid_token,
    "LOGIN_FAILED": lambda: EtcdError(
        Status.INVALID_ARGUMENT, "authentication failed, invalid user ID or password"
    ),
    "AUTHENTICATION_OFF": _failed_precondition("authentication is not enabled"),
    "TOO_MANY_LOGINS": too_many_requests,
}


def result_of(outcome: Outcome) -> Result:
    """Returns the result of a command. Raises EtcdError if it is a failure."""
    if isinstance(outcome.result, Failure):
        raise error(outcome.result)
    return outcome.result


def translate(error: RequestError) -> RequestError:
    """Returns etcd's error for an error of the node."""
    if isinstance(error, EtcdError):
        return error
    if error.reason == "REPLY_TOO_LARGE":
        return EtcdError(error.status, error.message, error.reason)
    make = _REASONS.get(error.reason)
    return error if make is None else make()
