"""The exceptions of the client.

CoordinatorError
├── RequestRefused            the cluster or the client refused it; nothing was changed
│   ├── InvalidArgument       an argument is invalid; also a ValueError
│   ├── NotFound
│   │   └── SessionNotFound   the session was never opened, was closed, or has expired
│   ├── AlreadyExists
│   │   └── SessionExists     the requested session id is taken
│   ├── Compacted             that history was compacted; has the compacted revision
│   ├── FutureRevision        the revision does not exist yet
│   ├── FenceStale            a guarded write came after its lock was lost or released
│   ├── LimitExceeded         a limit of the cluster was reached
│   ├── PermissionDenied      the user may not do this
│   ├── LoginFailed           the password is wrong, or the cluster needs a user
│   └── ClusterMismatch       the endpoint belongs to another cluster than before
├── Unavailable               no node could serve the request in time; nothing was changed
│   └── TlsMismatch           encryption or certificates of program and nodes do not match
├── DeadlineExceeded          the timeout has passed; nothing was changed; also a TimeoutError
│   └── LockTaken             others still hold the lock or all permits, or lead
├── ReplyTooLarge             the request was applied, but its reply is too large to be sent
├── PartlyDeleted             a delete in parts failed after some of them; has the number of deleted keys
├── OutcomeUnknown            a write may have been applied, or may still be
├── InvalidConfig             the configuration does not fit the program; also a ValueError
├── NoInstance                no instance of a service can be called now
├── SessionLost               the session ended although the program still needed it
├── NotUsableHere             it belongs to another process or event loop; also a RuntimeError
└── Closed                    the object was closed before or during the call
"""

from __future__ import annotations

from collections.abc import Mapping

__all__ = [
    "AlreadyExists",
    "Closed",
    "ClusterMismatch",
    "Compacted",
    "CoordinatorError",
    "DeadlineExceeded",
    "FenceStale",
    "FutureRevision",
    "InvalidArgument",
    "InvalidConfig",
    "LimitExceeded",
    "LockTaken",
    "LoginFailed",
    "NoInstance",
    "NotFound",
    "NotUsableHere",
    "OutcomeUnknown",
    "PartlyDeleted",
    "PermissionDenied",
    "ReplyTooLarge",
    "RequestRefused",
    "SessionExists",
    "SessionLost",
    "SessionNotFound",
    "TlsMismatch",
    "Unavailable",
]


class CoordinatorError(Exception):
    """The base class of all exceptions of this package."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message
        """What is wrong, as a sentence."""


class RequestRefused(CoordinatorError):
    """The request was refused and changed nothing. It would be refused again."""

    def __init__(
        self, message: str, reason: str = "", details: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(message)
        self.reason = reason
        """A constant for programs, such as SESSION_NOT_FOUND; may be empty."""
        self.details = dict(details or {})
        """Further information that belongs to the reason."""


class InvalidArgument(RequestRefused, ValueError):
    """An argument is invalid, or arguments contradict each other."""


class NotFound(RequestRefused):
    """Something that the request refers to does not exist."""


class SessionNotFound(NotFound):
    """The session was never opened, was closed, or has expired."""


class AlreadyExists(RequestRefused):
    """What the request would create already exists."""


class SessionExists(AlreadyExists):
    """The requested session id is taken."""


class Compacted(RequestRefused):
    """The history of the requested revision was compacted."""

    def __init__(
        self,
        message: str,
        compacted_revision: int = 0,
        reason: str = "COMPACTED",
        details: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(message, reason, details)
        self.compacted_revision = compacted_revision
        """Revisions up to this one were compacted; 0 if it is not known."""


class FutureRevision(RequestRefused):
    """The requested revision does not exist yet."""


class FenceStale(RequestRefused):
    """A guarded write was refused because the lock, permit or leadership is not held any more."""


class LimitExceeded(RequestRefused):
    """A limit of the cluster was reached; the message says which."""


class PermissionDenied(RequestRefused):
    """The user may not do this; `Client.explain_access` shows administrators why."""


class LoginFailed(RequestRefused):
    """The user name or the password is wrong, or the cluster needs a user and the client has none."""


class ClusterMismatch(RequestRefused):
    """The cluster is not the one that the request refers to: it was replaced, or the endpoint belongs to another."""


class Unavailable(CoordinatorError):
    """No node could serve the request in time: nodes are down, or no leader is elected.

    A write that ends with this was certainly not applied.
    """


class TlsMismatch(Unavailable):
    """The encryption or certificates of the program and the nodes do not match, so trying again is useless."""


class DeadlineExceeded(CoordinatorError, TimeoutError):
    """The timeout of the call has passed. A write never ends with this (see OutcomeUnknown)."""


class LockTaken(DeadlineExceeded):
    """The time to wait for a lock, a permit or a leadership is over, and the cluster has answered that it is taken."""


class ReplyTooLarge(CoordinatorError):
    """The request was applied, but its reply is too large to be sent; request less at once."""


class PartlyDeleted(CoordinatorError):
    """A delete in parts failed after some of them succeeded; `__cause__` is why. Delete again to continue."""

    def __init__(self, message: str, deleted: int) -> None:
        super().__init__(message)
        self.deleted = deleted
        """The number of deleted keys; if the cause is OutcomeUnknown, those of one more part may be deleted, too."""


class OutcomeUnknown(CoordinatorError):
    """A write was sent and its answer was lost: it may have been applied, or may still be.

    Numbered writes, which are the default, end with this only at their deadline, or when their request session has
    ended; they are never applied more than once. Before you write again, read the key, or use a condition, so that the
    write can't be applied twice.
    """


class SessionLost(CoordinatorError):
    """The session ended although the program had not closed it; its keys are deleted, or will be soon."""

    def __init__(self, message: str, session_id: int = 0) -> None:
        super().__init__(message)
        self.session_id = session_id


class InvalidConfig(CoordinatorError, ValueError):
    """The configuration can't be read, or does not fit the type that the program wants."""


class NoInstance(CoordinatorError):
    """No instance of a service can be called: there is none, or none is healthy."""


class NotUsableHere(CoordinatorError, RuntimeError):
    """The object belongs to another process or event loop, or gRPC can't work in this one. Nothing was changed."""


class Closed(CoordinatorError):
    """The client, session, watch or view was closed before or during the call."""
