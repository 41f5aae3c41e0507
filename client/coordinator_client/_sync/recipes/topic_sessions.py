# Generated from coordinator_client/_async/recipes/topic_sessions.py by scripts/unasync.py; edit that file instead.
"""The sessions whose expiry deletes the messages of a topic with `keep_s`.

A session's TTL can't exceed `session_ttl_ms_max`. So if `keep_s` is within a tenth of that maximum, a message may
expire up to 1 % early.
"""

from coordinator_client import errors
from coordinator_client._model import calls
from coordinator_client._model.values import PutResult
from coordinator_client._process import signals
from coordinator_client._recipes.topic_messages import SLACK
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.expiring import left_to_write_s, put_expiring
from coordinator_client._sync.core.single_flight import SingleFlight
from coordinator_client._sync.core.writes import Writes
from coordinator_client._transport import io_sync as io
from coordinator_client._transport import ttl_errors
from coordinator_client.pb import kv_pb2


class TopicSessions:
    """Writes the messages of one topic, so that all messages of a period share one session.

    Nobody keeps that session alive. It lasts for its TTL even without messages, so that their deletion can be undone.
    """

    def __init__(self, connection: Connection, writes: Writes, name: str, keep_s: float) -> None:
        self._connection = connection
        self._writes = writes
        self._metadata = {"topic": name}
        self._keep_s = keep_s
        self._opening = SingleFlight()
        self._current: tuple[int, float] | None = None
        """The id of the newest session, and the time from which new messages need another session."""

    def add(self, prefix: str, value: bytes, timeout_s: float | None) -> PutResult:
        """Writes a message as a sequential key; raises the same errors as a plain put."""
        timeout_s = self._connection.call_timeout_s(timeout_s)
        deadline, began_s = Deadline(timeout_s), io.now_s()
        reply = failed = None
        while reply is None:
            request = kv_pb2.PutRequest(key=prefix.encode(), value=value, sequence=True)
            current, left_s = self._current, left_to_write_s(deadline, timeout_s)
            if current is not None and current is not failed and began_s < current[1]:
                request.session = current[0]
                try:
                    reply = self._writes.call(calls.PUT, request, left_s)
                except errors.SessionNotFound, errors.PermissionDenied:
                    # A denial may concern only the session, for example if its user was deleted and added again.
                    signals.pass_on()
                    failed = current
            elif self._opening.begin():
                try:
                    if self._current is current:
                        reply = self._put_first(request, left_s)
                finally:
                    self._opening.finish()
            elif not self._opening.wait(left_s / 2):
                # An interrupted caller may never finish. A second session for the same period does no harm.
                reply = self._put_first(request, left_to_write_s(deadline, timeout_s))
        return calls.put_result(reply, reply.header.revision)

    def _put_first(self, request: kv_pb2.PutRequest, timeout_s: float) -> kv_pb2.PutResponse:
        """Writes a message in a new session, which the next messages will share."""
        keep_s = self._keep_s

        def put(ttl_s: float) -> kv_pb2.PutResponse:
            until_s = io.now_s() + max(ttl_s - keep_s, keep_s / SLACK**2)
            reply = put_expiring(
                self._connection, self._writes, request, ttl_s, timeout_s, self._metadata
            )
            self._current = request.session, until_s
            return reply

        with ttl_errors.naming("keep_s"):
            try:
                return put(keep_s + keep_s / SLACK)
            except errors.InvalidArgument:
                # The cluster's longest TTL may leave no room for the slack. Messages may then expire slightly early.
                signals.pass_on()
                return put(keep_s)
