"""A member that may have missed a new token, password or right leaves the refusal to the other members.

Clients give up after a refusal, but go on to another member after `NotCurrent`. A caller who asks for the state of this
very member has nowhere else to go, so the interfaces let its refusal stand.
"""

from __future__ import annotations

from typing import Any

from coordinator.errors import RequestError
from coordinator.node.health.freshness import Freshness, NotCurrent

_REFUSALS = ("INVALID_TOKEN", "LOGIN_FAILED", "PERMISSION_DENIED")
_ABOUT_MEMBER = frozenset(
    f"{method}Request"
    for method in ("Status", "Examine", "MemberList", "Audit", "Hash", "HashKV", "Defragment")
)


class StaleRefusal(NotCurrent):
    """Takes the place of a refusal that other members might not give."""

    def __init__(self, refusal: RequestError, *, behind: bool) -> None:
        super().__init__(behind=behind)
        self.refusal = refusal


def retryable_if_stale(error: RequestError, freshness: Freshness) -> RequestError:
    """Returns the error that a client should get: `StaleRefusal`, or the same one."""
    if error.reason in _REFUSALS and freshness.may_have_missed_changes():
        return StaleRefusal(error, behind=freshness.behind)
    return error


def asks_this_member(request: Any) -> bool:
    """Returns whether a gRPC request, ours or etcd's, asks for the member's own state or status."""
    if type(request).__name__ in _ABOUT_MEMBER:
        return not getattr(request, "linearizable", False)
    if hasattr(request, "local"):
        return bool(request.local)
    # In a transaction of etcd, each range has its own flag.
    ops = (*getattr(request, "success", ()), *getattr(request, "failure", ()))
    reads = [getattr(op, "request_range", None) for op in ops] or [request]
    return all(getattr(read, "serializable", False) for read in reads)
