"""The values that calls return. All are immutable; keys and values are bytes, revisions count from 1."""

from __future__ import annotations

import enum
from dataclasses import Field, FrozenInstanceError, dataclass, field, make_dataclass
from datetime import datetime
from typing import Any, ClassVar

import msgspec


class KeyValue(msgspec.Struct, frozen=True, gc=False):
    """One version of one key.

    A range read creates thousands of these objects. So this class is a msgspec struct, which is created in a fraction
    of the time of a dataclass.
    """

    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]

    key: bytes
    value: bytes
    create_revision: int
    """The revision at which the key was created. If it was deleted and created again, the latest creation counts."""
    mod_revision: int
    """The revision of the key's last change."""
    version: int
    """The number of writes since the key was created; 1 for a new key."""
    session: int = 0
    """The id of the session that owns the key; 0 if there is none. The key is deleted when that session ends."""

    @property
    def text(self) -> str:
        """The value as text; raises UnicodeDecodeError if the value is not valid UTF-8."""
        return self.value.decode()

    @property
    def name(self) -> str:
        """The key as text; bytes that are not UTF-8 are shown as escapes."""
        return self.key.decode(errors="backslashreplace")


def _act_as_dataclass(kind: type[msgspec.Struct]) -> None:
    """Lets programs use a frozen struct like a frozen dataclass, with the functions and errors of `dataclasses`."""
    made: Any = make_dataclass(
        kind.__name__,
        [
            (each.name, each.type, field() if each.required else field(default=each.default))
            for each in msgspec.structs.fields(kind)
        ],
        # Without a docstring, `dataclasses` makes one from the signature, which takes longer than all the rest.
        namespace={"__doc__": kind.__doc__},
        init=False,
        repr=False,
        eq=False,
    )
    kind.__dataclass_fields__ = made.__dataclass_fields__  # type: ignore[attr-defined]  # declared by the structs

    def refuse(_: object, name: str, *__: object) -> None:
        raise FrozenInstanceError(f"the field {name!r} can't be changed")

    for change in ("__setattr__", "__delattr__"):
        setattr(kind, change, refuse)


_act_as_dataclass(KeyValue)


class EventType(enum.Enum):
    """What happened to a key."""

    PUT = "put"
    DELETE = "delete"


class Cause(enum.Enum):
    """Why a key was deleted."""

    UNSPECIFIED = "unspecified"
    """The event is not a delete, or the cause is not known."""
    DELETED = "deleted"
    SESSION_CLOSED = "session-closed"
    SESSION_EXPIRED = "session-expired"
    CONNECTION_LOST = "connection-lost"
    CHECK_FAILED = "check-failed"
    DEREGISTERED = "deregistered"

    def __bool__(self) -> bool:
        """Whether the cause is known."""
        return self is not Cause.UNSPECIFIED


@dataclass(frozen=True, slots=True)
class Event:
    """One change of one key."""

    type: EventType
    kv: KeyValue
    """For a put, the new key and value; for a delete, only `key` and `mod_revision` are valid."""
    prev: KeyValue | None = None
    """The previous key and value, if requested and if the key existed."""
    cause: Cause = Cause.UNSPECIFIED
    """Why the key was deleted."""
    author: str = field(default="", compare=False)
    """Who made the change: the user, or the name in the client's certificate.

    It is `system` for the cluster itself, and empty if unknown.
    """
    time: datetime | None = field(default=None, compare=False)
    """When the change happened, by the cluster's clock; None if unknown."""

    @property
    def key(self) -> bytes:
        """The key that changed."""
        return self.kv.key

    @property
    def is_put(self) -> bool:
        """True if the key was written, False if it was deleted."""
        return self.type is EventType.PUT


@dataclass(frozen=True, slots=True)
class KeyVersion:
    """One entry in the history of a key: a write or a delete."""

    kv: KeyValue
    """The key and its value. For a delete, only `key` and `mod_revision` are valid."""
    deleted: bool = False
    cause: Cause = Cause.UNSPECIFIED
    """Why the key was deleted."""
    author: str = ""
    """Who made the change, as in `Event.author`; empty if unknown."""
    time: datetime | None = None
    """When the change happened, by the cluster's clock; None if unknown."""


