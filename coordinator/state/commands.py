"""The commands that change the state, and the bundles in which they travel through the log.

An entry of the log is one byte, the format version, and a msgpack array of proposals, or since version 2 of the state
`[time, proposals]`; consensus does not look inside. A proposal is `[origin, number, command]`: the member that proposed
it, and the number by which that member recognises it when it is applied. Neither is part of the state. The proposals of
a bundle are independent: each has its own result, and one that fails or can't be decoded does not affect the others.

An old log must keep its meaning. So fields may only be added at the end of a struct, with a default that stands for the
behaviour before; no field is ever removed or reordered. A new command must change nothing until the cluster uses a new
version of the state (`model.VERSION`), as older members can't decode it.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator
from typing import Annotated, Never, TypeVar

import msgspec

from coordinator.state.model import Acl, ApiToken, Cause, Identity, Permission, RaisedAlarm

FORMAT_VERSION = 1
TIMED_FORMAT_VERSION = 2
"""The time of the leader precedes the proposals."""
VISITED_KEYS_MAX = 100_000
"""The number of keys that one command may read in ranges and in compares over ranges, and delete.

A constant and no setting: every node must refuse the same commands.
"""
DEPTH_MAX = 16
"""The most levels of nested transactions; a command with more is refused."""
SEQUENCE_DIGITS = 10
"""What a sequence number adds to a key."""


class Selector(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The half-open range [key, end). `end` None: only `key`. `end` empty: no upper bound."""

    key: bytes
    end: bytes | None = None


