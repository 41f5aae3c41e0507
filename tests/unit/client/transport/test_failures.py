import pytest
from google.protobuf import any_pb2
from google.rpc import error_details_pb2, status_pb2

from coordinator.node.serving import failures as server
from coordinator.state import results
from coordinator_client import errors
from coordinator_client._transport.failures import (
    DETAILS_KEY,
    Backoff,
    Code,
    Decision,
    Failure,
    NumberedDecision,
    attempt_timeout_s,
    changed_nothing,
    decide,
    decide_numbered,
    error_of,
    error_of_numbered,
    failure_from,
    is_forgotten,
)
from coordinator_client._transport.grpcio_failures import failure_from_grpcio

REFUSED = "failed to connect to all addresses; last error: connect failed"
"""The words of grpcio. They mean nothing in the status of a server."""
NOT_CONNECTED = failure_from_grpcio(Code.UNAVAILABLE, REFUSED, [])


def packed(domain: str = "coordinator", **metadata: str) -> bytes:
    detail = any_pb2.Any()
    detail.Pack(error_details_pb2.ErrorInfo(reason="COMPACTED", domain=domain, metadata=metadata))
    return bytes(status_pb2.Status(code=11, details=[detail]).SerializeToString())


def test_details_are_read_from_the_trailing_metadata() -> None:
    trailing: list[tuple[str, str | bytes]] = [
        ("other", "x"),
        (DETAILS_KEY, packed(compacted_revision="12")),
    ]
    failure = failure_from(Code.OUT_OF_RANGE, "gone", trailing)
    assert failure == Failure(Code.OUT_OF_RANGE, "gone", "COMPACTED", {"compacted_revision": "12"})
    error = error_of(failure, safe=True)
    assert isinstance(error, errors.Compacted)
    assert error.compacted_revision == 12


@pytest.mark.parametrize("value", [b"\xff\xff", b"", packed(domain="example.com"), "text"])
def test_foreign_or_invalid_details_are_ignored(value: str | bytes) -> None:
    failure = failure_from(Code.OUT_OF_RANGE, None, [(DETAILS_KEY, value)])
    assert failure == Failure(Code.OUT_OF_RANGE)


def test_an_unsent_message_means_that_the_node_is_unreachable() -> None:
    failure = failure_from_grpcio(Code.INTERNAL, "Internal error from Core", [])
    assert failure.code is Code.UNAVAILABLE and not failure.surely_not_applied
    assert failure_from_grpcio(Code.INTERNAL, "internal error", []).code is Code.INTERNAL


@pytest.mark.parametrize("number", ["", "-1", "1e3", "²", "9" * 30])
def test_an_invalid_revision_is_ignored(number: str) -> None:
    failure = Failure(Code.OUT_OF_RANGE, "", "COMPACTED", {"compacted_revision": number})
    error = error_of(failure, safe=True)
    assert isinstance(error, errors.Compacted)
    assert error.compacted_revision == 0


