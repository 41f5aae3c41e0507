"""Turns a stale member's authentication and permission errors into errors that clients retry elsewhere.

A member is stale if its data may be out of date. It may have missed a new token, password or right, so its refusal may
be wrong. Clients give up after a refusal, but try another member after `NotCurrent`. A request for this member's own
state can't be answered by another member, so for such a request the APIs send the original refusal.
"""

from typing import Any

from coordinator.errors import RequestError, Status
from coordinator.node.health.freshness import Freshness, NotCurrent

_REFUSALS = ("INVALID_TOKEN", "LOGIN_FAILED", "PERMISSION_DENIED")
_ABOUT_MEMBER = frozenset(
    f"{method}Request"
    for method in ("Status", "Examine", "MemberList", "Audit", "Hash", "HashKV", "Defragment")
)


class StaleRefusal(NotCurrent):
    """A retryable error that replaces a stale member's refusal, because other members might allow the request."""

    def __init__(self, refusal: RequestError, *, behind: bool) -> None:
        super().__init__(behind=behind)
        self.refusal = refusal


def retryable_if_stale(error: RequestError, freshness: Freshness) -> RequestError:
    """Returns a `StaleRefusal` if `error` is a refusal that may be due to stale state, or else `error` itself."""
    # A member that is catching up may not know yet that authentication is on.
    not_set_up = error.reason == "NOT_SET_UP" and error.status is not Status.UNAVAILABLE
    if (error.reason in _REFUSALS or not_set_up) and freshness.may_have_missed_changes():
        return StaleRefusal(error, behind=freshness.behind)
    return error


def asks_this_member(request: Any) -> bool:
    """Returns whether a gRPC request, of the native API or of etcd's, asks for this member's own state or status."""
    if type(request).__name__ in _ABOUT_MEMBER:
        return not getattr(request, "linearizable", False)
    if hasattr(request, "local"):
        return bool(request.local)
    # In an etcd transaction, each range has its own flag `serializable`.
    ops = (*getattr(request, "success", ()), *getattr(request, "failure", ()))
    reads = [getattr(op, "request_range", None) for op in ops] or [request]
    return all(getattr(read, "serializable", False) for read in reads)