class RequestId(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Makes a write apply only once: it is number `sequence` of `session`.

    Results of requests below `acknowledged_below` are not needed any more.
    """

    session: int
    sequence: int
    acknowledged_below: int = 0
    nonce: Annotated[int, msgspec.Meta(ge=0)] = 0
    """Tells this write from another one with the same number, as a copy of a process sends it. 0: not known."""


class Operator(enum.IntEnum):
    """The numbers are those of `coordinator.v1.Compare.Operator`."""

    EQUAL = 0
    NOT_EQUAL = 1
    LESS = 2
    LESS_OR_EQUAL = 3
    GREATER = 4
    GREATER_OR_EQUAL = 5


class Target(enum.IntEnum):
    """The property of a key that a compare checks."""

    VALUE = 0
    VERSION = 1
    CREATE_REVISION = 2
    MOD_REVISION = 3
    SESSION = 4
    EXISTS = 5


class Compare(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One condition, which must hold for every key in the range.

    If no key matches, numbers are compared as 0, and a compare of the value fails. EXISTS takes the operand
    1 (at least one key matches) or 0, with EQUAL or NOT_EQUAL.
    """

    selector: Selector
    operator: Operator
    target: Target
    operand: bytes | int


def unchanged(key: bytes, mod_revision: int) -> Compare:
    """Returns the condition that a key still has this revision; 0: that it does not exist."""
    return Compare(Selector(key), Operator.EQUAL, Target.MOD_REVISION, mod_revision)


class Order(enum.IntEnum):
    """The property by which a range is sorted."""

    KEY = 0
    VERSION = 1
    CREATE_REVISION = 2
    MOD_REVISION = 3
    VALUE = 4


# --- operations, which commands and transactions contain --------------------------------------


class Range(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="r"):
    """Reads keys; see `coordinator.v1.RangeRequest` for the meaning of each field."""

    selector: Selector
    revision: int = 0
    limit: int = 0
    keys_only: bool = False
    count_only: bool = False
    delimiter: bytes = b""
    start_after: bytes = b""
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0
    """Keys outside these bounds are left out before the limit applies, but are counted; 0: no bound."""
    order: Order = Order.KEY
    """Equal keys are in ascending order of the key. Sorting happens before the limit applies, too."""
    descending: bool = False


class Put(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="p"):
    """Writes a key. With `sequence`, the next number of its parent is appended to it.

    With `keep_value` or `keep_session`, the key must exist and keeps its value or session.
    """

    key: bytes
    value: bytes
    session: int = 0
    prev_kv: bool = False
    sequence: bool = False
    keep_value: bool = False
    keep_session: bool = False


Unsigned = Annotated[int, msgspec.Meta(ge=0)]


class DetailedPut(Put, frozen=True, gc=False, array_like=True, tag="pd"):
    """A put that also sets details of the key (`model.DetailedKeyValue`). None keeps one, as any other put does."""

    flags: Unsigned | None = None
    lock_index: Unsigned | None = None


class DeleteRange(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="d"):
    """Deletes keys. If none matches, nothing changes and the revision stays."""

    selector: Selector
    prev_kv: bool = False
    cause: Cause = Cause.DELETED


class Txn(msgspec.Struct, frozen=True, array_like=True, tag="t"):
    """Runs `success` if all compares hold, else `failure`: atomically, in at most one new revision.

    With `decided_first`, which only counts in the outermost transaction, these checks come before the first operation:
    all compares, also of inner transactions; then, for every put, that its session and a key whose value or session it
    keeps exist; then, for every range, that its revision can be read.
    """

    compares: tuple[Compare, ...]
    success: tuple[Range | Put | DetailedPut | DeleteRange | Txn, ...] = ()
    failure: tuple[Range | Put | DetailedPut | DeleteRange | Txn, ...] = ()
    decided_first: bool = False


Op = Range | Put | DeleteRange | Txn


def leaves_of(op: Op) -> Iterator[Range | Put | DeleteRange]:
    """Yields what an operation consists of, in all branches of transactions at any depth."""
    ops = [op]
    while ops:
        inner = ops.pop()
        if isinstance(inner, Txn):
            ops += reversed(inner.success + inner.failure)
        else:
            yield inner


def puts_in(op: Op) -> list[Put]:
    """Returns the puts that an operation may make, whatever its conditions."""
    return [leaf for leaf in leaves_of(op) if isinstance(leaf, Put)]


def writes(op: Op) -> bool:
    """Returns whether an operation contains a write."""
    return not all(isinstance(leaf, Range) for leaf in leaves_of(op))


# --- operations of Consul's key-value store -----------------------------------------------------
# Each is a kind of one of those above, so that rights, quotas and schemas apply to it in the same way.


class Verb(enum.IntEnum):
    """What a step of an `EntryTxn` does."""

    SET = 0
    CAS = 1
    LOCK = 2
    UNLOCK = 3
    GET = 4
    GET_OR_EMPTY = 5
    CHECK_INDEX = 6
    CHECK_SESSION = 7
    CHECK_ABSENT = 8


class EntryPut(DetailedPut, frozen=True, gc=False, array_like=True, tag="ep"):
    """Writes value and flags. `session` locks or unlocks; for CAS, `index` is the key's revision, or 0 if it is new."""

    verb: Verb = Verb.SET
    index: Unsigned = 0


class EntryDelete(DeleteRange, frozen=True, gc=False, array_like=True, tag="ed"):
    """Deletes keys; with `index`, only if the key is at this revision, or absent."""

    index: Unsigned | None = None


class EntryRead(Range, frozen=True, gc=False, array_like=True, tag="er"):
    """Reads the keys of a selector. A check compares the revision or the session of a key with `operand`."""

    verb: Verb = Verb.GET
    operand: Unsigned = 0


class EntryTxn(Txn, frozen=True, array_like=True, tag="et"):
    """Runs its steps, which are in `success`, all or none; see `consul/entries.py`. It has no compares."""

    success: tuple[EntryPut | EntryDelete | EntryRead, ...] = ()


# --- keys that are copied or restored; see `restoring.py` ---------------------------------------

_Int32 = Annotated[int, msgspec.Meta(ge=0, lt=1 << 31)]
_Time = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class SavedZnode(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """What a key had as a znode (`model.Znode`), and the next sequence number of its children."""

    key: bytes
    acl: tuple[Acl, ...] | None = None
    """As it is stored; None: that of a put."""
    sequence: _Int32 = 0
    null: bool = False
    ttl_ms: Annotated[int, msgspec.Meta(ge=-1)] = 0
    version: _Int32 = 0
    aversion: _Int32 = 0
    ctime: _Time = 0
    mtime: _Time = 0


class SavedFolder(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The least next sequence numbers below a prefix that ends with a slash, and the ACL for an implied znode there."""

    key: bytes
    sequence: Annotated[int, msgspec.Meta(ge=0, le=10**SEQUENCE_DIGITS)] = 0
    znode_sequence: _Int32 = 0
    acl: tuple[Acl, ...] | None = None


class RestoringTxn(Txn, frozen=True, array_like=True, tag="rt"):
    """If it succeeds, the keys that it puts get these details as znodes, and the folders change.

    The member that proposes it decides which ACLs its author may set.
    """

    znodes: tuple[SavedZnode, ...] = ()
    folders: tuple[SavedFolder, ...] = ()


# --- commands, which proposals contain ----------------------------------------------------------


class Write(msgspec.Struct, frozen=True, array_like=True, tag="w"):
    """A client's put, delete or transaction."""

    op: Put | DetailedPut | DeleteRange | Txn | EntryTxn | RestoringTxn
    request: RequestId | None = None
    author: str = ""
    """Who asks for it, see `Stamp.author`. The right to do so is checked when the command is applied."""
    proofs: tuple[bytes, ...] = ()
    """That documents fit their schemas, see `schemas.py`."""


class Compact(msgspec.Struct, frozen=True, array_like=True, tag="c"):
    """Drops history up to and including `revision`. The version of each key at that revision stays."""

    revision: int
    request: RequestId | None = None


class SessionOpen(msgspec.Struct, frozen=True, array_like=True, tag="so"):
    """Opens a session under an id that the proposer chose."""

    id: int
    ttl_ms: int
    disconnect_grace_ms: int | None = None
    metadata: tuple[tuple[str, str], ...] = ()
    author: str = ""
    """As in `Write`."""


class ConsulSessionOpen(SessionOpen, frozen=True, array_like=True, tag="sk"):
    """Opens a session, and writes its record; see `consul/sessions.py`."""

    record: bytes = b""


class SessionClose(msgspec.Struct, frozen=True, array_like=True, tag="sc"):
    """Ends a session and deletes its keys, in one revision."""

    id: int
    request: RequestId | None = None
    author: str = ""
    """As in `Write`."""


class SuccessorSession(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A session that takes over keys of sessions that end. It is opened with the first key that it takes over."""

    id: int
    ttl_ms: int
    metadata: tuple[tuple[str, str], ...] = ()


class Keep(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A key that is kept when its session ends: it moves to an heir, and a second key, the mark, records that.

    Ignored if the session does not own the key any more. `mark_revision` is the revision of the mark when this was
    proposed (0: it did not exist). If that is unchanged, the mark is written with `mark_value` and belongs to the heir,
    unless a third session owns it. If the mark was written since, its value stays, and it moves to the heir only if it
    belongs to the session that ends.
    """

    session: int
    key: bytes
    successor: int
    mark: bytes
    mark_value: bytes
    mark_revision: int


class Silences(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A leader's note for its successors about the sessions that it has not renewed (`node/sessions/silences.py`)."""

    index: int
    """The last entry that the leader had applied."""
    clock_ms: int
    """For how long the leader has accepted keep-alives."""
    silent: tuple[tuple[int, int], ...] = ()
    """Sessions, each with the reading of that clock at which its silence began; negative: in an earlier term."""
    heard: tuple[int, ...] = ()
    """Sessions that are not silent any more."""


class Explanation(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Why the leader ends a session (`node/sessions/explanations.py`)."""

    session: int
    ttl_ms: int
    last: str
    """What it last had of the session: `keep_alive`, `opened`, or nothing since an `earlier_term`."""
    member: int
    """Through which that came; 0: not known."""
    silent_ms: int
    """How long ago."""
    broke_ms: int | None
    """How long ago its stream broke, if its disconnect grace is running."""
    grace_ms: int
    outage: bool
    """Whether its TTL began again after an outage."""
    storm: bool
    """Whether many streams broke together with its own."""
    extension_ms: int
    """The overload that did not count against its grace, if that is running, or else against its TTL."""
    overloaded: int
    """The member that contributed most to that."""
    limit: str
    """Why no more was excused: `route`, `moving`, `unsure` or `window`."""


class SessionExpire(msgspec.Struct, frozen=True, array_like=True, tag="se"):
    """Ends sessions whose deadline has passed, each in a revision of its own if it owns keys.

    Ignored unless `term` is that of the newest applied `LeaderElected`: a deposed leader can't end sessions.
    Ids of sessions that are not open are ignored. The keys of the sessions are deleted, except for those in `kept`,
    which move to one of the `successors` in the same revision.
    """

    term: int
    ids: tuple[int, ...]
    cause: Cause = Cause.SESSION_EXPIRED
    successors: tuple[SuccessorSession, ...] = ()
    kept: tuple[Keep, ...] = ()
    silences: Silences | None = None
    """Does not change the state, so members of earlier releases, which ignore it, can apply it."""
    explanations: tuple[Explanation, ...] = ()
    """Likewise."""


class LeaderElected(msgspec.Struct, frozen=True, array_like=True, tag="le"):
    """Begins the term of a leader. The first one ever sets the id of the cluster."""

    term: int
    cluster_id: int
    clock_us: int = 0
    """The cluster's time since 1970. Only a restored state uses it, once; see `revision_jump.py`."""


class DigestCheck(msgspec.Struct, frozen=True, array_like=True, tag="dc"):
    """Changes nothing: marks the place in the log at which all members compare the digests of their states.

    Members with another DIGEST_VERSION (`digest.py`) do not take part.
    """

    digest_version: int


class UseVersion(msgspec.Struct, frozen=True, array_like=True, tag="uv"):
    """Raises the version of the state (`model.VERSION`), once all members know it. Never lowers it."""

    version: int


class TrimArchive(msgspec.Struct, frozen=True, array_like=True, tag="ta"):
    """Drops records of the archive (`archive.py`). Those that it does not have are ignored."""

    revisions: tuple[tuple[bytes, int], ...]
    """Keys, each with the revision up to which its versions are dropped."""
    groups: tuple[bytes, ...] = ()
    """Groups whose gaps then merge into the gap of all keys."""


class FreeCounters(msgspec.Struct, frozen=True, array_like=True, tag="fc"):
    """Frees the sequence counters of parents (`counters.py`). Those that have keys are ignored."""

    parents: tuple[bytes, ...]


class SetAlarm(msgspec.Struct, frozen=True, array_like=True, tag="al"):
    """Raises an alarm, or clears it."""

    alarm: RaisedAlarm
    raised: bool


# --- changes of users and roles ---------------------------------------------------------------------


class AddUser(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ua"):
    """Adds a user; without a hash, one who needs a certificate."""

    name: str
    password_hash: str = ""


class DeleteUser(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ud"):
    """Deletes a user. One with many sessions takes several such commands; see `user_deletion.py`."""

    name: str
    sessions_left: int = 0
    """After the previous command; 0: this is the first."""


class ChangePassword(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="up"):
    """Replaces the password of a user. One who has none still has none afterwards, as in etcd."""

    name: str
    password_hash: str


class GrantRole(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ug"):
    """Gives a role to a user."""

    user: str
    role: str


class RevokeRole(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ur"):
    """Takes a role from a user."""

    user: str
    role: str


class AddToken(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ka"):
    """Gives a user an API token."""

    user: str
    token: ApiToken


class DeleteToken(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="kd"):
    """Revokes an API token."""

    id: str


class AddRole(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ra"):
    """Adds a role without permissions."""

    name: str


class DeleteRole(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="rd"):
    """Deletes a role, and takes it from all users."""

    name: str


class GrantPermission(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="rg"):
    """Gives a permission to a role; it replaces one for the same key and end."""

    role: str
    permission: Permission


class RevokePermission(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="rr"):
    """Takes the permission for exactly this key and end from a role."""

    role: str
    key: bytes
    end: bytes | None = None


class EnableAuth(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ae"):
    """Turns authentication on. `secret` signs tokens; those signed with an earlier one are void."""

    secret: bytes


class DisableAuth(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ad"):
    """Turns authentication off."""


class SetPermissions(msgspec.Struct, frozen=True, array_like=True, tag="rs"):
    """Replaces all permissions of a role. With `new`, it adds the role, which must not exist."""

    role: str
    permissions: tuple[Permission, ...]
    new: bool = False
    note: tuple[bytes, bytes] | None = None
    """A key and a value that describe the account. They are written if the change is made."""


class SetRoles(msgspec.Struct, frozen=True, array_like=True, tag="us"):
    """Replaces all roles of a user. With `new`, it adds the user, who must not exist, without a password."""

    user: str
    roles: tuple[str, ...]
    new: bool = False
    note: tuple[bytes, bytes] | None = None
    """As in `SetPermissions`."""


class ReplaceToken(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ks"):
    """Replaces the API token that has the same id and hash, and gives it to this user."""

    user: str
    token: ApiToken


Replacement = SetPermissions | SetRoles | ReplaceToken
"""Each does at once what takes several of the other changes; see `access/replacements.py`."""
AccountChange = (
    AddUser
    | DeleteUser
    | ChangePassword
    | GrantRole
    | RevokeRole
    | AddToken
    | DeleteToken
    | AddRole
    | DeleteRole
    | GrantPermission
    | RevokePermission
    | EnableAuth
    | DisableAuth
    | Replacement
)


def note_of(change: AccountChange) -> Put | None:
    """Returns the write that belongs to a change."""
    note = change.note if isinstance(change, SetPermissions | SetRoles) else None
    return None if note is None else Put(*note)


class ChangeAccounts(msgspec.Struct, frozen=True, array_like=True, tag="ac"):
    """Changes users, roles, or whether they are used. While they are, only the role root may."""

    change: AccountChange
    author: str = ""


# --- ZooKeeper's writes; see `znodes/operations.py` -------------------------------------------------


class CreateZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zc"):
    """Creates a znode. `mode`: the flags of ZooKeeper's protocol. `ttl_ms`: of a TTL node."""

    path: bytes
    data: bytes | None
    acl: tuple[Acl, ...]
    mode: int = 0
    ttl_ms: int = 0


class DeleteZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zd"):
    """Deletes a znode without children, if it has this version; -1: any."""

    path: bytes
    version: int = -1


class SetZnodeData(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zs"):
    """Replaces the data of a znode, if it has this version; -1: any."""

    path: bytes
    data: bytes | None
    version: int = -1


class SetZnodeAcl(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="za"):
    """Replaces the ACL of a znode, if that has this version; -1: any."""

    path: bytes
    acl: tuple[Acl, ...]
    version: int = -1


class CheckZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zk"):
    """Fails unless a znode exists and has this version; -1: any."""

    path: bytes
    version: int = -1


class RestoreZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zr"):
    """Creates or replaces a znode with the numbers that it has in another ensemble (`model.Znode`), for a super user.

    `created`: the next sequence number of its children. Its parent must exist, and keeps its own.
    """

    path: bytes
    data: bytes | None
    acl: tuple[Acl, ...]
    version: _Int32 = 0
    aversion: _Int32 = 0
    ctime: _Time = 0
    mtime: _Time = 0
    created: _Int32 = 0
    ttl_ms: Annotated[int, msgspec.Meta(ge=-1)] = 0
    session: Unsigned = 0


ZnodeOp = CreateZnode | DeleteZnode | SetZnodeData | SetZnodeAcl | CheckZnode | RestoreZnode


class WriteZnodes(msgspec.Struct, frozen=True, array_like=True, tag="zw"):
    """A multi of a client with these identities: write number `sequence` of a session; 0: of none, in any order."""

    ops: tuple[ZnodeOp, ...]
    identities: tuple[Identity, ...] = ()
    session: int = 0
    sequence: int = 0
    author: str = ""
    """As in `Write`."""


class ResumeZnodes(msgspec.Struct, frozen=True, array_like=True, tag="zn"):
    """Moves a session to a new connection: writes of earlier ones are not applied any more."""

    session: int
    author: str = ""


class MountZnodes(msgspec.Struct, frozen=True, array_like=True, tag="zm"):
    """Makes znodes of the keys below a prefix. Ignored while there are keys below the previous prefix."""

    prefix: bytes


class RemoveZnodes(msgspec.Struct, frozen=True, array_like=True, tag="zx"):
    """Deletes those of some znodes that are emptied containers, or TTL nodes whose time is up."""

    paths: tuple[bytes, ...]


ClientCommand = (
    Write
    | Compact
    | SessionOpen
    | ConsulSessionOpen
    | SessionClose
    | SetAlarm
    | ChangeAccounts
    | WriteZnodes
    | ResumeZnodes
    | MountZnodes
)
"""What may be proposed for a client, if it has the rights."""
LeaderCommand = (
    SessionExpire
    | LeaderElected
    | DigestCheck
    | UseVersion
    | TrimArchive
    | FreeCounters
    | RemoveZnodes
)
"""What only the leader proposes, of its own accord. No user may, not even root."""
Command = ClientCommand | LeaderCommand

AnswerT = TypeVar("AnswerT")


def unhandled(command: Never, answer: AnswerT) -> AnswerT:
    """Returns `answer`, the safe one for a command that a function has no case for.

    As with `assert_never`, mypy reports the call if a case is missing. But it does not raise, which applying a command
    never may.
    """
    return answer


class Proposal(msgspec.Struct, frozen=True, array_like=True):
    """A command with the member that proposed it and the number by which that member recognises it."""

    origin: int
    number: int
    command: msgspec.Raw


class DecodedProposal(msgspec.Struct, frozen=True, array_like=True):
    """A proposal with its command; None if that can't be decoded."""

    origin: int
    number: int
    command: Command | None


UNREADABLE = (msgspec.MsgspecError, ValueError, RecursionError)
"""What decoding raises. Deeply nested bytes exhaust the decoder's stack; transactions that deep are refused anyway."""

_encoder = msgspec.msgpack.Encoder()
_command_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)
_proposal_decoder = msgspec.msgpack.Decoder(Proposal)
_bundle_decoder = msgspec.msgpack.Decoder(list[msgspec.Raw])
_timed_bundle_decoder = msgspec.msgpack.Decoder(tuple[int, list[msgspec.Raw]])
_whole_bundle_decoder = msgspec.msgpack.Decoder(tuple[int, list[DecodedProposal]])


def encode_command(command: Command) -> bytes:
    """Returns a command as bytes, as a proposal contains it."""
    return _encoder.encode(command)


def decode_command(data: bytes | msgspec.Raw) -> Command:
    """Returns the command in `data`; raises ValueError or RecursionError if it is not valid."""
    return _command_decoder.decode(data)


def encode_proposal(origin: int, number: int, command: Command | bytes) -> bytes:
    """Returns a proposal as bytes, as a bundle contains it. The command may be encoded already."""
    inner = msgspec.Raw(command) if isinstance(command, bytes) else command
    return _encoder.encode((origin, number, inner))


def decode_proposal(data: bytes | msgspec.Raw) -> Proposal:
    """Returns the proposal in `data`, with its command still encoded; raises ValueError."""
    return _proposal_decoder.decode(data)


def encode_bundle(proposals: Iterable[bytes], time_ms: int | None = None) -> bytes:
    """Returns an entry of the log that contains encoded proposals; members of the first version know no time."""
    raw = [msgspec.Raw(p) for p in proposals]
    if time_ms is None:
        return bytes((FORMAT_VERSION,)) + _encoder.encode(raw)
    return bytes((TIMED_FORMAT_VERSION,)) + _encoder.encode((time_ms, raw))


def decode_bundle(entry: bytes) -> list[msgspec.Raw]:
    """Returns the encoded proposals of an entry; raises ValueError for an unknown version or broken bytes."""
    return decode_timed_bundle(entry)[1]


def decode_timed_bundle(entry: bytes) -> tuple[int, list[msgspec.Raw]]:
    """Returns the time in milliseconds (0: none), and the encoded proposals. Raises as `decode_bundle`."""
    version = entry[0] if entry else 0
    if version == FORMAT_VERSION:
        return 0, _bundle_decoder.decode(memoryview(entry)[1:])
    if version == TIMED_FORMAT_VERSION:
        return _timed_bundle_decoder.decode(memoryview(entry)[1:])
    raise ValueError(f"unknown entry format {entry[:1].hex() or 'empty'}")


def decode_commands(entry: bytes) -> tuple[int, list[DecodedProposal]]:
    """Returns the time in milliseconds (0: none), and the proposals. Raises as `decode_bundle`."""
    if entry[:1] == bytes((TIMED_FORMAT_VERSION,)):
        try:
            return _whole_bundle_decoder.decode(memoryview(entry)[1:])
        except UNREADABLE:
            pass  # One command that can't be decoded must not affect the others.
    time_ms, proposals = decode_timed_bundle(entry)
    return time_ms, [_decode_alone(raw) for raw in proposals]


def _decode_alone(raw: msgspec.Raw) -> DecodedProposal:
    origin = number = 0
    try:
        proposal = decode_proposal(raw)
        origin, number = proposal.origin, proposal.number
        return DecodedProposal(origin, number, decode_command(proposal.command))
    except UNREADABLE:
        return DecodedProposal(origin, number, None)
