"""The results of commands and queries. A failure is a value, not an exception, as every node must compute the same."""

from __future__ import annotations

import enum
from typing import NamedTuple

import msgspec

from coordinator.state.commands import Explanation, Silences
from coordinator.state.model import Batch, KeyValue, Session


class Code(enum.IntEnum):
    """Why a command or a query failed."""

    UNDECODABLE = 1
    COMPACTED = 2
    FUTURE_REVISION = 3
    SESSION_NOT_FOUND = 4
    SESSION_EXISTS = 5
    DUPLICATE_KEY = 6
    SEQUENCE_EXHAUSTED = 7
    """The counter of the parent has passed its ten digits."""
    REQUEST_FORGOTTEN = 8
    """The session of the request ended: the outcome is unknown."""
    REQUEST_WINDOW = 9
    """Too many results of the session, or too large ones, are not acknowledged."""
    TOO_MUCH_WORK = 10
    """The command reads or changes more keys than one command may."""
    KEY_NOT_FOUND = 11
    """A put keeps the value or session of a key that does not exist."""
    PERMISSION_DENIED = 12
    USER_EXISTS = 13
    USER_NOT_FOUND = 14
    ROLE_EXISTS = 15
    ROLE_NOT_FOUND = 16
    ROLE_NOT_GRANTED = 17
    PERMISSION_NOT_GRANTED = 18
    ROOT_MISSING = 19
    """Authentication needs the user root."""
    ROOT_ROLE_MISSING = 20
    """Authentication needs the user root to have the role root."""
    ROOT_PROTECTED = 21
    """The command would take from root what authentication needs."""
    INVALID_NAME = 22
    """Of a user or a role."""
    ACCOUNTS_FULL = 23
    OLD_VERSION = 24
    """Not all members know the command."""
    UNPROVEN = 25
    """A document lacks a proof that it fits its schema."""
    OUT_OF_ORDER = 26
    """A write of znodes has overtaken another one of its session."""
    TOKEN_EXISTS = 27
    TOKEN_NOT_FOUND = 28
    REQUEST_REUSED = 29
    """Another write has the number of the request."""
    REQUEST_ACKNOWLEDGED = 30
    """The client acknowledged the result already: the outcome is unknown."""
    UNFINISHED = 31
    """Only a step of the command was done. Its proposer continues it, so no client sees this."""


class Failure(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="f"):
    """The command changed nothing, unless it is UNFINISHED. `message` is for people; `value` depends on the code."""

    code: Code
    message: str
    value: int = 0
    """COMPACTED: the compacted revision; FUTURE_REVISION: the current one; SESSION_*: the session;
    REQUEST_REUSED: the nonce of the refused request; UNFINISHED: the sessions that are left.
    """


class KeySize(msgspec.Struct, frozen=True, gc=False):
    """The size of a key, or of a part of its history."""

    key: bytes
    size_bytes: int
    """Of its live version; 0: it has none, or this is not the last part."""
    history_size_bytes: int
    """Of its changes and earlier versions, in history and in the archive."""
    until_revision: int = 0
    """The last change that was counted, if there are more."""


class RangeResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="r"):
    """Keys in the order of the range, child prefixes in ascending order, and the number of matches without a limit."""

    kvs: tuple[KeyValue, ...]
    children: tuple[bytes, ...] = ()
    more: bool = False
    count: int = 0


class PutResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="p"):
    """The key that was written, with its sequence number, and its previous version if requested."""

    key: bytes
    prev: KeyValue | None = None


class DeleteResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="d"):
    """The number of deleted keys, and the keys if requested."""

    deleted: int
    prevs: tuple[KeyValue, ...] = ()


class TxnResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="t"):
    """Whether the compares held, and the results of the branch that ran."""

    succeeded: bool
    responses: tuple[RangeResult | PutResult | DeleteResult | TxnResult, ...]


class Problem(enum.IntEnum):
    """Why a step of an `EntryTxn` failed."""

    STALE = 1
    """The key is at another revision."""
    NO_SESSION = 2
    OTHER_HOLDER = 3
    """Another session than the given one holds the key, or none."""
    DELAYED = 4
    """The lock delay of the key's last holder is not over."""
    ABSENT = 5
    PRESENT = 6


class EntriesResult(TxnResult, frozen=True, gc=False, array_like=True, tag="e"):
    """The keys that each step of an `EntryTxn` wrote or read. If it has problems, nothing has changed."""

    responses: tuple[RangeResult, ...]
    problems: tuple[tuple[int, Problem], ...]
    """Each with the place of its step."""


class SessionResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="s"):
    """The session that was opened, or that ended. `deleted`: the number of keys deleted with it."""

    session: Session
    deleted: int = 0


class Done(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="o"):
    """The command succeeded, and has nothing to return."""


class ZnodeError(enum.IntEnum):
    """The numbers are those of ZooKeeper's protocol."""

    OK = 0
    BAD_ARGUMENTS = -8
    NO_NODE = -101
    NO_AUTH = -102
    BAD_VERSION = -103
    NO_CHILDREN_FOR_EPHEMERALS = -108
    NODE_EXISTS = -110
    NOT_EMPTY = -111
    SESSION_EXPIRED = -112
    INVALID_ACL = -114
    SESSION_MOVED = -118


class Stat(NamedTuple):
    """The numbers of a znode, in the order and within the ranges of ZooKeeper's protocol."""

    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    ephemeral_owner: int
    data_length: int
    num_children: int
    pzxid: int


class ZnodeDone(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The path of an operation, with its sequence number, and the stat after it; None after a delete or a check."""

    path: bytes
    stat: Stat | None = None


class ZnodeResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="z"):
    """The results of the operations of a multi. With an error, nothing changed, and the next operation has failed."""

    error: ZnodeError
    done: tuple[ZnodeDone, ...] = ()


class Resumed(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zn"):
    """The number of the first write of a new connection."""

    sequence: int


Result = (
    ZnodeResult
    | Resumed
    | RangeResult
    | PutResult
    | DeleteResult
    | TxnResult
    | EntriesResult
    | SessionResult
    | Done
    | Failure
)


class Outcome(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The result of one proposal of a bundle."""

    origin: int
    number: int
    revision: int
    """The store's revision after the proposal."""
    result: Result
    nonce: int = 0
    """That of a numbered `Write`."""


class Applied(msgspec.Struct, frozen=True):
    """The results of applying one entry."""

    outcomes: list[Outcome]
    """One per proposal, in order."""
    batches: list[Batch]
    """The new revisions, in order; consecutive."""
    opened: list[Session]
    """Sessions opened, in order."""
    ended: list[int]
    """Ids of sessions closed or expired, in order."""
    elected: int | None = None
    """The term of the last LeaderElected in the entry, if there was one."""
    check: int | None = None
    """The digest version in the last DigestCheck in the entry, if there was one."""
    silences: tuple[Silences, ...] = ()
    """The notes of the current leader in the entry, in order."""
    expired: list[tuple[int, Explanation]] = []
    """The expiries that the leader has explained, each with its revision; 0: the session had no keys."""
