"""Converts failed calls to exceptions, and decides when a call may be sent again. Does no input or output.

A numbered write carries a sequence number within a session of the client, the request session. The cluster keeps the
result of each number, so a write that is sent again under the same number is applied only once.
"""

import enum
import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from google.protobuf.message import DecodeError
from google.rpc import error_details_pb2, status_pb2

from coordinator_client import errors
from coordinator_client._transport.ttl_errors import in_seconds
from coordinator_common.pickling import PicklableError
from coordinator_common.refusals import BUSY_REASONS, LOCKS_WAIT, Kind, kind_of
from coordinator_common.statuses import Status
from coordinator_common.unreached import IF_CUT_OFF, Obstacle

DOMAIN = "coordinator"
DETAILS_KEY = "grpc-status-details-bin"

Code = Status
CODES = {code.value: code for code in Code}
"""The status codes, by their numbers."""

# The prefixes of gRPC's error messages for a request that was too large for the server.
TOO_LARGE_PREFIXES = ("CLIENT: Sent message larger", "SERVER: Received message larger")

# How a gRPC server in Go says that it lacks a whole service.
_UNKNOWN_SERVICE = "unknown service "

TLS_MISMATCH = "TLS_MISMATCH"
"""The `Failure.reason` that says that a node will never accept this program's TLS settings."""

# Status codes that a server uses only for requests that changed nothing.
_REFUSALS = frozenset(
    {
        Code.INVALID_ARGUMENT,
        Code.NOT_FOUND,
        Code.ALREADY_EXISTS,
        Code.PERMISSION_DENIED,
        Code.FAILED_PRECONDITION,
        Code.OUT_OF_RANGE,
        Code.UNIMPLEMENTED,
        Code.UNAUTHENTICATED,
    }
)
# Status codes that are caused by the node or the network, not by the request.
_TROUBLES = frozenset(
    {
        Code.UNAVAILABLE,
        Code.DEADLINE_EXCEEDED,
        Code.CANCELLED,
        Code.ABORTED,
    }
)
# Status codes of a server with a defect, which another server may not have.
_DEFECTS = frozenset({Code.UNKNOWN, Code.INTERNAL, Code.DATA_LOSS})
DEFECT_ATTEMPTS_MAX = 3
NODE_TIMEOUT_S_MIN = 1.0
RETRY_TIME_S_MIN = 0.05
"""The least time that must be left for a call to be sent again.

With less time, the deadline could pass while the client connects. A write would then end with an unknown outcome,
although no node was there to receive it.
"""

_BY_REASON: dict[str, type[errors.RequestRefused]] = {
    "FUTURE_REVISION": errors.FutureRevision,
    "SESSION_NOT_FOUND": errors.SessionNotFound,
    "SESSION_EXISTS": errors.SessionExists,
    "CLUSTER_MISMATCH": errors.ClusterMismatch,
}
OVERLOADED = "OVERLOADED"
"""The reason with which a node refuses calls while it has too much queued work."""
_BY_CODE: dict[Code, type[errors.RequestRefused]] = {
    Code.INVALID_ARGUMENT: errors.InvalidArgument,
    Code.NOT_FOUND: errors.NotFound,
    Code.ALREADY_EXISTS: errors.AlreadyExists,
    Code.RESOURCE_EXHAUSTED: errors.LimitExceeded,
    Code.PERMISSION_DENIED: errors.PermissionDenied,
    Code.UNAUTHENTICATED: errors.LoginFailed,
}


class GivenUp(enum.Enum):
    """Why the client itself has ended a call or a stream."""

    CANCELED = enum.auto()
    UNANSWERED = enum.auto()


@dataclass(frozen=True)
class Failure:
    """Why a call or a stream failed."""

    code: Code
    message: str = ""
    reason: str = ""
    """The reason code in the status's `ErrorInfo` (AIP-193), if its domain is `DOMAIN`; otherwise empty."""
    metadata: Mapping[str, str] = field(default_factory=dict)
    obstacle: Obstacle | None = None
    """What has kept the call from every node; None if a node may have received it."""
    given_up: GivenUp | None = None

    @property
    def kind(self) -> Kind | None:
        """The kind of a refusal at a limit; None for any other failure."""
        limited = self.code is Code.RESOURCE_EXHAUSTED or self.reason in BUSY_REASONS
        return kind_of(self.message, self.reason) if limited else None

    @property
    def surely_applied(self) -> bool:
        """Whether the request was applied although the call failed."""
        return self.metadata.get("applied") == "yes"

    @property
    def surely_not_applied(self) -> bool:
        """Whether a write with this failure was certainly not applied, and will not be."""
        if self.surely_applied:
            return False
        if self.obstacle or self.metadata.get("applied") == "no" or self.code in _REFUSALS:
            return True
        if self.reason == LOCKS_WAIT:
            return True
        if self.code is Code.RESOURCE_EXHAUSTED:
            if self.kind is Kind.NODE:  # A node refuses a stream before it reads any call from it.
                return True
            return bool(self.reason) or self.message.startswith(TOO_LARGE_PREFIXES)
        return False


