"""Consul's sessions.

A Consul session is an ordinary session plus a *record*, which says what happens to the session's keys when it ends.

The record is stored as a key, so that it can be watched. The session does not own that key, because the session's user
would then need the right to write it. Instead, the state machine writes the record when the session opens, and deletes
it when the session ends.

A *lock delay* is the time after the end of a session during which its keys can't be locked again. The delay is stored
as a key too, whose value is the time at which the delay ends. That key is owned by a session of the cluster itself,
whose TTL equals the delay, so the key disappears afterwards.
"""

import re
from collections.abc import Callable

from coordinator.state.accounts import Accounts
from coordinator.state.commands import SuccessorSession
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import (
    DELETED,
    FORMER_RIGHTS_VERSION,
    SET_BACK_VERSION,
    Access,
    Cause,
    Event,
    KeyValue,
    Session,
    Stamp,
    with_details,
)
from coordinator.state.session_end import SessionEnd
from coordinator.state.view import View
from coordinator_common.snapshot_format import CONSUL_SESSIONS
from coordinator_common.snapshot_format import Record as Record
from coordinator_common.snapshot_format import record_in as record_in

ROOT = b"/system/consul/"
RECORDS = CONSUL_SESSIONS
DELAYS = ROOT + b"lock-delays/"
TOKEN_USERS = "consul-token:"
"""Each Consul token is represented by a user whose name begins with this prefix."""
LOCK_DELAY_MS_MAX = 60_000
WITHOUT_TTL_MS = 100 * 365 * 86_400_000
"""The TTL of the underlying session if the Consul session has no TTL."""
_RECORD_KEY = re.compile(RECORDS + b"([0-9a-f]{16})")
_SUCCESSOR_BIT = 1 << 63
_SUCCESSOR_METADATA = (("coordinator.lock-delay", ""),)


def record_key(session: int) -> bytes:
    return RECORDS + b"%016x" % session


def session_of(key: bytes) -> int:
    """Returns the session id in the key of a record; 0 for any other key below RECORDS."""
    found = _RECORD_KEY.fullmatch(key)
    return int(found[1], 16) if found else 0


def acting_in(
    session: Session,
    user: str,
    accounts: Accounts,
    get: Callable[[bytes], KeyValue | None],
    version: int,
) -> str:
    """Returns the user name that counts when checking whether `user` may use a session.

    The result is the name of the session's author (the user who opened it) if the Consul token of `user` counts as a
    replacement for the author's token. Otherwise the result is `user`.

    A token counts as a replacement if it has the same policies as the author's token. Once the author is deleted, any
    token counts. In both cases the new token must have write access to some key. The rights to the session's keys are
    checked separately.
    """
    author = session.author
    if version < FORMER_RIGHTS_VERSION or user == author or not user.startswith(TOKEN_USERS):
        return user
    old, new = accounts.user(author), accounts.user(user)
    if new is None or get(record_key(session.id)) is None:
        return user
    if not accounts.rights(user).ranges(Access.WRITE):
        return user
    same = old is not None and author.startswith(TOKEN_USERS) and old.roles == new.roles
    return author if same or author == DELETED else user


def is_delayed(view: View, key: bytes, time_ms: int, version: int) -> bool:
    """Returns whether a key can't be acquired yet, as the session that held it has just ended."""
    delay = view.get(DELAYS + key)
    if delay is None or not delay.value.isdigit() or len(delay.value) > 20:
        return False
    late_ms = time_ms - int(delay.value)
    # If the delay's key still exists more than LOCK_DELAY_MS_MAX after the delay's end, the clock may have jumped
    # forward. The delay then lasts until the session that owns the key expires, which does not depend on the wall
    # clock.
    jumped = version >= SET_BACK_VERSION and late_ms > LOCK_DELAY_MS_MAX and delay.session != 0
    return late_ms < 0 or jumped


def plan_open(keyspace: Keyspace, session: int, record: bytes, stamp: Stamp | None) -> Event:
    """Returns the change that writes the record of a new session."""
    return _put(keyspace, record_key(session), record, 0, stamp)


def plan_end(keyspace: Keyspace, session: int, cause: Cause, stamp: Stamp) -> SessionEnd | None:
    """Returns the changes that end a session; None if it has no record. The changes are not applied."""
    stored = keyspace.get(record_key(session))
    if stored is None:
        return None
    record = record_in(stored)
    delay_ms = min(record.lock_delay_ns // 1_000_000, LOCK_DELAY_MS_MAX)
    successor = SuccessorSession(session ^ _SUCCESSOR_BIT, delay_ms, _SUCCESSOR_METADATA)
    delays = delay_ms > 0 and successor.id > 0
    owned = keyspace.keys_of(session)
    events: dict[bytes, Event] = {}
    for key in owned:
        prev = keyspace.get(key)
        assert prev is not None
        deleted = Event(key, None, prev, cause)
        events[key] = deleted if record.deletes else _put(keyspace, key, prev.value, 0, stamp)
    for key in owned if delays else ():
        until = b"%d" % (stamp.time_ms + delay_ms)
        events[DELAYS + key] = _put(keyspace, DELAYS + key, until, successor.id, stamp)
    events[stored.key] = Event(stored.key, None, stored, cause)
    return SessionEnd(
        tuple(events[key] for key in sorted(events)),
        (successor,) if delays and owned else (),
        len(owned) if record.deletes else 0,
    )


def _put(keyspace: Keyspace, key: bytes, value: bytes, session: int, stamp: Stamp | None) -> Event:
    prev, revision = keyspace.get(key), keyspace.revision + 1
    if prev is None:
        return Event(key, KeyValue(key, value, revision, revision, 1, session, stamp), None)
    kv = KeyValue(key, value, prev.create_revision, revision, prev.version + 1, session, stamp)
    return Event(key, with_details(kv, prev.flags, prev.lock_index, prev.znode), prev)
