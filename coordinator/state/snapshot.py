"""Writes and reads snapshots: the whole state as bytes, for the disk and for members that need to catch up.

    stream  = "CSTATE" version frame…
    frame   = length (4 bytes, big endian) body
    body    = msgpack [section, [record, …]]

The version is the version of the state (`model.VERSION`). Sections come in the order in which `_parts` yields them,
each in as many frames as it needs. The stream is passed on in slices of bytes, which may be cut anywhere.

A snapshot holds the keys at the base revision (the revision of the last compaction) and all changes since, so that
history is restored too. Data that can be derived from other data is not written. For example, a change does not include
the previous version of its key. Sequence counters have their own section, and are not stored with the keys.

A `Capture` writes a snapshot in *parts*: portions of the state that are small enough to be read without blocking the
event loop. Equal states give equal bytes, however the states came about. In particular, the end of a frame depends only
on the records, not on how they were divided into parts.
"""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, islice, starmap
from operator import itemgetter
from typing import Annotated, Any

import msgspec

from coordinator.errors import DamageError, NewerFormat
from coordinator.state import supplement
from coordinator.state.accounts import Accounts, Record, stored_account
from coordinator.state.archive import ROOTS, Archive, Gap, OldVersion
from coordinator.state.ended_ttls import EndedTtls
from coordinator.state.frozen_state import PAGE_RECORDS_MAX, PAGE_SIZE_BYTES, FrozenState
from coordinator.state.keyspace import FIRST_REVISION, Keyspace
from coordinator.state.last_changes import LastChanges
from coordinator.state.model import (
    ARCHIVE_VERSION,
    DELETED_USERS_VERSION,
    DETAILS_VERSION,
    FORMER_RIGHTS_VERSION,
    NONCES_VERSION,
    RESTORED,
    SET_BACK_VERSION,
    VERSION,
    Batch,
    Cause,
    DeletedUser,
    DetailedKeyValue,
    Event,
    FormerRights,
    Head,
    KeyValue,
    Role,
    Session,
    SetBackHead,
    Stamp,
    User,
    with_details,
)
from coordinator.state.results import Result
from coordinator.state.schemas import Get
from coordinator.state.sessions import RESULTS_MAX, RequestResults, Sessions
from coordinator.state.sign_on.config import SignOnRecord
from coordinator.state.transaction import SEQUENCE_MAX
from coordinator.state.znodes.tree import Folder
from coordinator_common.snapshot_format import STATE_MAGIC as MAGIC
from coordinator_common.snapshot_format import Change, CounterRecord, DetailedChange
from coordinator_common.snapshot_format import Section as Section

FRAME_RECORDS_MAX = 1000
FRAME_SIZE_BYTES = 64 * 1024
"""The size at which a frame ends. A record is never split, even if it is larger."""


class SessionRecord(msgspec.Struct, frozen=True, array_like=True):
    """A session in a snapshot.

    Sessions are stored in ascending order of the id. A session stores the results of its client's numbered writes for
    retries, and `floor` is the lowest request number whose result may still be asked for.
    """

    session: Session
    floor: int


class ResultRecord(msgspec.Struct, frozen=True, array_like=True):
    """The stored result of a numbered write. The records are in ascending order of session and sequence."""

    session: int
    sequence: int
    revision: int
    result: Result


class ResultWithNonce(ResultRecord, frozen=True, array_like=True):
    """A result with the nonce of its write, which tells apart two writes with the same number.

    All results are decoded as this type, whether or not they have a nonce.
    """

    nonce: Annotated[int, msgspec.Meta(ge=0)] = 0


class PlainPut(msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True):
    """A change that is a put of a key without metadata for Consul or ZooKeeper.

    A frame that has only such changes can be decoded quickly as this type.
    """

    key: bytes
    value: bytes
    session: Annotated[int, msgspec.Meta(ge=0)]
    stamp: Stamp | None = None


class End(msgspec.Struct, frozen=True, array_like=True):
    """The only record of the section END: how many records each section had."""

    sessions: int
    results: int
    counters: int
    keys: int
    changes: int
    users: int = 0
    roles: int = 0
    archive: int = 0
    gaps: int = 0
    folders: int = 0
    former_rights: int = 0
    deleted_users: int = 0
    sign_on: int = 0