CANCELED = Failure(Code.CANCELLED, "canceled by this client", given_up=GivenUp.CANCELED)
UNANSWERED = Failure(Code.UNAVAILABLE, "the node does not answer", given_up=GivenUp.UNANSWERED)
LATE = Failure(Code.DEADLINE_EXCEEDED, "Deadline Exceeded")
"""The failure of a call without an answer. Nodes and grpcio use the same words when they give no further reason."""
NOT_ROUTED = Failure(
    Code.UNIMPLEMENTED, "it answers with HTTP status 404", obstacle=Obstacle.NO_ROUTE
)


TRICKLING = Failure(Code.UNAVAILABLE, "the link to the node is so slow that changes arrive late")
SLOW_LINK = Failure(
    Code.DEADLINE_EXCEEDED,
    "the timeout passed while large messages were still under way to or from the node: the network is slow, so raise "
    "the timeout, or transfer less at once",
)


def late(flowed_s: float, timeout_s: float) -> Failure:
    """Returns the failure of a call whose time is up. Large messages were under way for `flowed_s` of that time."""
    return SLOW_LINK if flowed_s > timeout_s / 2 else LATE


class CallFailed(PicklableError):
    """A call failed or a stream ended. Only used inside of the client; users get a CoordinatorError."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure.message)
        self.failure = failure


def failure_from(
    code: Code, message: str | None, trailing: Iterable[tuple[str, str | bytes]]
) -> Failure:
    """Returns the `Failure` for a gRPC status and its trailing metadata. Malformed metadata is ignored."""
    for key, value in trailing:
        if key == DETAILS_KEY and isinstance(value, bytes):
            found = _error_info(value)
            if found is not None:
                return Failure(code, message or "", found.reason, dict(found.metadata))
    return Failure(code, message or "")


def _error_info(packed: bytes) -> error_details_pb2.ErrorInfo | None:
    try:
        for detail in status_pb2.Status.FromString(packed).details:
            found = error_details_pb2.ErrorInfo()
            if detail.Unpack(found) and found.domain == DOMAIN:
                return found
    except DecodeError:
        pass
    return None


def is_busy(failure: Failure) -> bool:
    """Whether the node works, but can't take the request now."""
    return failure.kind in (Kind.BUSY, Kind.NODE) or failure.reason == _WINDOW_REASON


def is_harmless(failure: Failure, timeout_s: float) -> bool:
    """Whether a node that is not broken may cause this failure: it stops, is busy, or had too little time."""
    if failure is SLOW_LINK:
        return True
    if failure.code is Code.DEADLINE_EXCEEDED and 0 < timeout_s < NODE_TIMEOUT_S_MIN:
        return True
    stops = failure.reason == "STOPPING" or failure.obstacle is Obstacle.CLOSING
    return stops or is_busy(failure)


def most_helpful(earlier: Failure | None, last: Failure) -> Failure:
    """Returns which failure to report.

    A node's report that it has no leader or is not set up explains more than a later failure to connect to another
    node.
    """
    if last.obstacle and earlier and earlier.reason in ("NO_LEADER", "NOT_SET_UP"):
        return earlier
    return last


def with_subject(failure: Failure, endpoints: Sequence[str], timeout_s: float) -> Failure:
    """Returns the failure of a call that has waited for these endpoints for `timeout_s`. A bare timeout names them."""
    if not _is_bare_timeout(failure):
        return failure
    return replace(failure, message=f"no answer from {', '.join(endpoints)} within {timeout_s:g} s")


def with_next_step(failure: Failure, endpoints: Sequence[str], timeout_s: float) -> Failure:
    """Does what `with_subject` does, and adds advice if no node has given a reason."""
    if _is_bare_timeout(failure):
        advice = "`coordctl doctor` looks for the cause"
    elif failure.obstacle is Obstacle.UNREACHABLE:
        advice = f"start the cluster, or correct the endpoints ({', '.join(endpoints)})"
    elif failure.obstacle is Obstacle.CUT_OFF:
        advice = IF_CUT_OFF
    else:
        return failure
    failure = with_subject(failure, endpoints, timeout_s)
    return replace(failure, message=f"{failure.message}; {advice}")


def _is_bare_timeout(failure: Failure) -> bool:
    return failure.code is LATE.code and failure.message == LATE.message