@pytest.mark.parametrize(
    ("failure", "applied"),
    [
        (NOT_CONNECTED, "no"),
        (failure_from_grpcio(Code.UNAVAILABLE, "DNS resolution failed for a:1", []), "no"),
        (Failure(Code.UNAVAILABLE, "", "NO_LEADER", {"applied": "no"}), "no"),
        (Failure(Code.RESOURCE_EXHAUSTED, "", "LIMIT_EXCEEDED"), "no"),
        (Failure(Code.RESOURCE_EXHAUSTED, "CLIENT: Sent message larger than max (9 vs. 1)"), "no"),
        (Failure(Code.INVALID_ARGUMENT), "no"),
        (Failure(Code.NOT_FOUND), "no"),
        (Failure(Code.UNAVAILABLE, "Socket closed"), "perhaps"),
        (failure_from(Code.UNAVAILABLE, REFUSED, []), "perhaps"),
        (Failure(Code.UNAVAILABLE), "perhaps"),
        (Failure(Code.DEADLINE_EXCEEDED), "perhaps"),
        (Failure(Code.CANCELLED), "perhaps"),
        (Failure(Code.INTERNAL), "perhaps"),
        (Failure(Code.UNKNOWN, "", "OUTCOME_UNKNOWN"), "perhaps"),
        (Failure(Code.RESOURCE_EXHAUSTED, "CLIENT: Received message larger"), "perhaps"),
        (Failure(Code.RESOURCE_EXHAUSTED, "", "REPLY_TOO_LARGE", {"applied": "yes"}), "yes"),
        (Failure(Code.INVALID_ARGUMENT, "", "ODD", {"applied": "yes"}), "yes"),
    ],
)
def test_a_write_is_only_retried_if_it_was_certainly_not_applied(
    failure: Failure, applied: str
) -> None:
    assert failure.surely_not_applied == (applied == "no")
    decision, error = decide(failure, safe=False), error_of(failure, safe=False)
    match applied:
        case "no":
            assert not isinstance(error, errors.OutcomeUnknown | errors.DeadlineExceeded)
        case "perhaps":
            assert decision in (Decision.RAISE, Decision.LEAVE)
            assert isinstance(error, errors.OutcomeUnknown)
        case "yes":
            assert decision is Decision.RAISE
            assert isinstance(error, errors.ReplyTooLarge)


@pytest.mark.parametrize(
    ("failure", "safe", "decision"),
    [
        (Failure(Code.UNAVAILABLE, "Socket closed"), True, Decision.RETRY),
        (Failure(Code.UNAVAILABLE, "Socket closed"), False, Decision.LEAVE),
        (NOT_CONNECTED, False, Decision.RETRY),
        (Failure(Code.DEADLINE_EXCEEDED), True, Decision.RETRY),
        (Failure(Code.DEADLINE_EXCEEDED), False, Decision.LEAVE),
        (Failure(Code.INTERNAL), True, Decision.RETRY_FEW),
        (Failure(Code.INTERNAL), False, Decision.LEAVE),
        (Failure(Code.UNKNOWN, "", "OUTCOME_UNKNOWN"), True, Decision.RETRY),
        (Failure(Code.UNKNOWN, "", "OUTCOME_UNKNOWN"), False, Decision.RAISE),
        (
            Failure(Code.RESOURCE_EXHAUSTED, "", "TOO_MANY_PROPOSALS", {"applied": "no"}),
            False,
            Decision.RETRY,
        ),
        (
            Failure(Code.RESOURCE_EXHAUSTED, "", "LIMIT_EXCEEDED", {"applied": "no"}),
            True,
            Decision.RAISE,
        ),
        (Failure(Code.INVALID_ARGUMENT), True, Decision.RAISE),
        (Failure(Code.NOT_FOUND, "", "SESSION_NOT_FOUND"), True, Decision.RAISE),
    ],
)
def test_decisions_about_retries(failure: Failure, safe: bool, decision: Decision) -> None:
    assert decide(failure, safe=safe) is decision


@pytest.mark.parametrize(
    ("failure", "kind"),
    [
        (Failure(Code.NOT_FOUND, "", "SESSION_NOT_FOUND"), errors.SessionNotFound),
        (Failure(Code.ALREADY_EXISTS, "", "SESSION_EXISTS"), errors.SessionExists),
        (Failure(Code.OUT_OF_RANGE, "", "FUTURE_REVISION"), errors.FutureRevision),
        (Failure(Code.FAILED_PRECONDITION, "", "CLUSTER_MISMATCH"), errors.ClusterMismatch),
        (Failure(Code.INVALID_ARGUMENT, "", "DUPLICATE_KEY"), errors.InvalidArgument),
        (Failure(Code.RESOURCE_EXHAUSTED, "", "LIMIT_EXCEEDED"), errors.LimitExceeded),
        (Failure(Code.FAILED_PRECONDITION), errors.RequestRefused),
        (Failure(Code.UNIMPLEMENTED), errors.RequestRefused),
        (NOT_CONNECTED, errors.Unavailable),
        (Failure(Code.UNAVAILABLE, "", "NO_LEADER", {"applied": "no"}), errors.Unavailable),
        (
            Failure(Code.RESOURCE_EXHAUSTED, "", "TOO_MANY_PROPOSALS", {"applied": "no"}),
            errors.Unavailable,
        ),
        (Failure(Code.DEADLINE_EXCEEDED), errors.DeadlineExceeded),
        (Failure(Code.UNKNOWN, "no answer", "OUTCOME_UNKNOWN"), errors.DeadlineExceeded),
        (Failure(Code.INTERNAL, "oh"), errors.CoordinatorError),
    ],
)
def test_the_errors_that_programs_get(failure: Failure, kind: type[Exception]) -> None:
    assert type(error_of(failure, safe=True)) is kind


