# Generated from coordinator_client/_async/core/expiring.py by scripts/unasync.py; edit that file instead.
"""Writes a key with a TTL. The key gets a session of its own, which nobody keeps alive.

That session ends as soon as its last key is deleted or leaves it, through any interface. If the put never arrives, the
session ends after 10 seconds; a new leader starts that time again.
"""

from collections.abc import Mapping

from coordinator_client import errors
from coordinator_client._model import calls
from coordinator_client._process import signals
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.session import open_request
from coordinator_client._sync.core.session_opening import GIVE_UP_TIMEOUT_S, open_session
from coordinator_client._sync.core.writes import Writes
from coordinator_client.pb import kv_pb2, session_pb2
from coordinator_common import key_ttl

METADATA = dict([key_ttl.MARK])
ATTEMPTS_MAX = 3


def put_expiring(
    connection: Connection,
    writes: Writes,
    request: kv_pb2.PutRequest,
    ttl_s: float,
    timeout_s: float | None,
    metadata: Mapping[str, str] = METADATA,
) -> kv_pb2.PutResponse:
    """Writes a key that is deleted after `ttl_s` seconds; raises the same errors as a plain put.

    The key's session gets `metadata`, and its id is left in `request.session`.
    """
    opening = open_request(ttl_s, None, metadata)
    timeout_s = connection.call_timeout_s(timeout_s)
    deadline = Deadline(timeout_s)
    for _ in range(ATTEMPTS_MAX):
        try:
            session, _ = open_session(connection, opening, left_to_write_s(deadline, timeout_s))
        except errors.DeadlineExceeded as error:
            # Convert the error, because the client's writes never raise DeadlineExceeded. A write that was certainly
            # not applied raises Unavailable.
            signals.pass_on()
            raise errors.Unavailable(f"nothing was written: {error}") from error
        request.session = session.id
        try:
            return writes.call(calls.PUT, request, left_to_write_s(deadline, timeout_s))
        except errors.SessionNotFound:
            signals.pass_on()
            continue  # The TTL, or the leader's wait for the first key, was over before the put arrived.
        except errors.RequestRefused:
            _close_if_unused(connection, session.id, metadata)
            raise
    raise errors.Unavailable(
        f"nothing was written: the put took longer than its TTL of {ttl_s} s, "
        "or than the cluster keeps a session that has no key yet"
    )


def left_to_write_s(deadline: Deadline, timeout_s: float) -> float:
    """Returns the time that is left for a write; raises Unavailable if there is none."""
    if deadline.passed:
        raise errors.Unavailable(f"nothing was written within {timeout_s} s")
    return deadline.limit_s(timeout_s)


def _close_if_unused(connection: Connection, id: int, metadata: Mapping[str, str]) -> None:
    """Closes a session if it has this metadata and owns no keys. If that fails, the cluster ends the session."""
    timeout_s = min(GIVE_UP_TIMEOUT_S, connection.timeout_s)
    with signals.suppress(errors.CoordinatorError):
        found = connection.call(
            calls.SESSION_GET, session_pb2.SessionGetRequest(id=id), safe=True, timeout_s=timeout_s
        )
        if dict(found.session.metadata) == metadata and not found.session.key_count:
            closing = session_pb2.SessionCloseRequest(id=id)
            connection.call(calls.SESSION_CLOSE, closing, safe=True, timeout_s=timeout_s)