@dataclass(frozen=True, slots=True)
class EventBatch:
    """One item from a watch: all matching events of one revision, a snapshot of the keys, or a progress mark.

    A progress mark (etcd's progress notification) has no events, and only tells up to which revision the watch has
    reported all changes.
    """

    revision: int
    events: tuple[Event, ...] = ()
    """The events in the order of the changes; empty if `snapshot` or `progress` is True."""
    snapshot: bool = False
    """Whether this is a snapshot: `kvs` then has all matching keys as of `revision`, and replaces all earlier state."""
    kvs: tuple[KeyValue, ...] = ()
    """If `snapshot` is True, all watched keys with their values, in ascending order of the key."""
    progress: bool = False
    """Whether this is a progress mark: it has no events, and says that all events up to `revision` were returned."""


def apply_batch(kvs: dict[bytes, KeyValue], batch: EventBatch) -> dict[bytes, KeyValue]:
    """Returns the watched keys after a batch, given the keys before it in `kvs`.

    `kvs` is changed in place, unless the batch is a snapshot.
    """
    if batch.snapshot:
        kvs = {kv.key: kv for kv in batch.kvs}
    for event in batch.events:
        if event.is_put:
            kvs[event.key] = event.kv
        else:
            kvs.pop(event.key, None)
    return kvs


class Pending[Item]:
    """The changes that a reader has not taken yet. They are merged, so that a slow reader doesn't fill the memory."""

    def __init__(self) -> None:
        self._pending: dict[object, Item] = {}

    def add(self, change: Item) -> None:
        """Adds a change, unless an equal one is waiting."""
        self._pending[change] = change

    def take(self) -> Item | None:
        """Removes and returns the oldest change; None if there is none."""
        for name in self._pending:
            return self._pending.pop(name)
        return None


class PutResult(msgspec.Struct, frozen=True, gc=False):
    """The result of a put."""

    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]

    key: bytes
    """The key that was written. If the put asked for a sequential key, this includes the appended number."""
    revision: int
    prev: KeyValue | None = None
    """The previous key and value, if requested and if the key existed."""


_act_as_dataclass(PutResult)


@dataclass(frozen=True, slots=True)
class DeleteResult:
    """The result of a delete. The object is truthy if any key was deleted."""

    deleted: int
    revision: int
    prevs: tuple[KeyValue, ...] = ()
    """The deleted keys and their values; empty unless you passed `prev=True`."""

    def __bool__(self) -> bool:
        return self.deleted > 0


@dataclass(frozen=True, slots=True)
class RangeResult:
    """Keys as they were at one revision. The object is truthy if any key matched."""

    kvs: tuple[KeyValue, ...]
    """The returned keys, in ascending order."""
    count: int
    """How many keys and `children` the request matches, regardless of its `limit`.

    With `start_after`, only the items after that key are counted.
    """
    more: bool
    """Whether more keys match than were returned. The cause is `limit`, or the size limit of a transaction's reply."""
    revision: int
    """The revision that was read."""
    children: tuple[bytes, ...] = ()
    """The subfolders, if the request had a `delimiter`. Each is a key prefix that ends at the next delimiter."""
    cluster_id: int = field(default=0, compare=False, repr=False)
    """The id of the cluster that `revision` belongs to; 0 for a range within a transaction."""

    def __bool__(self) -> bool:
        return self.count > 0 or bool(self.kvs or self.children)

    @property
    def last(self) -> bytes:
        """The name that sorts last among the returned keys and `children`; empty if nothing was returned.

        Pass it as `start_after` to read the next page.
        """
        return max([kv.key for kv in self.kvs[-1:]] + list(self.children[-1:]), default=b"")


@dataclass(frozen=True, slots=True)
class TxnResult:
    """The result of a transaction. The object is truthy if all conditions were met."""

    succeeded: bool
    """Whether all conditions were met, so that the operations of `then` were executed."""
    revision: int
    responses: tuple[KeyValue | RangeResult | PutResult | DeleteResult | TxnResult | None, ...] = ()
    """One result for each executed operation, in order. A Get returns a KeyValue, or None for a missing key."""
    cluster_id: int = field(default=0, compare=False, repr=False)
    """The id of the cluster that `revision` belongs to; 0 for a nested transaction."""

    def __bool__(self) -> bool:
        return self.succeeded
