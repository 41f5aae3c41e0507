# Generated from coordinator_client/_async/core/session_opening.py by scripts/unasync.py; edit that file instead.
"""Opens a session in such a way that no second one is left behind, which would take a place of a quota.

The client draws the session's id, and all attempts of a call name it. So they open one session at most, and the client
can close that session even if no answer has arrived.
"""

import secrets
import time

from coordinator_client import errors
from coordinator_client._model import calls
from coordinator_client._process import signals
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.failures import RETRY_TIME_S_MIN
from coordinator_client.pb import session_pb2
from coordinator_common import session_marks

GIVE_UP_TIMEOUT_S = 1.0
"""How long a failed operation waits for its session to be closed. After that, closing continues in the background."""
CLOSE_LATER_S = 60.0
"""For how long the client tries to close the session of a failed call. The limit bounds the work of a long outage."""

type Opened = tuple[session_pb2.SessionOpenResponse, float]
"""The cluster's answer, and the time at which the successful attempt was sent."""


def open_session(
    connection: Connection, request: session_pb2.SessionOpenRequest, timeout_s: float | None = None
) -> Opened:
    """Opens a session, without keeping it alive.

    At a limit on sessions, it takes the place of the session that numbers the client's writes, if that one is idle.
    Raises the errors of a read. If the request names an id, it may also raise SessionExists and OutcomeUnknown.
    """
    timeout_s = connection.call_timeout_s(timeout_s)
    deadline_s = io.now_s() + timeout_s

    def left_s() -> float:
        return max(deadline_s - io.now_s(), RETRY_TIME_S_MIN)

    try:
        return _open(connection, request, timeout_s)
    except errors.LimitExceeded as error:
        signals.pass_on()
        spare = connection.spare_session
        if spare is None or not _needs_a_place(request, error):
            raise
        with spare.paused():
            if not spare.give_up_if_idle(left_s()):
                raise
            return _open(connection, request, left_s())


def _needs_a_place(request: session_pb2.SessionOpenRequest, refusal: errors.LimitExceeded) -> bool:
    """Returns whether a refused session is worth the one that numbers writes, and may fit in its place."""
    dispensable = session_marks.NUMBERED_WRITES, session_marks.CONFIG_REPORT
    # The limit on the sessions of the whole cluster names no resource.
    resource = refusal.details.get("resource", "sessions")
    return resource == "sessions" and dict(request.metadata) not in dispensable


def _open(
    connection: Connection, request: session_pb2.SessionOpenRequest, timeout_s: float
) -> Opened:
    if request.id:
        return connection.timed_call(calls.SESSION_OPEN, request, safe=False, timeout_s=timeout_s)
    left_s, deadline_s = timeout_s, io.now_s() + timeout_s
    while True:
        candidate = _Candidate(connection, request, left_s)
        opened = connection.cleanup.run(candidate.open, candidate.close_later)
        if isinstance(opened, errors.CoordinatorError):
            raise opened
        if opened is not None:
            return opened
        left_s = deadline_s - io.now_s()
        if left_s < RETRY_TIME_S_MIN:
            raise errors.DeadlineExceeded(f"no session could be opened within {timeout_s:g} s")


class _Candidate:
    """The attempts to open a session under one id."""

    def __init__(
        self, connection: Connection, request: session_pb2.SessionOpenRequest, timeout_s: float
    ) -> None:
        self._connection = connection
        self._timeout_s = timeout_s
        self._request = session_pb2.SessionOpenRequest()
        self._request.CopyFrom(request)
        # The time tells cloned machines apart, whose random numbers may be equal.
        self._request.id = (secrets.randbits(62) ^ time.perf_counter_ns()) % (1 << 62) + 1
        self._in_doubt = False
        """Whether an attempt whose answer is missing may have opened the session."""
        self._closing: Deadline | None = None

    def open(self) -> Opened | errors.CoordinatorError | None:
        """Returns None if the session has to be opened under another id.

        An error is raised only if the session may exist. Otherwise it is returned, as there is nothing to clean up.
        """
        deadline_s = io.now_s() + self._timeout_s
        try:
            return self._connection.timed_call(
                calls.SESSION_OPEN,
                self._request,
                safe=True,
                timeout_s=self._timeout_s,
                on_doubt=self._note_doubt,
            )
        except errors.CoordinatorError as error:
            signals.pass_on()
            if not self._in_doubt:
                return None if isinstance(error, errors.SessionExists) else error
            # A node checks limits first, so it refuses the repeated request if the earlier one took the last place.
            if not isinstance(error, errors.SessionExists | errors.LimitExceeded):
                raise
        # The session is not adopted, because an unknown part of its TTL has passed. Nor is its id used again, because a
        # late attempt to close it would then end a session that is in use.
        self._close(max(deadline_s - io.now_s(), RETRY_TIME_S_MIN))
        return None

    def _note_doubt(self) -> None:
        self._in_doubt = True

    def close_later(self) -> None:
        """Closes the session after `open` has failed or was interrupted."""
        self._closing = self._closing or Deadline(CLOSE_LATER_S)
        if not self._closing.passed:
            self._close(min(GIVE_UP_TIMEOUT_S, self._connection.timeout_s))

    def _close(self, timeout_s: float) -> None:
        request = session_pb2.SessionCloseRequest(id=self._request.id)
        with signals.suppress(errors.SessionNotFound):
            self._connection.call(calls.SESSION_CLOSE, request, safe=True, timeout_s=timeout_s)
