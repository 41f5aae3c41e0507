"""Remembers the sessions that gave keys a TTL, and were closed after losing their last key.

History has only the id of a key's session. To restore such a key, a member also needs the session's TTL and owner.
These records are not part of the replicated state, because members of earlier releases lack them. So no command may
depend on them. A snapshot file carries them as its supplement, through a restart and to a member that catches up.
"""

from collections import OrderedDict
from collections.abc import Callable

import msgspec

from coordinator.errors import DamageError
from coordinator.state.model import EndedTtl, Session
from coordinator_common.key_ttl import MARK

REMEMBERED_MAX = 20_000
RECORD_SIZE_BYTES_MAX = 1024
"""A session with so much metadata that its record is larger is not remembered."""


class EndedTtls:
    """The sessions that have ended most recently. They are kept encoded, which takes less memory."""

    def __init__(self) -> None:
        self._records = OrderedDict[int, bytes]()

    def closed_empty(self, session: Session, revision: int, time_ms: int) -> None:
        """Remembers a session that was closed without keys, if it is marked as the TTL of a key."""
        if MARK not in session.metadata:
            return
        record = msgspec.msgpack.encode(EndedTtl(session, revision, time_ms))
        if len(record) <= RECORD_SIZE_BYTES_MAX:
            self._records[session.id] = record
        if len(self._records) > REMEMBERED_MAX:
            self._records.popitem(last=False)

    def opened(self, id: int) -> None:
        """Forgets a session whose id is in use again."""
        self._records.pop(id, None)

    def get(self, id: int) -> EndedTtl | None:
        """Returns the record of a session, or None if it is not remembered."""
        record = self._records.get(id)
        return None if record is None else msgspec.msgpack.decode(record, type=EndedTtl)

    def capture(self) -> Callable[[], bytes]:
        """Returns a function that encodes the current records for `load`. It may be called later, on any thread."""
        records = list(self._records.values())
        return lambda: msgspec.msgpack.encode(records) if records else b""

    def load(self, encoded: bytes) -> None:
        """Adds the records that `capture` has encoded. Raises DamageError."""
        if not encoded:
            return
        try:
            for record in msgspec.msgpack.decode(encoded, type=list[bytes]):
                ended = msgspec.msgpack.decode(record, type=EndedTtl)
                self._records[ended.session.id] = record
        except (msgspec.DecodeError, ValueError) as error:
            raise DamageError(f"the supplement of the snapshot is damaged: {error}") from None