def test_pauses_start_after_all_endpoints_were_tried_and_grow() -> None:
    backoff = Backoff(3)
    pauses = [backoff.next_s() for _ in range(24)]
    assert pauses[0] == pauses[1] == pauses[3] == pauses[4] == 0
    between = pauses[2::3]
    for number, pause in enumerate(between):
        full = min(Backoff.FIRST_S * 2**number, Backoff.LAST_S)
        assert full / 2 <= pause <= full
    assert Backoff(1).next_s() > 0


def test_only_repeatable_calls_leave_a_silent_node_early() -> None:
    assert attempt_timeout_s(5.0, 5.0, safe=True) == 2.0
    assert attempt_timeout_s(3.0, 5.0, safe=True) == 3.0
    assert attempt_timeout_s(5.0, 5.0, safe=False) == 5.0
    assert attempt_timeout_s(0.5, 0.5, safe=True) == 0.5


# --- numbered writes ------------------------------------------------------------------------------

LOST = Failure(Code.UNAVAILABLE, "Socket closed")
UNKNOWN = Failure(Code.UNKNOWN, "", "OUTCOME_UNKNOWN")
FORGOTTEN = Failure(Code.UNKNOWN, "", "OUTCOME_UNKNOWN", {"session": "7"})
WINDOW_FULL = Failure(Code.RESOURCE_EXHAUSTED, "", "REQUEST_WINDOW")
NO_LEADER = Failure(Code.UNAVAILABLE, "", "NO_LEADER", {"applied": "no"})
LIMIT = Failure(Code.RESOURCE_EXHAUSTED, "", "LIMIT_EXCEEDED", {"applied": "no"})
OVERTAKEN = Failure(Code.ABORTED, "", "INSTANCE_CHANGED", {"applied": "no"})
VERDICT = Failure(Code.NOT_FOUND, "", "SESSION_NOT_FOUND", {"session": "9"})
TOO_LARGE = Failure(Code.RESOURCE_EXHAUSTED, "", "REPLY_TOO_LARGE", {"applied": "yes"})
DEFECT = Failure(Code.INTERNAL)


def test_only_the_end_of_the_session_needs_a_new_one() -> None:
    assert is_forgotten(FORGOTTEN)
    assert not any(is_forgotten(failure) for failure in (UNKNOWN, VERDICT, LOST, WINDOW_FULL))


@pytest.mark.parametrize(
    ("failure", "certain", "uncertain"),
    [
        (LOST, None, "RETRY"),
        (UNKNOWN, None, "RETRY"),
        (DEFECT, None, "RETRY"),
        (NO_LEADER, "RETRY", "RETRY"),
        (FORGOTTEN, "NUMBER_AGAIN", "RAISE"),
        (WINDOW_FULL, "NUMBER_AGAIN", "RETRY"),
        (OVERTAKEN, "NUMBER_AGAIN", "NUMBER_AGAIN"),
        (LIMIT, "RAISE", "RAISE"),
        (VERDICT, "RAISE", "RAISE"),
    ],
)
def test_a_write_that_may_have_been_applied_keeps_its_number(
    failure: Failure, certain: str | None, uncertain: str
) -> None:
    # None means that this failure leaves the outcome uncertain.
    assert changed_nothing(failure) == (certain is not None)
    if certain is not None:
        decision = decide_numbered(failure, uncertain=False, attempts=1)
        assert decision is NumberedDecision[certain]
    decision = decide_numbered(failure, uncertain=True, attempts=1)
    assert decision is NumberedDecision[uncertain]