# --- writing ------------------------------------------------------------------------------------

CHANGE_OVERHEAD_BYTES = 16
"""The most bytes that a change takes in the stream in addition to its key and its value."""
DRAIN_SIZE_BYTES = 1024 * 1024
"""The number of bytes of the stream for which a capture plans one part. A part returns at most twice as many.

A single revision, or the results of a single session, can be larger. Extra parts, one for each multiple of this size,
then return the remaining bytes.
"""

COUNTED = (
    Section.SESSIONS,
    Section.RESULTS,
    Section.COUNTERS,
    Section.KEYS,
    Section.CHANGES,
    Section.USERS,
    Section.ROLES,
    Section.ARCHIVE,
    Section.GAPS,
    Section.FOLDERS,
    Section.FORMER_RIGHTS,
    Section.DELETED_USERS,
    Section.SIGN_ON,
)
"""The sections whose records are counted, in the order of the fields of `End`."""

Part = Callable[[], bytes]


class Capture:
    """The state at one moment, to be written as a snapshot while the state machine goes on.

    It is read in parts: the event loop takes each part in about a millisecond, and another thread encodes it.
    """

    def __init__(self, state: FrozenState, encode_supplement: Callable[[], bytes]) -> None:
        self._state = state
        self._encode_supplement = encode_supplement
        self._parts: Iterator[Part] | None = _parts(state)

    def read(self) -> Part | None:
        """Reads the next part of the state, which takes about a millisecond. Must be called on the event loop.

        Returns a function that encodes the part, or None after the last part. Call each such function once, on any
        thread, in the order in which `read` returned them.
        """
        if self._parts is None:
            return None
        part = next(self._parts, None)
        if part is None:
            self.release()
        return part

    def supplement(self) -> bytes:
        """Encodes the supplement of the snapshot file (`supplement.py`). May run on any thread."""
        return self._encode_supplement()

    def release(self) -> None:
        """Ends reading, and lets the state machine free what it kept for this capture. Idempotent."""
        self._parts = None
        self._state.release()

    def encode(self) -> Iterator[bytes]:
        """Yields the whole snapshot, for callers without another thread. The state machine must not run in parallel."""
        try:
            while (part := self.read()) is not None:
                yield part()
        finally:
            self.release()


def _parts(state: FrozenState) -> Iterator[Part]:
    writer = _Writer(state.head.version)
    yield partial(writer.add, Section.HEAD, (state.head,))
    for sessions in state.sessions.sessions():
        yield partial(writer.add, Section.SESSIONS, starmap(SessionRecord, sessions))
    for results, size in _split_by_size(state.sessions.results()):
        yield partial(writer.add, Section.RESULTS, _result_records(results))
        yield from _drains(writer, size)
    for counters in state.counters():
        yield partial(writer.add, Section.COUNTERS, starmap(CounterRecord, counters))
    for kvs in state.keys_at_base():
        yield partial(writer.add, Section.KEYS, kvs)
    yield from _history_parts(writer, state.batches())
    for users in state.accounts.users():
        yield partial(writer.add, Section.USERS, map(stored_account, users))
    for roles in state.accounts.roles():
        yield partial(writer.add, Section.ROLES, roles)
    for versions in state.archive.versions():
        yield partial(writer.add, Section.ARCHIVE, versions)
    for gaps in state.archive.gaps():
        yield partial(writer.add, Section.GAPS, gaps)
    for folders in state.folders():
        yield partial(writer.add, Section.FOLDERS, folders)
    for former in state.accounts.former():
        yield partial(writer.add, Section.FORMER_RIGHTS, former)
    for deleted in state.accounts.deleted():
        yield partial(writer.add, Section.DELETED_USERS, deleted)
    for sign_on in state.accounts.sign_on():
        yield partial(writer.add, Section.SIGN_ON, sign_on)
    yield writer.end


def _split_by_size(
    pages: Iterable[list[tuple[int, RequestResults]]],
) -> Iterator[tuple[list[tuple[int, RequestResults]], int]]:
    """Yields the results of as many sessions at a time as fit into a part, and their size."""
    for page in pages:
        gathered: list[tuple[int, RequestResults]] = []
        size = 0
        for id, results in page:
            gathered.append((id, results))
            size += results.size_bytes
            if size >= PAGE_SIZE_BYTES:
                yield gathered, size
                gathered, size = [], 0
        yield gathered, size