class Decision(enum.Enum):
    """What to do after a failed call."""

    RAISE = "raise"
    """Raise the error: the request caused it, so every node would answer the same."""
    RETRY = "retry"
    """Try other nodes until the deadline, or until a `Detour` has found that none has room."""
    RETRY_FEW = "retry few"
    """Try other nodes, but make at most DEFECT_ATTEMPTS_MAX attempts, because the request may cause the failure."""
    LEAVE = "leave"
    """Raise the error, and use another node from now on."""


def decide(failure: Failure, *, safe: bool) -> Decision:
    """Returns what to do after a failed call. `safe` means that it does no harm if the call is applied twice."""
    again = safe or failure.surely_not_applied
    if failure.surely_applied or failure.reason == LOCKS_WAIT:
        return Decision.RAISE
    if failure.kind in (Kind.BUSY, Kind.NODE) and again:
        return Decision.RETRY
    if failure.code in _TROUBLES:
        return Decision.RETRY if again else Decision.LEAVE
    if failure.code in _DEFECTS and failure.reason != "OUTCOME_UNKNOWN":
        return Decision.RETRY_FEW if again else Decision.LEAVE
    if failure.reason == "OUTCOME_UNKNOWN" and safe:
        return Decision.RETRY
    return Decision.RAISE


def error_of(failure: Failure, *, safe: bool) -> errors.CoordinatorError:
    """Returns the exception for a failed call. `safe` means that it does not matter whether the call was applied."""
    if failure.surely_applied:
        return errors.ReplyTooLarge(failure.message)
    if not safe and not failure.surely_not_applied:
        return errors.OutcomeUnknown(
            f"the write may or may not have been applied: {failure.message or failure.code.name}"
        )
    message = failure.message or failure.code.name
    if failure.reason == LOCKS_WAIT:
        return errors.RequestRefused(message, failure.reason, failure.metadata)
    late = failure.code is Code.DEADLINE_EXCEEDED or failure.reason == "OUTCOME_UNKNOWN"
    if late and safe:
        return errors.DeadlineExceeded(message)
    if failure.code in _TROUBLES or failure.kind is Kind.BUSY:
        if failure.reason == TLS_MISMATCH:
            return errors.TlsMismatch(message)
        return errors.Unavailable(message)
    if failure.reason == "COMPACTED":
        return errors.Compacted(
            message, _number(failure.metadata), failure.reason, failure.metadata
        )
    if failure.code is Code.UNIMPLEMENTED and not failure.reason:
        return errors.RequestRefused(_unknown_call(failure), "OLD_VERSION")
    kind = _BY_REASON.get(failure.reason) or _BY_CODE.get(failure.code)
    if kind is None and failure.code not in _REFUSALS:
        return errors.CoordinatorError(f"{failure.code.name}: {message}")
    message = in_seconds(message, failure.metadata)
    return (kind or errors.RequestRefused)(message, failure.reason, failure.metadata)


def _unknown_call(failure: Failure) -> str:
    """Returns the error text for a server that lacks a method.

    The server may be an old Coordinator node or another product. Only the wording of its answer can tell them apart.
    """
    message = failure.message or failure.code.name
    if failure.obstacle is Obstacle.NO_ROUTE or message.startswith(_UNKNOWN_SERVICE):
        return (
            f"the server is not a Coordinator node ({message}): check the endpoints; etcd, for one, has the same "
            "default port"
        )
    return (
        f"the server does not know this call ({message}): it is not a Coordinator node, or its release lacks the "
        "call"
    )


# --- numbered writes ------------------------------------------------------------------------------

# The refusals that the state machine keeps as the result of a write's number. Every attempt gets the same one, so none
# was applied. The tests of this module compare the list with the server's codes.
_FINAL_REASONS = frozenset(
    {
        "COMPACTED",
        "DUPLICATE_KEY",
        "FUTURE_REVISION",
        "KEY_NOT_FOUND",
        "SEQUENCE_EXHAUSTED",
        "SESSION_NOT_FOUND",
        "TOO_MUCH_WORK",
    }
)
_WINDOW_REASON = "REQUEST_WINDOW"
_REUSED_REASON = "REQUEST_REUSED"
"""The `Failure.reason` for a write whose number another write has used.

No attempt under that number has applied the refused write, or will apply it.
"""
_CHANGED_REASON = "INSTANCE_CHANGED"
"""The `Failure.reason` for a write that depended on keys which other clients have changed meanwhile.

The cluster keeps this refusal as the result of the write's number, so a retry needs a new number.
"""