def test_internal_errors_are_not_retried_for_ever() -> None:
    assert decide_numbered(DEFECT, uncertain=True, attempts=3) is NumberedDecision.LEAVE
    assert decide_numbered(LOST, uncertain=True, attempts=300) is NumberedDecision.RETRY


@pytest.mark.parametrize(
    ("failure", "certain", "uncertain"),
    [
        (NO_LEADER, errors.Unavailable, errors.OutcomeUnknown),
        (LIMIT, errors.LimitExceeded, errors.OutcomeUnknown),
        (WINDOW_FULL, errors.LimitExceeded, errors.OutcomeUnknown),
        (VERDICT, errors.SessionNotFound, errors.SessionNotFound),
        (TOO_LARGE, errors.ReplyTooLarge, errors.ReplyTooLarge),
        (LOST, errors.OutcomeUnknown, errors.OutcomeUnknown),
    ],
)
def test_a_later_refusal_does_not_apply_to_an_earlier_attempt(
    failure: Failure, certain: type[Exception], uncertain: type[Exception]
) -> None:
    assert type(error_of_numbered(failure, uncertain=False)) is certain
    assert type(error_of_numbered(failure, uncertain=True)) is uncertain


KEPT_UNDER_THE_NUMBER = """
COMPACTED DUPLICATE_KEY FUTURE_REVISION KEY_NOT_FOUND SEQUENCE_EXHAUSTED SESSION_NOT_FOUND TOO_MUCH_WORK
"""
"""The state machine gives these refusals only by running a write, and keeps them as its result."""
FOR_ONE_ATTEMPT = """
OLD_VERSION PERMISSION_DENIED REQUEST_ACKNOWLEDGED REQUEST_FORGOTTEN REQUEST_REUSED REQUEST_WINDOW UNDECODABLE UNPROVEN
"""
"""These can come before the result of the number is looked up, or are not kept. Another attempt may be applied."""
NEVER_FOR_NUMBERED_WRITES = """
ACCOUNTS_FULL INVALID_NAME OUT_OF_ORDER PERMISSION_NOT_GRANTED ROLE_EXISTS ROLE_NOT_FOUND ROLE_NOT_GRANTED ROOT_MISSING
ROOT_PROTECTED ROOT_ROLE_MISSING SESSION_EXISTS TOKEN_EXISTS TOKEN_NOT_FOUND UNFINISHED USER_EXISTS USER_NOT_FOUND
PASSWORD_CHANGED SIGN_ON
"""
"""These answer commands that carry no number: changes of accounts, writes of znodes and the opening of sessions."""


def test_every_code_of_the_server_is_classified() -> None:
    listed = (KEPT_UNDER_THE_NUMBER + FOR_ONE_ATTEMPT + NEVER_FOR_NUMBERED_WRITES).split()
    assert sorted(listed) == sorted(code.name for code in results.Code)


def test_exactly_the_refusals_that_the_server_keeps_end_the_doubt_about_a_write() -> None:
    final = set()
    for code in results.Code:
        sent = server.error_of(results.Failure(code, "refused"))
        failure = Failure(sent.status, sent.message, sent.reason, sent.details)
        if not isinstance(error_of_numbered(failure, uncertain=True), errors.OutcomeUnknown):
            final.add(code.name)
    assert final == set(KEPT_UNDER_THE_NUMBER.split())


def test_a_node_that_does_not_know_a_call_counts_as_older() -> None:
    error = error_of(Failure(Code.UNIMPLEMENTED, "Method not found!"), safe=False)
    assert isinstance(error, errors.RequestRefused) and error.reason == "OLD_VERSION"
    assert "its release lacks the call" in str(error) and "Method not found!" in str(error)
    assert error_of(Failure(Code.UNIMPLEMENTED, "no", "OTHER"), safe=True).reason == "OTHER"