def _result_records(by_session: Iterable[tuple[int, RequestResults]]) -> Iterator[ResultRecord]:
    for id, results in by_session:
        for sequence, stored in sorted(results.by_number.items(), key=itemgetter(0)):
            fields = id, sequence, stored.revision, stored.result
            yield ResultWithNonce(*fields, stored.nonce) if stored.nonce else ResultRecord(*fields)


def _history_parts(writer: _Writer, batches: Iterator[Batch]) -> Iterator[Part]:
    """Yields the parts for history, each with a limited number of events (changes of keys).

    A revision with more events than the limit is still encoded in one part. But measuring its size is spread over
    several calls of `Capture.read`, and so is returning its encoded bytes.
    """
    gathered: list[Batch] = []
    size = looked_at = 0
    for batch in batches:
        gathered.append(batch)
        for event in batch.events:
            size += len(event.key) + CHANGE_OVERHEAD_BYTES
            if event.kv is not None:
                size += len(event.kv.value)
            looked_at += 1
            if looked_at == PAGE_RECORDS_MAX and len(batch.events) > PAGE_RECORDS_MAX:
                looked_at = 0
                yield writer.drain
        if size >= PAGE_SIZE_BYTES or looked_at >= PAGE_RECORDS_MAX:
            yield partial(writer.add, Section.CHANGES, map(_changes_of, gathered))
            yield from _drains(writer, size)
            gathered, size, looked_at = [], 0, 0
    if gathered:
        yield partial(writer.add, Section.CHANGES, map(_changes_of, gathered))


