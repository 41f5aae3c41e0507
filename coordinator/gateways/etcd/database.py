"""Writes a snapshot of the state as a database of etcd 3.4, which later versions can read too.

The bucket `key` contains every version of each key since the last compaction, ordered by revision. `lease` contains the
sessions, `meta` contains the compacted revision, and the `auth…` buckets contain users and roles. `cluster` and
`members…` are empty, because a restored etcd is a new cluster.
"""

import struct
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from heapq import merge
from itertools import chain
from operator import attrgetter
from typing import IO

from coordinator.gateways.etcd import render
from coordinator.gateways.etcd.bbolt import BboltWriter
from coordinator.gateways.etcd.pb import auth_pb2, maintenance_pb2, mvcc_pb2
from coordinator.net.protobuf import field, varint_field
from coordinator.state.frozen_state import PAGE_RECORDS_MAX, PAGE_SIZE_BYTES, FrozenState
from coordinator.state.model import (
    Access,
    Batch,
    Event,
    Head,
    KeyValue,
    Permission,
    RaisedAlarm,
    Role,
    Session,
    User,
)

Step = Callable[[], object]
Change = tuple[int, int, Event]
"""A revision, the position of the change within that revision, and the change."""

_REVISION = struct.Struct(">QcQ")
_NUMBER = struct.Struct(">Q")
_DELETED = b"t"
"""The suffix that marks a revision in the bucket `key` as a deletion (a tombstone)."""
_ACCESS = {
    Access.READ: auth_pb2.Permission.READ,
    Access.WRITE: auth_pb2.Permission.WRITE,
    Access.READ_WRITE: auth_pb2.Permission.READWRITE,
}
_mod_revision = attrgetter("mod_revision")


def compacted_revision(head: Head) -> int:
    """Returns the compacted revision as etcd would report it, or 0 if history was never compacted.

    etcd's history includes its compacted revision, whereas our history begins after `Head.compacted_revision`.
    """
    return min(head.compacted_revision + 1, head.revision) if head.compacted_revision else 0


def write_database(state: FrozenState, file: IO[bytes], index: int, term: int) -> Iterator[Step]:
    """Yields the steps that write a database into an empty file.

    Advance the iterator on the event loop, because that reads the next part of the state. Call each step on another
    thread before you take the next step. `index` and `term` identify the last log entry that was applied to the state.
    """
    writer = BboltWriter(file)
    yield partial(writer.open_bucket, b"key")
    yield from _write_keys(writer, state)
    yield partial(writer.open_bucket, b"lease")
    for sessions in state.sessions.sessions():
        yield partial(_put_all, writer, (_lease(session) for session, _ in sessions))
    yield partial(writer.open_bucket, b"authUsers")
    for users in state.accounts.users():
        yield partial(_put_all, writer, map(_user, users))
    yield partial(writer.open_bucket, b"authRoles")
    for roles in state.accounts.roles():
        yield partial(_put_all, writer, map(_role, roles))
    yield partial(_finish, writer, state.head, index, term)


def _put_all(writer: BboltWriter, records: Iterable[tuple[bytes, bytes]]) -> None:
    for key, value in records:
        writer.put(key, value)


def _finish(writer: BboltWriter, head: Head, index: int, term: int) -> None:
    writer.open_bucket(b"auth")
    # Turn authentication off: etcd can't read our hashes of passwords, so no user could log in.
    writer.put(b"authEnabled", b"\0")
    writer.put(b"authRevision", _NUMBER.pack(head.auth_revision))
    writer.open_bucket(b"alarm")
    for name in sorted(map(_alarm, head.alarms)):
        writer.put(name, b"")
    for name in (b"cluster", b"members", b"members_removed"):
        writer.open_bucket(name)
    writer.open_bucket(b"meta")
    writer.put(b"consistent_index", _NUMBER.pack(index))
    if compacted := compacted_revision(head):
        writer.put(b"finishedCompactRev", _revision(compacted, 0))
        writer.put(b"scheduledCompactRev", _revision(compacted, 0))
    writer.put(b"term", _NUMBER.pack(term))
    writer.finish()


def _revision(revision: int, place: int) -> bytes:
    return _REVISION.pack(revision, b"_", place)


# --- keys -------------------------------------------------------------------------------------------


def _write_keys(writer: BboltWriter, state: FrozenState) -> Iterator[Step]:
    batches = state.batches()
    first: list[Batch] = []
    if compacted_revision(state.head) > state.head.compacted_revision:
        first.append(next(batches))
    keys = _CompactedKeys(first)
    for kvs in state.keys_at_base():
        yield partial(keys.add, kvs)
    while not keys.complete:
        yield partial(keys.write_some, writer)
    for changes in _pages(chain(first, batches)):
        yield partial(_put_all, writer, map(_change, changes))


