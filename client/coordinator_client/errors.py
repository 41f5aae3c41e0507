"""The exceptions of the client.

CoordinatorError
├── RequestRefused            the cluster or the client refused the request; nothing was changed
│   ├── InvalidArgument       an argument is invalid; also a ValueError
│   ├── NotFound
│   │   └── SessionNotFound   the session was never opened, was closed, or has expired
│   ├── AlreadyExists
│   │   └── SessionExists     the requested session id is taken
│   ├── Compacted             the requested history was compacted; carries the compacted revision
│   ├── FutureRevision        the revision does not exist yet
│   ├── FenceStale            a guarded (fenced) write came after its lock was lost or released
│   ├── LimitExceeded         a limit of the cluster was reached
│   ├── PermissionDenied      the user lacks a permission that the request needs
│   ├── LoginFailed           the password is wrong, or the cluster requires a login
│   └── ClusterMismatch       the endpoint belongs to a different cluster than before
├── Unavailable               no node could serve the request in time; nothing was changed
│   └── TlsMismatch           the TLS settings or certificates of the program and the nodes do not match
├── DeadlineExceeded          the timeout has passed; nothing was changed; also a TimeoutError
│   └── LockTaken             other clients still hold the lock, all permits, or the leadership
├── ReplyTooLarge             the request was applied, but its reply is too large to be sent
├── PartlyDeleted             a delete that runs in several parts failed midway; carries the number of deleted keys
├── OutcomeUnknown            a write may have been applied, or may still be applied
├── InvalidConfig             the configuration does not fit the program's type for it; also a ValueError
├── NoInstance                no instance of a service can be called now
├── SessionLost               the session ended although the program still needed it
├── NotUsableHere             the object belongs to another process or event loop; also a RuntimeError
└── Closed                    the object was closed before or during the call
"""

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
        """A sentence that describes the error."""


class RequestRefused(CoordinatorError):
    """The request was refused and changed nothing. A retry is refused, too, as long as the cause remains."""

    def __init__(
        self, message: str, reason: str = "", details: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(message)
        self.reason = reason
        """A machine-readable code for the refusal, such as SESSION_NOT_FOUND; may be empty."""
        self.details = dict(details or {})
        """Further details of the refusal. Their names depend on `reason`."""


class InvalidArgument(RequestRefused, ValueError):
    """An argument is invalid, or arguments contradict each other."""


class NotFound(RequestRefused):
    """Something that the request refers to does not exist."""


class SessionNotFound(NotFound):
    """The session was never opened, was closed, or has expired."""


class AlreadyExists(RequestRefused):
    """The request would create something that already exists."""


class SessionExists(AlreadyExists):
    """The requested session id is taken."""


class Compacted(RequestRefused):
    """The requested revision is too old: the cluster has deleted (compacted) that part of its history."""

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
    """A write was refused because it requires a lock, semaphore permit or leadership that is no longer held."""


class LimitExceeded(RequestRefused):
    """A limit of the cluster was reached; the message says which."""


class PermissionDenied(RequestRefused):
    """The user lacks a permission for the request. Administrators can find out which with `Client.explain_access`."""


class LoginFailed(RequestRefused):
    """The user name, password or token is wrong, or the cluster requires a login and the client has no credentials."""


class ClusterMismatch(RequestRefused):
    """The request reached a different cluster than expected.

    Either the cluster was replaced, or the endpoint belongs to another cluster.
    """


class Unavailable(CoordinatorError):
    """No node could serve the request in time: nodes are down, or no leader is elected.

    A write that raises this error was certainly not applied.
    """


class TlsMismatch(Unavailable):
    """The TLS settings or certificates of the program and the nodes do not match, so trying again is useless."""


class DeadlineExceeded(CoordinatorError, TimeoutError):
    """The timeout of the call has passed. A write that times out raises OutcomeUnknown or Unavailable instead."""


class LockTaken(DeadlineExceeded):
    """The wait for a lock, a semaphore's permit or a leadership has timed out.

    The cluster was reachable, but other clients held the lock, all permits or the leadership.
    """


class ReplyTooLarge(CoordinatorError):
    """The request was applied, but its reply is too large to be sent; request less at once."""


class PartlyDeleted(CoordinatorError):
    """A large delete was split into several requests, and one of them failed after others had succeeded.

    `__cause__` is the error of the failed request. Delete again to continue.
    """

    def __init__(self, message: str, deleted: int = 0) -> None:
        # Every argument but the message has a default, because pickle and copy pass only the message.
        super().__init__(message)
        self.deleted = deleted
        """The number of deleted keys. If the cause is OutcomeUnknown, the failed request may have deleted more."""


class OutcomeUnknown(CoordinatorError):
    """A write was sent and its answer was lost: the write may have been applied, or may still be applied.

    By default, the client retries such a write, and uses an internal session to ensure that it is applied at most once.
    This error is then raised only if the call's timeout has passed, or if that session has ended. Before you repeat the
    write yourself, read the key or use a condition, so that the write can't be applied twice.
    """


class SessionLost(CoordinatorError):
    """The session ended although the program had not closed it; its keys are deleted, or will be soon."""

    def __init__(self, message: str, session_id: int = 0) -> None:
        super().__init__(message)
        self.session_id = session_id


class InvalidConfig(CoordinatorError, ValueError):
    """A configuration stored in the cluster can't be parsed, or does not fit the type that the program expects."""


class NoInstance(CoordinatorError):
    """No instance of a service can be called: there is none, or none is healthy."""


class NotUsableHere(CoordinatorError, RuntimeError):
    """A client, session, lock or similar object was used outside the process or event loop that it belongs to.

    The error is also raised if gRPC can't work in this process, if the asyncio client is used without asyncio, and if
    Python refuses a thread that the object needs. In all cases, the call has changed nothing.

    This error also protects your real clusters from tests: it is raised if a test that uses one of Coordinator's pytest
    fixtures calls a real cluster. A cluster counts as real if `connect()` without arguments could find it outside the
    test, or if a client for it was created while pytest imported the tests.
    """


class Closed(CoordinatorError):
    """The client, or a session, watch or similar object of the client, was closed before or during the call."""
