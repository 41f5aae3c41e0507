"""The results of commands and queries.

A failure is a value, not an exception, because every member must compute the same result.

A client can *number* a write within a session. The session then stores the write's result for retries, until the client
*acknowledges* that it has received the result.
"""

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
    """The sequence counter of the key's parent prefix has used up its ten digits."""
    REQUEST_FORGOTTEN = 8
    """The session that numbered the request has ended, so the outcome of the request is unknown."""
    REQUEST_WINDOW = 9
    """The session's unacknowledged results are too many or too large."""
    TOO_MUCH_WORK = 10
    """The command reads or changes more keys than one command may."""
    KEY_NOT_FOUND = 11
    """A put asks to keep the value or session of a key, but the key does not exist."""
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
    """The command would remove the user root or its role root, which authentication needs."""
    INVALID_NAME = 22
    """The name of a user or a role is not valid."""
    ACCOUNTS_FULL = 23
    OLD_VERSION = 24
    """The command needs a newer version of the state than the cluster uses."""
    UNPROVEN = 25
    """The write lacks a proof that a configuration document was validated against its schema (`schemas.py`)."""
    OUT_OF_ORDER = 26
    """A ZooKeeper write has overtaken an earlier write of its session."""
    TOKEN_EXISTS = 27
    TOKEN_NOT_FOUND = 28
    REQUEST_REUSED = 29
    """A different write of the session has already used the request's number."""
    REQUEST_ACKNOWLEDGED = 30
    """The client has already acknowledged the result, so the result was dropped and the outcome is unknown."""
    UNFINISHED = 31
    """Only one step of a command that takes several steps was done; see `user_deletion.py`.

    The proposing member continues with the next step, so no client sees this code.
    """
    SIGN_ON = 32
    """The command breaks a rule of single sign-on (`sign_on/rules.py`)."""
    PASSWORD_CHANGED = 33
    """The password that a command was to replace is no longer the user's."""


class Failure(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="f"):
    """The result of a failed command.

    The command changed nothing, unless the code is UNFINISHED. `message` is meant for people, not for programs.
    """

    code: Code
    message: str
    value: int = 0
    """A number whose meaning depends on the code.

    It is the compacted revision for COMPACTED, the current revision for FUTURE_REVISION, the session id for SESSION_*,
    the nonce of the refused request for REQUEST_REUSED, and the number of remaining sessions for UNFINISHED.
    """


class KeySize(msgspec.Struct, frozen=True, gc=False):
    """The space that a key and its history take. A long history is reported in several parts, each a `KeySize`."""

    key: bytes
    size_bytes: int
    """The size of the key's live version; 0 if the key is deleted, or if more parts of its history follow."""
    history_size_bytes: int
    """The size of the key's changes and earlier versions, both uncompacted and archived (`archive.py`)."""
    until_revision: int = 0
    """The revision of the last change that was counted, if more changes follow; otherwise 0."""


class RangeResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="r"):
    """The result of a range.

    `kvs` is in the order that the range asked for, and `children`, the child prefixes, is in ascending order. `count`
    is the number of matches, regardless of the limit.
    """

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
    """Why a step of a Consul transaction (`EntryTxn`) failed."""

    STALE = 1
    """The key's revision differs from the expected revision."""
    NO_SESSION = 2
    OTHER_HOLDER = 3
    """The key is not held by the given session: another session holds it, or no session does."""
    DELAYED = 4
    """The key can't be locked yet, because its last holder's session has ended and Consul's lock delay is not over."""
    ABSENT = 5
    PRESENT = 6


class EntriesResult(TxnResult, frozen=True, gc=False, array_like=True, tag="e"):
    """The keys that each step of an `EntryTxn` wrote or read. If `problems` is not empty, nothing has changed."""

    responses: tuple[RangeResult, ...]
    problems: tuple[tuple[int, Problem], ...]
    """Pairs of the index of a failed step and the reason why it failed."""


class SessionResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="s"):
    """The session that was opened or ended. `deleted` is the number of keys that were deleted with it."""

    session: Session
    deleted: int = 0


class Done(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="o"):
    """The command succeeded, and has nothing to return."""


class ZnodeError(enum.IntEnum):
    """The error code of an operation on a znode. The numbers match ZooKeeper's protocol."""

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
    """ZooKeeper's `Stat` of a znode, with the field order and the value ranges of its protocol."""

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
    """The result of one successful operation of a multi (a ZooKeeper transaction).

    `path` includes any sequence number. `stat` is the znode's stat after the operation, or None after a delete or a
    check.
    """

    path: bytes
    stat: Stat | None = None


class ZnodeResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="z"):
    """The results of the operations of a multi.

    After an error nothing has changed, and the failed operation is the first one that has no entry in `done`.
    """

    error: ZnodeError
    done: tuple[ZnodeDone, ...] = ()


class Resumed(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zn"):
    """The result of `ResumeZnodes`: the sequence number that the first write of the new connection must have."""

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
    """The result of one proposal. A log entry can contain several proposals, each with one command."""

    origin: int
    number: int
    revision: int
    """The store's revision after the proposal."""
    result: Result
    nonce: int = 0
    """The `RequestId.nonce` if the command was a numbered `Write`; otherwise 0."""


class Applied(msgspec.Struct, frozen=True):
    """The results of applying one entry."""

    outcomes: list[Outcome]
    """One outcome for each proposal, in order."""
    batches: list[Batch]
    """The new revisions, which are consecutive and in order."""
    opened: list[Session]
    """Sessions opened, in order."""
    ended: list[int]
    """Ids of sessions closed or expired, in order."""
    elected: int | None = None
    """The term of the last LeaderElected in the entry, if there was one."""
    check: int | None = None
    """The digest version in the last DigestCheck in the entry, if there was one."""
    silences: tuple[Silences, ...] = ()
    """The entry's notes, in order, in which the current leader says which sessions send no keep-alives."""
    expired: list[tuple[int, Explanation]] = []
    """The expiries that the leader has explained, as pairs of a revision and an explanation.

    The revision is the one at which the session ended, or 0 if the session had no keys.
    """
    emptied: list[int] = []
    """The ids of the sessions whose last key was deleted or overwritten. They may own keys again, or have ended."""