class _CompactedKeys:
    """Sorts the keys that existed at the last compaction by revision, which is the order that etcd's file needs.

    A reference to each key stays in memory until the keys are written.
    """

    def __init__(self, replacing: Iterable[Batch]) -> None:
        """`replacing` has the changes made at etcd's compacted revision (see `compacted_revision`).

        The older versions of the changed keys are left out, because etcd's compaction would have removed them.
        """
        self._replacing = replacing
        self._replaced: set[bytes] | None = None
        self._pages: list[list[KeyValue]] = []
        """The added keys. Each call of `add` appends one list (a page), sorted by ascending `mod_revision`."""
        self._sorted: Iterator[KeyValue] | None = None
        self._last = (0, 0)
        self.complete = False
        """Whether all keys have been written."""

    def add(self, kvs: list[KeyValue]) -> None:
        """Adds keys, in any order."""
        if self._replaced is None:
            self._replaced = {event.key for batch in self._replacing for event in batch.events}
        replaced = self._replaced
        self._pages.append(sorted((kv for kv in kvs if kv.key not in replaced), key=_mod_revision))

    def write_some(self, writer: BboltWriter) -> None:
        """Writes the next batch of keys. Call this only after all keys have been added."""
        if self._sorted is None:
            # Merge the sorted pages, because one large `sort` would block other threads for too long.
            self._sorted = merge(*self._pages, key=_mod_revision)
        size = 0
        for count, kv in enumerate(self._sorted, 1):
            # Number the changes within a revision anew. Their original order is lost, but clients can't see it.
            revision, place = self._last
            self._last = kv.mod_revision, place + 1 if revision == kv.mod_revision else 0
            writer.put(_revision(*self._last), render.key_value(kv).SerializeToString())
            size += len(kv.value)
            if count == PAGE_RECORDS_MAX or size >= PAGE_SIZE_BYTES:
                return
        self.complete = True


def _pages(batches: Iterable[Batch]) -> Iterator[list[Change]]:
    """Yields the changes in lists of limited size. The changes of one revision may span several lists."""
    page: list[Change] = []
    size = 0
    for batch in batches:
        for place, event in enumerate(batch.events):
            page.append((batch.revision, place, event))
            if event.kv is not None:
                size += len(event.kv.value)
            if len(page) == PAGE_RECORDS_MAX or size >= PAGE_SIZE_BYTES:
                yield page
                page, size = [], 0
    yield page


def _change(change: Change) -> tuple[bytes, bytes]:
    revision, place, event = change
    if event.kv is None:
        gone = mvcc_pb2.KeyValue(key=event.key)
        return _revision(revision, place) + _DELETED, gone.SerializeToString()
    return _revision(revision, place), render.key_value(event.kv).SerializeToString()


# --- leases, users and roles ------------------------------------------------------------------------


def _lease(session: Session) -> tuple[bytes, bytes]:
    """Returns a session's database key and value. The value is a `leasepb.Lease` with the id and the TTL in seconds."""
    ttl_s = -(-session.ttl_ms // 1000)
    return _NUMBER.pack(session.id), varint_field(1, session.id) + varint_field(2, ttl_s)


def _alarm(alarm: RaisedAlarm) -> bytes:
    kind = maintenance_pb2.CORRUPT if alarm.corrupt else maintenance_pb2.NOSPACE
    return maintenance_pb2.AlarmMember(memberID=alarm.member, alarm=kind).SerializeToString()


def _user(user: User) -> tuple[bytes, bytes]:
    """Returns an `authpb.User`, without the password's hash, which etcd can't read. The password must be set again."""
    name = user.name.encode()
    roles = b"".join(field(3, role.encode()) for role in user.roles)
    options = auth_pb2.UserAddOptions(no_password=not user.password_hash)
    return name, field(1, name) + roles + field(4, options.SerializeToString())


def _role(role: Role) -> tuple[bytes, bytes]:
    """Returns an `authpb.Role`."""
    name = role.name.encode()
    permissions = (field(2, _permission(each)) for each in role.permissions)
    return name, field(1, name) + b"".join(permissions)


def _permission(permission: Permission) -> bytes:
    end = permission.end
    message = auth_pb2.Permission(
        permType=_ACCESS[permission.access],
        key=permission.key,
        # We mark a range without an upper bound by an empty `end`, whereas etcd marks it by a zero byte.
        range_end=b"" if end is None else end or b"\0",
    )
    return message.SerializeToString()