def _drains(writer: _Writer, size: int) -> Iterator[Part]:
    """Yields enough extra parts to return the bytes that a large part has left in the writer."""
    for _ in range(size // DRAIN_SIZE_BYTES):
        yield writer.drain


def _changes_of(batch: Batch) -> tuple[Change, ...]:
    change = _change_of(batch.events[0], batch.stamp)
    if batch.znode_steps is not None:
        detailed = DetailedChange(*msgspec.structs.astuple(change))
        change = msgspec.structs.replace(detailed, znode_steps=batch.znode_steps)
    return (change,) if len(batch.events) == 1 else (change, *map(_change_of, batch.events[1:]))


def _change_of(event: Event, stamp: Stamp | None = None) -> Change:
    kv = event.kv
    if kv is None:
        return Change(event.key, None, event.cause, stamp)
    if type(kv) is KeyValue:
        return Change(event.key, kv.value, kv.session, stamp)
    return DetailedChange(event.key, kv.value, kv.session, stamp, kv.flags, kv.lock_index, kv.znode)


class _Writer:
    """Encodes records, in the order of the sections, into frames that end at fixed limits."""

    def __init__(self, version: int) -> None:
        self._encode = msgspec.msgpack.Encoder().encode
        self._written = bytearray(MAGIC) + bytes((version,))
        self._section = Section.HEAD
        self._frame: list[msgspec.Raw] = []
        self._frame_size = 0
        self._detailed = False
        self._counts = dict.fromkeys(Section, 0)
        self._counted: tuple[Section, ...] = COUNTED
        if version < FORMER_RIGHTS_VERSION:
            later = Section.FORMER_RIGHTS if version >= ARCHIVE_VERSION else Section.ARCHIVE
            self._counted = COUNTED[: COUNTED.index(later)]
        elif version < DELETED_USERS_VERSION:
            self._counted = COUNTED[: COUNTED.index(Section.DELETED_USERS)]

    def add(self, section: Section, records: Iterable[object]) -> bytes:
        """Encodes more records of a section; returns the next finished frames (see `drain`)."""
        self._add(section, records)
        return self.drain()

    def _add(self, section: Section, records: Iterable[object]) -> None:
        if section is not self._section:
            self._close()
            self._section = section
        for record in records:
            encoded = self._encode(record)
            self._frame.append(msgspec.Raw(encoded))
            self._frame_size += len(encoded)
            if type(record) is DetailedKeyValue:
                self._detailed = True
            if self._frame_size >= FRAME_SIZE_BYTES or len(self._frame) >= FRAME_RECORDS_MAX:
                self._close()

    def end(self) -> bytes:
        """Ends the stream; returns the rest of it."""
        self._close()
        self._add(Section.END, ([self._counts[section] for section in self._counted],))
        self._close()
        return self._take(len(self._written))

    def drain(self) -> bytes:
        """Returns the next bytes of the finished frames, up to a limit."""
        return self._take(2 * DRAIN_SIZE_BYTES)

    def _close(self) -> None:
        if self._frame:
            section = Section.DETAILED_KEYS if self._detailed else self._section
            body = self._encode((section, self._frame))
            self._written += len(body).to_bytes(4, "big")
            self._written += body
            self._counts[self._section] += len(self._frame)
            self._frame, self._frame_size, self._detailed = [], 0, False

    def _take(self, size: int) -> bytes:
        taken = bytes(self._written[:size])
        del self._written[:size]
        return taken


# --- reading ------------------------------------------------------------------------------------

_frame_decoder = msgspec.msgpack.Decoder(tuple[Section, msgspec.Raw])
_RECORDS: dict[Section, msgspec.msgpack.Decoder[Any]] = {
    Section.HEAD: msgspec.msgpack.Decoder(list[SetBackHead]),
    Section.SESSIONS: msgspec.msgpack.Decoder(list[SessionRecord]),
    Section.RESULTS: msgspec.msgpack.Decoder(list[ResultWithNonce]),
    Section.COUNTERS: msgspec.msgpack.Decoder(list[CounterRecord]),
    Section.KEYS: msgspec.msgpack.Decoder(list[KeyValue]),
    Section.DETAILED_KEYS: msgspec.msgpack.Decoder(list[DetailedKeyValue]),
    Section.CHANGES: msgspec.msgpack.Decoder(list[list[DetailedChange]]),
    Section.END: msgspec.msgpack.Decoder(list[End]),
    Section.USERS: msgspec.msgpack.Decoder(list[User]),
    Section.ROLES: msgspec.msgpack.Decoder(list[Role]),
    Section.ARCHIVE: msgspec.msgpack.Decoder(list[OldVersion]),
    Section.GAPS: msgspec.msgpack.Decoder(list[Gap]),
    Section.FOLDERS: msgspec.msgpack.Decoder(list[Folder]),
    Section.FORMER_RIGHTS: msgspec.msgpack.Decoder(list[FormerRights]),
    Section.DELETED_USERS: msgspec.msgpack.Decoder(list[DeletedUser]),
    Section.SIGN_ON: msgspec.msgpack.Decoder(list[SignOnRecord]),
}
_plain_puts = msgspec.msgpack.Decoder(list[Annotated[list[PlainPut], msgspec.Meta(min_length=1)]])


StateParts = tuple[Head, Keyspace, Sessions, Accounts, Archive]


class Prepared:
    """A state that was built from a snapshot, and with which `StateMachine.restore` can replace the current state."""

    def __init__(self, parts: StateParts) -> None:
        self._parts: StateParts | None = parts
        self.ended_ttls = EndedTtls()
        """The ended sessions of keys with a TTL."""

    def load_supplement(self, encoded: bytes) -> None:
        """Adds what `Capture.supplement` has encoded for the same snapshot. Raises DamageError."""
        assert self._parts is not None, "the prepared state was used already"
        _, keyspace, _, accounts, _ = self._parts
        supplement.load(encoded, self.ended_ttls, keyspace, accounts)

    def take(self) -> StateParts:
        """Returns the components of the state. Works only once, as two state machines must not share them."""
        assert self._parts is not None, "the prepared state was used already"
        parts, self._parts = self._parts, None
        return parts


def prepare(slices: Iterable[bytes], existing: Get | None = None) -> Prepared:
    """Returns the state in a snapshot; raises DamageError if the bytes are not a valid snapshot.

    `existing` returns a version of a key that is in memory already. If the snapshot has an equal version, the new state
    shares that object. So `existing` only affects memory use, never the content of the state.
    """
    try:
        records = _Records(slices)
        heads = list(records.of(Section.HEAD))
        _require(len(heads) == 1, "it does not have one head")
        return _Restoration(heads[0], existing).run(records)
    except _UNREADABLE as error:
        raise _damage(str(error)) from error


def prepare_readable(
    slices: Iterable[bytes], earlier: FrozenState | None = None
) -> tuple[Prepared, Section | None]:
    """Returns as much of the state in a damaged snapshot as can be read, and the section in which reading stopped.

    The section is None if everything was read. Otherwise it is SESSIONS, KEYS, CHANGES, USERS or ARCHIVE. Damage in any
    other section is reported as the nearest of these five that comes before it in the snapshot. Raises DamageError if
    not even the first section, HEAD, can be read. If an `earlier` state is given, it supplies the data that can't be
    read.
    """
    try:
        records = _Records(slices, lenient=True)
        heads = list(records.of(Section.HEAD))
        _require(len(heads) == 1, "it does not have one head")
        return _Restoration(heads[0], None).run_while_readable(records, earlier)
    except _UNREADABLE as error:
        raise _damage(str(error)) from error


_UNREADABLE = (msgspec.MsgspecError, ValueError, RecursionError)


class _Records:
    """Reads a stream section by section."""

    def __init__(self, slices: Iterable[bytes], *, lenient: bool = False) -> None:
        """With `lenient`, damage ends the stream instead of raising an error."""
        self._frames = _until_damage(_split(slices)) if lenient else _split(slices)
        self._next = next(self._frames, None)

    def of(self, *sections: Section) -> Iterator[Any]:
        """Yields the records of the next frames, as long as the frames belong to one of `sections`."""
        for section, body in self.frames(*sections):
            yield from _RECORDS[section].decode(body)

    def frames(self, *sections: Section) -> Iterator[tuple[Section, msgspec.Raw]]:
        """Yields the next frames without decoding them, as long as they belong to one of `sections`."""
        while self._next is not None and self._next[0] in sections:
            yield self._next
            self._next = next(self._frames, None)

    @property
    def exhausted(self) -> bool:
        return self._next is None


def _until_damage(
    frames: Iterator[tuple[Section, msgspec.Raw]],
) -> Iterator[tuple[Section, msgspec.Raw]]:
    with contextlib.suppress(DamageError, *_UNREADABLE):
        yield from frames


def _split(slices: Iterable[bytes]) -> Iterator[tuple[Section, msgspec.Raw]]:
    buffer = bytearray()
    start = len(MAGIC) + 1
    opened = False
    for piece in slices:
        buffer += piece
        if not opened and len(buffer) >= start:
            _require(buffer.startswith(MAGIC), "it does not begin like a snapshot")
            if (version := buffer[start - 1]) > VERSION:
                raise NewerFormat("the snapshot of the state", version, VERSION)
            _require(version >= 1, "its format version is unknown")
            del buffer[:start]
            opened = True
        while opened and len(buffer) >= 4:
            stop = 4 + int.from_bytes(buffer[:4], "big")
            if len(buffer) < stop:
                break
            frame = bytes(buffer[4:stop])
            del buffer[:stop]
            yield _frame_decoder.decode(frame)
    _require(opened and not buffer, "it ends too early")


class _Restoration:
    """Builds the state, and refuses records that no sequence of commands can have produced."""

    def __init__(self, head: Head, existing: Get | None) -> None:
        _require(head.revision >= FIRST_REVISION, "its revision is out of bounds")
        _require(
            0 <= head.compacted_revision <= head.revision, "its compacted revision is out of bounds"
        )
        _require(
            min(head.leader_term, head.time_ms) >= 0
            and head.cluster_id >= RESTORED
            and 1 <= head.version <= VERSION
            and head.auth_revision >= 1
            and (head.set_back is None or head.version >= SET_BACK_VERSION),
            "its head is out of bounds",
        )
        self._head = head
        self._existing = existing
        self._sessions = Sessions()
        self._keyspace = Keyspace(
            max(head.compacted_revision, FIRST_REVISION), head.compacted_revision
        )
        self._accounts = Accounts(head.auth_enabled, head.auth_revision, head.auth_secret)
        if head.auth_revision > 1:
            self._accounts.rights_changes = LastChanges(head.revision + 1)
        self._archive = Archive()

    def run(self, records: _Records) -> Prepared:
        counts = (
            self._take_sessions(records.of(Section.SESSIONS)),
            self._take_results(records.of(Section.RESULTS)),
            self._take_counters(records.of(Section.COUNTERS)),
            self._take_keys(records.frames(Section.KEYS, Section.DETAILED_KEYS)),
            self._take_changes(records.frames(Section.CHANGES)),
            self._take_accounts(records.of(Section.USERS)),
            self._take_accounts(records.of(Section.ROLES)),
            self._take_archive(records.of(Section.ARCHIVE)),
            self._take_gaps(records.of(Section.GAPS)),
            self._take_folders(records.of(Section.FOLDERS)),
            self._take_accounts(records.of(Section.FORMER_RIGHTS)),
            self._take_accounts(records.of(Section.DELETED_USERS)),
            self._take_accounts(records.of(Section.SIGN_ON)),
        )
        _require(list(records.of(Section.END)) == [End(*counts)], "its sections are not complete")
        _require(records.exhausted, "there is more data after its end")
        _require(self._keyspace.revision == self._head.revision, "its history has a gap")
        for owner in self._keyspace.owners():
            _require(owner in self._sessions, "a key's session does not exist")
        _require(
            self._head.version >= ARCHIVE_VERSION or not self._archive.size_bytes,
            "its version has no archive",
        )
        _require(
            self._head.version >= FORMER_RIGHTS_VERSION or not counts[-3],
            "its version has no former rights",
        )
        _require(
            self._head.version >= DELETED_USERS_VERSION or not any(counts[-2:]),
            "its version has no deleted users and no sign-on",
        )
        return Prepared((self._head, self._keyspace, self._sessions, self._accounts, self._archive))

    def run_while_readable(
        self, records: _Records, earlier: FrozenState | None
    ) -> tuple[Prepared, Section | None]:
        """See `prepare_readable`."""
        stopped_in: Section | None = Section.SESSIONS
        with contextlib.suppress(DamageError, *_UNREADABLE):
            self._take_sessions(records.of(Section.SESSIONS))
            self._take_results(records.of(Section.RESULTS))
            self._take_counters(records.of(Section.COUNTERS))
            stopped_in = Section.KEYS
            self._take_keys(records.frames(Section.KEYS, Section.DETAILED_KEYS))
            _require(not records.exhausted, "it ends too early")
            stopped_in = Section.CHANGES
            self._take_changes(records.frames(Section.CHANGES))
            _require(self._keyspace.revision == self._head.revision, "its history has a gap")
            stopped_in = Section.USERS
            self._take_accounts(records.of(Section.USERS))
            self._take_accounts(records.of(Section.ROLES))
            _require(not records.exhausted, "it ends too early")
            stopped_in = Section.ARCHIVE
            self._take_archive(records.of(Section.ARCHIVE))
            self._take_gaps(records.of(Section.GAPS))
            self._take_folders(records.of(Section.FOLDERS))
            self._take_accounts(records.of(Section.FORMER_RIGHTS))
            self._take_accounts(records.of(Section.DELETED_USERS))
            self._take_accounts(records.of(Section.SIGN_ON))
            _require(bool(list(records.of(Section.END))), "it ends too early")
            stopped_in = None
        if earlier is not None and stopped_in is not None:
            self._fill_in(earlier, stopped_in)
        for owner in sorted(self._keyspace.owners()):
            if owner not in self._sessions:
                self._sessions.open(
                    Session(
                        owner, ttl_ms=1_000, disconnect_grace_ms=0, metadata=(), open_revision=0
                    )
                )
        head = msgspec.structs.replace(self._head, revision=self._keyspace.revision)
        parts = (head, self._keyspace, self._sessions, self._accounts, self._archive)
        return Prepared(parts), stopped_in

    def _fill_in(self, earlier: FrozenState, stopped_in: Section) -> None:
        keyspace, revision = self._keyspace, self._keyspace.revision
        if stopped_in <= Section.KEYS:
            # Keys are read in ascending order. So if a key of the earlier state sorts before the last key read and is
            # missing, it was deleted. Only the keys after the last key read are filled in.
            last = max(keyspace.copy_keys(b"", None), default=b"")
            # If entries are missing from the log, keys of the earlier state may have higher revisions than the
            # recovered state. A key can't be newer than its state, so the keys' revisions are capped at the recovered
            # revision.
            keyspace.load(
                [
                    msgspec.structs.replace(
                        kv,
                        create_revision=min(kv.create_revision, revision),
                        mod_revision=min(kv.mod_revision, revision),
                    )
                    for kv in chain.from_iterable(earlier.keys_now())
                    if kv.key > last
                ]
            )
        if stopped_in <= Section.CHANGES:
            # The log may still replay writes that are missing from the recovered keys. Those writes need their
            # sessions, and must not count as already applied, so the sessions are kept without their results.
            former = (session for page in earlier.sessions.sessions() for session, _ in page)
            sessions = {each.id: each for each in chain(former, self._sessions.above(0))}
            self._sessions = Sessions()
            for session in sessions.values():
                self._sessions.open(session)
        if stopped_in <= Section.USERS and not any(self._accounts.users()):
            for record in chain.from_iterable(earlier.accounts.records()):
                self._accounts.load(record)
        if not self._archive.size_bytes:
            with contextlib.suppress(DamageError):
                self._take_archive(chain.from_iterable(earlier.archive.versions()))
                self._take_gaps(chain.from_iterable(earlier.archive.gaps()))

    def _take_sessions(self, records: Iterator[SessionRecord]) -> int:
        count = last = 0
        for record in records:
            _require(record.session.id > last, "its sessions are out of order")
            _require(record.floor >= 0, "a session's floor is out of bounds")
            last = record.session.id
            count += 1
            self._sessions.open(record.session)
            self._sessions.acknowledge(last, record.floor)
        return count

    def _take_results(self, records: Iterator[ResultWithNonce]) -> int:
        count = floor = of_session = 0
        last = (0, 0)
        for record in records:
            _require(record.session in self._sessions, "a result's session does not exist")
            place = (record.session, record.sequence)
            if place[0] != last[0]:
                results = self._sessions.results_of(record.session)
                floor, of_session = results.floor if results is not None else 0, 0
            _require(record.sequence >= floor, "a result was acknowledged")
            _require(place > last, "its results are out of order")
            last = place
            count += 1
            of_session += 1
            _require(of_session <= RESULTS_MAX, "a session has too many results")
            _require(
                self._head.version >= NONCES_VERSION or not record.nonce,
                "its version has no nonces",
            )
            self._sessions.keep(*place, record.revision, record.result, record.nonce)
        return count

    def _take_counters(self, records: Iterator[CounterRecord]) -> int:
        counters = self._keyspace.counters
        last = b""
        for record in records:
            _require(record.parent > last or not len(counters), "its counters are out of order")
            _require(0 < record.number <= SEQUENCE_MAX + 1, "a counter is out of bounds")
            last = record.parent
            self._keyspace.set_counter(last, record.number)
        return len(counters)

    def _take_keys(self, frames: Iterator[tuple[Section, msgspec.Raw]]) -> int:
        last: bytes | None = None
        base = self._keyspace.base_revision
        for section, body in frames:
            kvs: list[KeyValue] = _RECORDS[section].decode(body)
            for kv in kvs:
                if last is not None and kv.key <= last:
                    raise _damage("its keys are out of order")
                if not (
                    FIRST_REVISION < kv.create_revision <= kv.mod_revision <= base
                    and kv.version >= 1
                    and kv.session >= 0
                ):
                    raise _damage("a key is out of bounds")
                last = kv.key
            if section is Section.DETAILED_KEYS or self._existing is not None:
                kvs = list(map(self._shared, kvs))
            self._keyspace.load(kvs)
        return len(self._keyspace)

    def _take_changes(self, frames: Iterator[tuple[Section, msgspec.Raw]]) -> int:
        for section, body in frames:
            if not self._take_created(body):
                for changes in _RECORDS[section].decode(body):
                    self._take_revision(changes)
        return self._keyspace.history_size

    def _take_created(self, body: msgspec.Raw) -> bool:
        """Applies a whole frame at once if its changes are all `PlainPut`s of new keys; returns whether it did."""
        try:
            frame = _plain_puts.decode(body)
        except msgspec.ValidationError:
            return False
        if not self._keyspace.are_new([put.key for puts in frame for put in puts]):
            return False
        revisions: list[list[KeyValue]] = []
        stamp = None
        for revision, puts in enumerate(frame, self._keyspace.revision + 1):
            # Consecutive revisions with equal stamps (author and time) share one stamp object, to save memory.
            if puts[0].stamp != stamp:
                stamp = puts[0].stamp
            kvs = []
            for put in puts:
                kvs.append(KeyValue(put.key, put.value, revision, revision, 1, put.session, stamp))
            revisions.append(kvs if self._existing is None else list(map(self._shared, kvs)))
        self._keyspace.load_created(revisions)
        return True

    def _take_revision(self, changes: list[DetailedChange]) -> None:
        _require(bool(changes), "a revision has no changes")
        stamp = changes[0].stamp
        if len(changes) == 1:
            events: tuple[Event, ...] = (self._event(changes[0], stamp),)
        else:
            events = tuple([self._event(change, stamp) for change in changes])
            _require(len({event.key for event in events}) == len(events), "a key changed twice")
        self._keyspace.commit(events, stamp, changes[0].znode_steps)

    def _take_accounts(self, records: Iterator[Record]) -> int:
        count = 0
        last = ""
        for record in records:
            _require(record.name > last, "its users or roles are out of order")
            last = record.name
            count += 1
            self._accounts.load(record)
        return count

    def _take_archive(self, records: Iterator[OldVersion]) -> int:
        count = 0
        last = (b"", 0)
        while versions := list(islice(records, FRAME_RECORDS_MAX)):
            for version in versions:
                kv, live = version.kv, self._keyspace.get(version.kv.key)
                _require((kv.key, kv.mod_revision) >= last, "its archive is out of order")
                newest = self._head.revision if live is None else live.mod_revision
                _require(
                    kv.key.startswith(ROOTS)
                    and FIRST_REVISION < kv.create_revision <= kv.mod_revision
                    and kv.mod_revision < version.end_revision <= newest
                    and kv.version >= 1
                    and kv.session >= 0,
                    "an archived version is out of bounds",
                )
                last = (kv.key, version.end_revision)
            self._archive.add(versions)
            count += len(versions)
        return count

    def _take_gaps(self, records: Iterator[Gap]) -> int:
        last = b""
        for gap in records:
            _require(
                FIRST_REVISION <= gap.first_revision < gap.end_revision <= self._head.revision,
                "a gap of its archive is out of bounds",
            )
            _require(gap.place > last, "the gaps of its archive are out of order")
            last = gap.place
            self._archive.add_gap(gap)
        return len(self._archive.gaps)

    def _take_folders(self, records: Iterator[Folder]) -> int:
        folders: dict[bytes, Folder] = {}
        last = b""
        for folder in records:
            _require(folder.key > last, "its folders are out of order")
            _require(
                self._head.version >= DETAILS_VERSION
                and folder.created >= 0
                and 0 <= folder.pzxid <= self._head.revision,
                "a folder is out of bounds",
            )
            last = folder.key
            folders[last] = folder
        keyspace = self._keyspace
        _require(
            not folders or keyspace.tree.load(keyspace, folders), "its folders don't fit its keys"
        )
        return len(folders)

    def _event(self, change: DetailedChange, stamp: Stamp | None) -> Event:
        key = change.key
        prev = self._keyspace.get(key)
        if change.value is None:
            _require(prev is not None, "a deleted key was not there")
            return Event(key, None, prev, Cause(change.number))
        _require(change.number >= 0, "a key's session is out of bounds")
        revision = self._keyspace.revision + 1
        if prev is None:
            created, version = revision, 1
        else:
            created, version = prev.create_revision, prev.version + 1
        kv = KeyValue(key, change.value, created, revision, version, change.number, stamp)
        if change.flags or change.lock_index or change.znode is not None:
            kv = with_details(kv, change.flags, change.lock_index, change.znode)
        kv = self._shared(kv)
        return Event(kv.key, kv, prev)

    def _shared(self, kv: KeyValue) -> KeyValue:
        if type(kv) is not KeyValue:
            kv = with_details(kv, kv.flags, kv.lock_index, kv.znode)
            _require(
                self._head.version >= DETAILS_VERSION and min(kv.flags, kv.lock_index) >= 0,
                "the details of a key are out of bounds",
            )
        existing = None if self._existing is None else self._existing(kv.key)
        return existing if existing is not None and existing == kv else kv


def _damage(reason: str) -> DamageError:
    return DamageError(f"the snapshot of the state is damaged: {reason}")


def _require(condition: bool, reason: str) -> None:
    if not condition:
        raise _damage(reason)
