"""Builds the changes of keys that the tests of this folder share."""

from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Cause, Event, KeyValue


def change(keyspace: Keyspace, *changes: tuple[bytes, bytes | None], session: int = 0) -> None:
    """Commits puts (key, value) and deletes (key, None) in one revision."""
    revision = keyspace.revision + 1
    events = []
    for key, value in changes:
        prev = keyspace.get(key)
        if value is None:
            events.append(Event(key, None, prev, Cause.DELETED))
        elif prev is None:
            kv = KeyValue(key, value, revision, revision, 1, session)
            events.append(Event(key, kv, prev))
        else:
            kv = KeyValue(key, value, prev.create_revision, revision, prev.version + 1, session)
            events.append(Event(key, kv, prev))
    keyspace.commit(tuple(events))