class NumberedDecision(enum.Enum):
    """What to do after a failed attempt of a numbered write."""

    RAISE = "raise"
    """Raise the error: the outcome is final, or will never be known."""
    RETRY = "retry"
    """Send the write to another node, under the same number."""
    LEAVE = "leave"
    """Raise the error, and use another node from now on."""
    NUMBER_AGAIN = "number again"
    """The write was certainly not applied, and its number can't be used any more: send it under another one."""


def is_forgotten(failure: Failure) -> bool:
    """Whether the write failed because the request session has ended. Then it will not be applied any more."""
    return failure.reason == "OUTCOME_UNKNOWN" and "session" in failure.metadata


def is_reused(failure: Failure) -> bool:
    """Whether another process has used or acknowledged the number of a write that this process still waits for."""
    return failure.reason == _REUSED_REASON or "acknowledged" in failure.metadata


def is_for_another(failure: Failure, nonce: int) -> bool:
    """Whether a failure answers a different write, and not the write with this nonce."""
    return failure.reason == _REUSED_REASON and failure.metadata.get("nonce") != str(nonce)


def changed_nothing(failure: Failure) -> bool:
    """Whether this attempt of a numbered write was certainly not applied, and will not be."""
    return is_forgotten(failure) or failure.surely_not_applied


def decide_numbered(failure: Failure, *, uncertain: bool, attempts: int) -> NumberedDecision:
    """Returns what to do after a failed attempt of a numbered write.

    `uncertain` means that this attempt or an earlier one may have been applied, or may still be. An uncertain write
    must keep its number, under which it can't be applied twice.

    The cluster may refuse a write because it already keeps too many results of other writes. Unless the write is
    uncertain, it then gets a new number. The reason is that the cluster has to keep the results of all later numbers
    for as long as the client waits for the old number.
    """
    if is_forgotten(failure):
        return NumberedDecision.RAISE if uncertain else NumberedDecision.NUMBER_AGAIN
    if failure.reason == _WINDOW_REASON:
        return NumberedDecision.RETRY if uncertain else NumberedDecision.NUMBER_AGAIN
    if failure.reason in (_CHANGED_REASON, _REUSED_REASON):
        return NumberedDecision.NUMBER_AGAIN
    match decide(failure, safe=True):
        case Decision.RETRY_FEW if attempts >= DEFECT_ATTEMPTS_MAX:
            return NumberedDecision.LEAVE
        case Decision.RETRY | Decision.RETRY_FEW:
            return NumberedDecision.RETRY
        case _:
            return NumberedDecision.RAISE


def error_of_numbered(failure: Failure, *, uncertain: bool) -> errors.CoordinatorError:
    """Returns the exception for a numbered write after its last attempt; `uncertain` as in `decide_numbered`."""
    if failure.surely_applied or failure.reason in _FINAL_REASONS or not uncertain:
        return error_of(failure, safe=False)
    return errors.OutcomeUnknown(
        f"the write may or may not have been applied: {failure.message or failure.code.name}"
    )


def _number(metadata: Mapping[str, str]) -> int:
    text = metadata.get("compacted_revision", "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0


class Backoff:
    """The pauses between the attempts of a call.

    There is a pause only after each round over all endpoints. The pause doubles from round to round, and has jitter.
    """

    FIRST_S = 0.05
    LAST_S = 1.0

    def __init__(self, endpoint_count: int, last_s: float | None = None) -> None:
        """`last_s` is the longest pause, by default `LAST_S`."""
        self._last_s = self.LAST_S if last_s is None else last_s
        self._free = endpoint_count - 1
        self._endpoint_count = endpoint_count
        self._pause_s = self.FIRST_S

    def next_s(self) -> float:
        """Returns how long to wait before the next attempt, in seconds."""
        if self._free > 0:
            self._free -= 1
            return 0.0
        self._free = self._endpoint_count - 1
        pause, self._pause_s = self._pause_s, min(self._pause_s * 2, self._last_s)
        return pause * random.uniform(0.5, 1.0)


def node_timeout_s(timeout_s: float) -> float:
    """Returns how much of a timeout one node gets to answer a call or start a stream, before another one is tried."""
    return max(NODE_TIMEOUT_S_MIN, timeout_s * 0.4)


def attempt_timeout_s(remaining_s: float, timeout_s: float, *, safe: bool) -> float:
    """Returns how long one attempt may take.

    A call that can be repeated stops waiting for a node early enough to try another one, which may be behind the same
    endpoint. Any other call waits for all the remaining time: giving up early would only turn a slow success into an
    unknown outcome. While large messages are under way, an attempt may take longer; see `flow`.
    """
    share = node_timeout_s(timeout_s)
    if not safe or remaining_s < 2 * share:
        return remaining_s
    return share
