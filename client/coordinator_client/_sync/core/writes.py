# Generated from coordinator_client/_async/core/writes.py by scripts/unasync.py; edit that file instead.
"""Plain writes, and the interface that they share with numbered writes.

A numbered write (see `numbered_writes`) carries a sequence number, so that it can be sent again safely. A plain write
does not.

The clock jumps when a virtual machine is resumed from an image. So after a jump, this process may be a clone of the
process that opened the client's sessions. The sessions are then "unconfirmed" until a keep-alive shows that they belong
to this process, and writes wait for that.
"""

from google.protobuf.message import Message

from coordinator_client import errors
from coordinator_client._model.calls import Method
from coordinator_client._process import clock
from coordinator_client._sync.core.connection import Connection
from coordinator_client.pb import kv_pb2

CONFIRMATION_WAIT_S_MAX = 0.25
"""How long a write that needs no session waits at most for unconfirmed sessions."""


def needs_session(request: Message) -> bool:
    """Returns whether a write names a session, or may depend on one.

    A write depends on a session if it is fenced by a lock, or by the claim on an item of a queue.
    """
    if not isinstance(request, kv_pb2.TxnRequest):
        return bool(getattr(request, "session", 0))
    return any(each.session or each.create_revision for each in request.compares) or any(
        op.put.session or needs_session(op.txn) for op in (*request.success, *request.failure)
    )


class NoNumber(Exception):
    """A write was not sent, because it can't get the number that it needs. Only used inside of the client."""


class Writes:
    """Makes writes without numbers: a write is sent again only if it was certainly not applied."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._jumps = clock.jumps()
        """The count of clock jumps at the time when all sessions were last known to be confirmed."""

    def call[Request: Message, Reply: Message](
        self,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float | None = None,
        *,
        needs_number: bool = False,
    ) -> Reply:
        """Makes a write; raises Unavailable, OutcomeUnknown, and the error for a refusal by the cluster.

        The request message must have a field named `request`, into which a numbered write puts its number. The caller
        must not use the message afterwards.

        Numbered writes are sent without a number if they can't get one. With `needs_number`, they raise NoNumber
        instead. It has no effect if the program has turned the numbers off.
        """
        if self._jumps != clock.jumps():
            self._wait_until_confirmed(request, timeout_s)
        return self._connection.call(method, request, safe=False, timeout_s=timeout_s)

    def _wait_until_confirmed(self, request: Message, timeout_s: float | None) -> None:
        """Waits until the sessions are confirmed, so that a clone of a process can't write as the holder of a lock."""
        jumps, needed = clock.jumps(), needs_session(request)
        wait_s = self._connection.call_timeout_s(timeout_s) / 2
        if self._connection.keep_alives.wait_until_confirmed(
            wait_s if needed else min(wait_s, CONFIRMATION_WAIT_S_MAX)
        ):
            self._jumps = jumps
        elif needed:
            raise errors.Unavailable(
                "nothing was written: the time of day jumped ahead, and no node has confirmed the sessions since"
            )

    def close(self) -> None:
        """Releases the resources that the writes needed; no write can be made afterwards."""


class RepeatableWrites(Writes):
    """Makes writes that do no harm if they are applied twice, and sends them again when an answer is lost."""

    in_doubt = False
    """Whether an attempt of the last write may have been applied, or may still be, although it failed."""

    def call[Request: Message, Reply: Message](
        self,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float | None = None,
        *,
        needs_number: bool = False,
    ) -> Reply:
        self.in_doubt = False
        try:
            reply, _ = self._connection.timed_call(
                method, request, safe=True, timeout_s=timeout_s, on_doubt=self._note_doubt
            )
        except errors.CoordinatorError as error:
            if self.in_doubt:
                raise errors.OutcomeUnknown(
                    f"the write may or may not have been applied: {error}"
                ) from error
            if isinstance(error, errors.DeadlineExceeded):
                raise errors.Unavailable(f"nothing was written: {error}") from error
            raise
        return reply

    def _note_doubt(self) -> None:
        self.in_doubt = True
