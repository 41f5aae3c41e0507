"""The commands that change the state, and the bundles in which they travel through the log.

An entry of the log is a *bundle*: one byte for the format version, followed by a msgpack array of proposals. Since
version 2 of the state's format (`model.VERSION`), the array is `[time, proposals]`. The consensus layer does not look
inside an entry. A proposal is `[origin, number, command]`, where `origin` is the member that proposed the command, and
`number` lets that member recognise the command when it is applied. Origin and number are not part of the state. The
proposals of a bundle are independent: each has its own result, and a proposal that fails or can't be decoded does not
affect the others.

An old log must keep its meaning. So fields may only be added at the end of a struct, with a default that stands for the
previous behaviour; no field is ever removed or reordered. A new command must change nothing until the cluster uses a
new version of the state (`model.VERSION`), as older members can't decode it.

*History* means the changes of keys since the last compaction. A *session* is a lease: it owns keys, and expires unless
its client sends keep-alives.
"""

import enum
from collections.abc import Iterable, Iterator
from typing import Annotated, Never

import msgspec

from coordinator.state.model import Acl, ApiToken, Cause, Identity, Permission, RaisedAlarm
from coordinator.state.sign_on.config import Config

FORMAT_VERSION = 1
TIMED_FORMAT_VERSION = 2
"""The format of an entry in which the leader's time precedes the proposals."""
VISITED_KEYS_MAX = 100_000
"""The most keys that one command may visit in total: in ranges, in compares over ranges, and in deletes.

This is a constant rather than a setting, because every member must refuse the same commands.
"""
DEPTH_MAX = 16
"""The most levels of nested transactions; a command with more is refused."""
SEQUENCE_DIGITS = 10
"""The number of digits that a sequence number appends to a key."""


class Selector(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Selects the keys in the half-open range [key, end).

    If `end` is None, only `key` is selected. If `end` is empty, the range has no upper bound.
    """

    key: bytes
    end: bytes | None = None


class RequestId(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Identifies a write as number `sequence` of `session`, so that retries of the write are applied only once.

    A write with such an id is called a *numbered write*. With `acknowledged_below`, the client says that it no longer
    needs the results of the session's writes below that number.
    """

    session: int
    sequence: int
    acknowledged_below: int = 0
    nonce: Annotated[int, msgspec.Meta(ge=0)] = 0
    """Distinguishes this write from a different write with the same number; 0 if unknown.

    Two writes can get the same number if the client's process was copied, for example by a fork.
    """


class Operator(enum.IntEnum):
    """The operator of a compare. The numbers match `coordinator.v1.Compare.Operator`."""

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

    If no key matches, the version, the revisions and the session count as 0, and a compare of the value fails. EXISTS
    takes the operand 1 (at least one key matches) or 0, with EQUAL or NOT_EQUAL.
    """

    selector: Selector
    operator: Operator
    target: Target
    operand: bytes | int


def unchanged(key: bytes, mod_revision: int) -> Compare:
    """Returns the condition that a key still has this `mod_revision`, or, for 0, that the key does not exist."""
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
    """The four fields above filter keys by their revisions; 0 means no bound.

    Keys outside the bounds are left out before the limit applies, but they are included in the count.
    """
    order: Order = Order.KEY
    """The property to sort by, before the limit applies. Ties are in ascending order of the key."""
    descending: bool = False


class Put(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="p"):
    """Writes a key. With `sequence`, the next sequence number of the key's parent prefix is appended to the key.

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
    """A put that also sets the key's metadata for Consul: its flags and lock index (`model.DetailedKeyValue`).

    A field that is None keeps its current value, as it does with a plain put.
    """

    flags: Unsigned | None = None
    lock_index: Unsigned | None = None


class DeleteRange(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="d"):
    """Deletes keys. If none matches, nothing changes and the revision stays."""

    selector: Selector
    prev_kv: bool = False
    cause: Cause = Cause.DELETED


class Txn(msgspec.Struct, frozen=True, array_like=True, tag="t"):
    """Runs `success` if all compares hold, else `failure`: atomically, in at most one new revision.

    With `decided_first`, which has an effect only in the outermost transaction, three checks are made before the first
    operation runs. First, all compares are evaluated, including those of inner transactions. Then every put is checked:
    its session must exist, and so must its key if the put keeps the value or session. Last, the revision of every range
    must be readable.
    """

    compares: tuple[Compare, ...]
    success: tuple[Range | Put | DetailedPut | DeleteRange | Txn, ...] = ()
    failure: tuple[Range | Put | DetailedPut | DeleteRange | Txn, ...] = ()
    decided_first: bool = False


Op = Range | Put | DeleteRange | Txn


def leaves_of(op: Op) -> Iterator[Range | Put | DeleteRange]:
    """Yields the ranges, puts and deletes in an operation, from all branches of transactions at any depth."""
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
# Each operation here is a subclass of one of the general operations above, so that rights, quotas and schemas apply to
# it in the same way.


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
    """Writes the value and flags of a key.

    For LOCK and UNLOCK, `session` is the session that locks or unlocks the key. For CAS, `index` is the revision that
    the key must have, or 0 if the key must not exist.
    """

    verb: Verb = Verb.SET
    index: Unsigned = 0


class EntryDelete(DeleteRange, frozen=True, gc=False, array_like=True, tag="ed"):
    """Deletes keys. If `index` is set, the step fails if the key exists and its `mod_revision` is not `index`."""

    index: Unsigned | None = None


class EntryRead(Range, frozen=True, gc=False, array_like=True, tag="er"):
    """Reads the keys of a selector.

    CHECK_INDEX and CHECK_SESSION compare a key's revision or session with `operand`.
    """

    verb: Verb = Verb.GET
    operand: Unsigned = 0


class EntryTxn(Txn, frozen=True, array_like=True, tag="et"):
    """A transaction of Consul: all of its steps take effect, or none; see `consul/entries.py`.

    The steps are in `success`, and there are no compares.
    """

    success: tuple[EntryPut | EntryDelete | EntryRead, ...] = ()


# --- keys that are copied or restored; see `restoring.py` ---------------------------------------

_Int32 = Annotated[int, msgspec.Meta(ge=0, lt=1 << 31)]
_Time = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class SavedZnode(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The saved znode metadata of a key (`model.Znode`), and the next sequence number for the znode's children."""

    key: bytes
    acl: tuple[Acl, ...] | None = None
    """The ACL in its stored form (`acls.to_store`).

    None means that an existing znode keeps its ACL, and that a new znode gets the open ACL, as with a plain put.
    """
    sequence: _Int32 = 0
    null: bool = False
    ttl_ms: Annotated[int, msgspec.Meta(ge=-1)] = 0
    version: _Int32 = 0
    aversion: _Int32 = 0
    ctime: _Time = 0
    mtime: _Time = 0


class SavedFolder(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The saved metadata of the key prefix `key`, which ends with a slash.

    `sequence` and `znode_sequence` are lower bounds for the next sequence number below the prefix, for keys and for
    znodes respectively. `acl` is set on the znode at the prefix if that znode is implied, that is, if it has no key of
    its own.
    """

    key: bytes
    sequence: Annotated[int, msgspec.Meta(ge=0, le=10**SEQUENCE_DIGITS)] = 0
    znode_sequence: _Int32 = 0
    acl: tuple[Acl, ...] | None = None


class RestoringTxn(Txn, frozen=True, array_like=True, tag="rt"):
    """A transaction that also restores saved metadata, if its compares hold.

    The keys that it puts get the znode metadata in `znodes`, and the prefixes in `folders` get their counters and ACLs.

    The member that proposes the transaction decides which ACLs the author may set.
    """

    znodes: tuple[SavedZnode, ...] = ()
    folders: tuple[SavedFolder, ...] = ()


# --- commands, which proposals contain ----------------------------------------------------------


class Write(msgspec.Struct, frozen=True, array_like=True, tag="w"):
    """A client's put, delete or transaction."""

    op: Put | DetailedPut | DeleteRange | Txn | EntryTxn | RestoringTxn
    request: RequestId | None = None
    author: str = ""
    """The user who requested the write; see `Stamp.author`. The user's rights are checked when the write is applied."""
    proofs: tuple[bytes, ...] = ()
    """Hashes by which the proposing member attests that the written configuration documents fit their JSON Schemas.

    See `schemas.py`.
    """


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
    """The user who requested the command; see `Write.author`."""


class ConsulSessionOpen(SessionOpen, frozen=True, array_like=True, tag="sk"):
    """Opens a Consul session, and writes `record`, the key that describes the session; see `consul/sessions.py`."""

    record: bytes = b""


class SessionClose(msgspec.Struct, frozen=True, array_like=True, tag="sc"):
    """Ends a session and deletes its keys, in one revision."""

    id: int
    request: RequestId | None = None
    author: str = ""
    """The user who requested the command; see `Write.author`."""


class SuccessorSession(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A session that takes over keys from sessions that end. It is opened when it takes over its first key."""

    id: int
    ttl_ms: int
    metadata: tuple[tuple[str, str], ...] = ()


class Keep(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A key that is kept when its session ends: the key moves to a successor session.

    A second key, the *mark*, records that the key was kept.

    The `Keep` is ignored if the session no longer owns the key. `mark_revision` is the revision that the mark had when
    the command was proposed, or 0 if the mark did not exist. If the mark still has that revision, it is set to
    `mark_value` and given to the successor, unless the mark belongs to a session other than the one that ends. If the
    mark has been written since, it keeps its value, and moves to the successor only if it belongs to the session that
    ends.
    """

    session: int
    key: bytes
    successor: int
    mark: bytes
    mark_value: bytes
    mark_revision: int


class Silences(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A note in which a leader tells later leaders which sessions are *silent* (send no keep-alives), and since when.

    The next leader deducts the silence from the sessions' TTLs; see `node/sessions/silences.py`.
    """

    index: int
    """The log index of the last entry that the leader had applied when it wrote the note."""
    clock_ms: int
    """How long the leader has been accepting keep-alives."""
    silent: tuple[tuple[int, int], ...] = ()
    """Pairs of a session id and the value of `clock_ms` at which the session fell silent.

    A negative value means that the silence began in an earlier term.
    """
    heard: tuple[int, ...] = ()
    """The ids of sessions that are no longer silent."""


class Explanation(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Why the leader ends a session (`node/sessions/explanations.py`)."""

    session: int
    ttl_ms: int
    last: str
    """The last sign of life that the leader had from the session.

    It is `keep_alive`, `opened` (the session was opened and never renewed), or `earlier_term` (nothing has arrived in
    the leader's term). It is `proxied` for a keep-alive over a stream that broke and has the longer grace of proxies.
    """
    member: int
    """The member that received the last keep-alive or opened the session; 0 if unknown."""
    silent_ms: int
    """The time since the session's last sign of life."""
    broke_ms: int | None
    """The time since the session's keep-alive stream broke; None unless its disconnect grace is running.

    The disconnect grace is the time for which a session may outlive a broken stream.
    """
    grace_ms: int
    outage: bool
    """Whether the session's TTL was restarted after an outage of the cluster."""
    storm: bool
    """Whether many other streams broke at the same time as the session's stream."""
    extension_ms: int
    """The time by which the session's deadline was postponed because members were overloaded.

    The deadline is the end of the disconnect grace if the grace is running, and otherwise the end of the TTL.
    """
    overloaded: int
    """The member whose overload contributed most to the extension; 0 if there was no extension."""
    limit: str
    """The rule that limited the extension.

    `route` means that only overload of the session's member, the leader or a majority was counted. `moving` means that
    all reported overload was counted, because the client may have been changing members. `unsure` means that the
    overload of other members, which the client may have tried, was counted only up to a maximum. `window` means that
    only recent overload was counted. `returns` means that the leader also waited while other clients were returning.
    """


class SessionExpire(msgspec.Struct, frozen=True, array_like=True, tag="se"):
    """Ends sessions whose deadline has passed, each in a revision of its own if it owns keys.

    The command is ignored unless `term` is the term of the newest applied `LeaderElected`, so a deposed leader can't
    end sessions. Ids of sessions that are not open are ignored. The keys of the sessions are deleted, except for those
    in `kept`, which move to one of the `successors` in the same revision.
    """

    term: int
    ids: tuple[int, ...]
    cause: Cause = Cause.SESSION_EXPIRED
    successors: tuple[SuccessorSession, ...] = ()
    kept: tuple[Keep, ...] = ()
    silences: Silences | None = None
    """A note for later leaders.

    It does not change the state, so members of earlier releases can ignore it and still apply the command.
    """
    explanations: tuple[Explanation, ...] = ()
    """Why each session expired.

    The explanations do not change the state either, so earlier releases can ignore them.
    """


class LeaderElected(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, tag="le"):
    """Begins the term of a leader. The first such command in a cluster sets the id of the cluster."""

    term: int
    cluster_id: int
    clock_us: int = 0
    """The cluster's time, in microseconds since 1970.

    Only the first election after a restore uses it, to raise the revision; see `revision_jump.py`.
    """
    secret: bytes = b""
    """The secret that signs logins from now on. It is used only if the state has none, as after a restore."""


class DigestCheck(msgspec.Struct, frozen=True, array_like=True, tag="dc"):
    """Changes nothing: marks the place in the log at which all members compare the hashes (digests) of their states.

    Members with another DIGEST_VERSION (`digest.py`) do not take part.
    """

    digest_version: int


class UseVersion(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, tag="uv"):
    """Raises the version of the state (`model.VERSION`), once all members support the new version.

    It never lowers the version.
    """

    version: int
    secret: bytes = b""
    """The secret that signs logins from now on. Only the switch to `model.NEW_SECRET_VERSION` uses it."""


class TrimArchive(msgspec.Struct, frozen=True, array_like=True, tag="ta"):
    """Drops versions from the archive, which keeps old versions of configuration documents and flags (`archive.py`).

    Versions that are not in the archive are ignored.
    """

    revisions: tuple[tuple[bytes, int], ...]
    """Pairs of a key and the revision up to which the key's archived versions are dropped."""
    groups: tuple[bytes, ...] = ()
    """Groups of keys (`archive.group_of`) whose gaps are to be merged once the versions have been dropped.

    A *gap* records the revisions for which the archive has dropped versions. To save space, the gap of each listed
    group is merged into a single gap that applies to all keys.
    """


class FreeCounters(msgspec.Struct, frozen=True, array_like=True, tag="fc"):
    """Frees the sequence counters of parent prefixes (`counters.py`). Parents that still have keys are ignored."""

    parents: tuple[bytes, ...]


class SetAlarm(msgspec.Struct, frozen=True, array_like=True, tag="al"):
    """Raises an alarm, or clears it."""

    alarm: RaisedAlarm
    raised: bool


# --- changes of users and roles ---------------------------------------------------------------------


class AddUser(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ua"):
    """Adds a user. A user without a password hash needs a certificate to log in."""

    name: str
    password_hash: str = ""


class DeleteUser(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ud"):
    """Deletes a user. Deleting a user with many sessions takes several such commands; see `user_deletion.py`."""

    name: str
    sessions_left: int = 0
    """The number of sessions that the user had left after the previous command; 0 in the first command."""


class ChangePassword(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="up"):
    """Replaces the password of a user. A user without a password still has none afterwards, as in etcd."""

    name: str
    password_hash: str


class SetPassword(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="uw"):
    """Gives a user a password, whether it had one or not."""

    name: str
    password_hash: str
    epoch: int | None = None
    """If set, the command fails unless the user still has this `User.epoch`, and so the password that was checked."""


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
    """Gives a permission to a role. It replaces any permission of the role with the same key and end."""

    role: str
    permission: Permission


class RevokePermission(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="rr"):
    """Takes the permission for exactly this key and end from a role."""

    role: str
    key: bytes
    end: bytes | None = None


class GrantAccess(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="r+"):
    """Adds an access to the permission of a role for exactly this key and end. The role keeps any other access."""

    role: str
    permission: Permission


class RevokeAccess(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="r-"):
    """Takes an access from the permission of a role for exactly this key and end. The role keeps any other access."""

    role: str
    permission: Permission


class EnableAuth(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ae"):
    """Turns authentication on. `secret` signs login tokens; tokens signed with an earlier secret become invalid."""

    secret: bytes


class DisableAuth(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ad"):
    """Turns authentication off."""


class SetPermissions(msgspec.Struct, frozen=True, array_like=True, tag="rs"):
    """Replaces all permissions of a role. With `new`, it adds the role, which must not exist."""

    role: str
    permissions: tuple[Permission, ...]
    new: bool = False
    note: tuple[bytes, bytes] | None = None
    """A key to write together with the change, and its value, which describes the role.

    The key is written only if the change succeeds.
    """


class SetRoles(msgspec.Struct, frozen=True, array_like=True, tag="us"):
    """Replaces all roles of a user. With `new`, the user must not exist yet, and is added without a password."""

    user: str
    roles: tuple[str, ...]
    new: bool = False
    note: tuple[bytes, bytes] | None = None
    """A key to write together with the change, and its value, which describes the user.

    The key is written only if the change succeeds.
    """


class ReplaceToken(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="ks"):
    """Stores `token` for `user`, in place of the existing API token that has the same id and hash."""

    user: str
    token: ApiToken


class SetSignOn(msgspec.Struct, frozen=True, array_like=True, tag="os"):
    """Replaces the configuration of single sign-on; see `sign_on/rules.py`."""

    config: Config
    client_secret: str = ""


class SignOnUser(msgspec.Struct, frozen=True, array_like=True, tag="ou"):
    """Creates or updates the user of a person or a job whose JWT was verified; see `sign_on.config.Identity`."""

    user: str
    digest: str
    grounds: tuple[str, ...]
    config_revision: int
    """The `Configured.revision` under which the JWT was verified. The command fails under any other."""
    mark: str = ""
    """The name of a `UsedMark` to add. The command fails if the mark exists or has expired."""


Replacement = SetPermissions | SetRoles | ReplaceToken
"""Changes that do atomically what would otherwise take several grants and revocations; see `access/replacements.py`."""
AccessChange = GrantAccess | RevokeAccess
"""Changes of the right to read or to write that leave the other right as it is when they are applied."""
LocalChange = (
    AddUser
    | DeleteUser
    | ChangePassword
    | SetPassword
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
    | AccessChange
)
SignOnChange = SetSignOn | SignOnUser
AccountChange = LocalChange | SignOnChange


def note_of(change: AccountChange) -> Put | None:
    """Returns the put that writes the `note` of a change; None if the change has no note."""
    note = change.note if isinstance(change, SetPermissions | SetRoles) else None
    return None if note is None else Put(*note)


class ChangeAccounts(msgspec.Struct, frozen=True, array_like=True, tag="ac"):
    """Changes users or roles, or turns authentication on or off.

    While authentication is on, the author needs the role root.
    """

    change: AccountChange
    author: str = ""


# --- ZooKeeper's writes; see `znodes/operations.py` -------------------------------------------------


class CreateZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zc"):
    """Creates a znode. `mode` holds the create flags of ZooKeeper's protocol, and `ttl_ms` the TTL of a TTL node."""

    path: bytes
    data: bytes | None
    acl: tuple[Acl, ...]
    mode: int = 0
    ttl_ms: int = 0


class DeleteZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zd"):
    """Deletes a znode that has no children, if it has this version. The version -1 matches any version."""

    path: bytes
    version: int = -1


class SetZnodeData(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zs"):
    """Replaces the data of a znode, if the znode has this version. The version -1 matches any version."""

    path: bytes
    data: bytes | None
    version: int = -1


class SetZnodeAcl(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="za"):
    """Replaces the ACL of a znode, if the ACL has this version. The version -1 matches any version."""

    path: bytes
    acl: tuple[Acl, ...]
    version: int = -1


class CheckZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zk"):
    """Fails unless a znode exists and has this version. The version -1 matches any version."""

    path: bytes
    version: int = -1


class RestoreZnode(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="zr"):
    """Creates or replaces a znode with the versions and times that it has in another ensemble (`model.Znode`).

    Only a super user may do this. `created` is the next sequence number for the znode's children. The znode's parent
    must exist, and the parent's own sequence counter does not advance.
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
    """A ZooKeeper multi: operations that take effect together or not at all.

    ACLs are checked against the client's `identities`. The command is write number `sequence` of `session`, and is
    applied only if that is the session's next number (`znodes/order.py`). If `session` is 0, the write belongs to no
    session, and its order is not checked.
    """

    ops: tuple[ZnodeOp, ...]
    identities: tuple[Identity, ...] = ()
    session: int = 0
    sequence: int = 0
    author: str = ""
    """The user who requested the command; see `Write.author`."""


class ResumeZnodes(msgspec.Struct, frozen=True, array_like=True, tag="zn"):
    """Moves a ZooKeeper session to a new connection: writes from its earlier connections are no longer applied."""

    session: int
    author: str = ""


class MountZnodes(msgspec.Struct, frozen=True, array_like=True, tag="zm"):
    """Exposes the keys below a prefix as the tree of znodes.

    The command is ignored while there are keys below the previously mounted prefix.
    """

    prefix: bytes


class RemoveZnodes(msgspec.Struct, frozen=True, array_like=True, tag="zx"):
    """Deletes each listed znode if it is a container that has become empty, or a TTL node that has expired."""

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
"""The commands that a member may propose for a client that has the necessary rights."""
LeaderCommand = (
    SessionExpire
    | LeaderElected
    | DigestCheck
    | UseVersion
    | TrimArchive
    | FreeCounters
    | RemoveZnodes
)
"""The commands that only the leader proposes, on its own initiative. No user may request them, not even root."""
Command = ClientCommand | LeaderCommand


def unhandled[AnswerT](command: Never, answer: AnswerT) -> AnswerT:
    """Returns `answer`, which the caller chooses as the safe result for a type of command that it doesn't handle.

    As with `assert_never`, mypy reports the call if a case is missing. Unlike `assert_never`, this function does not
    raise, because applying a command must never raise.
    """
    return answer


class Proposal(msgspec.Struct, frozen=True, array_like=True):
    """A command, the member that proposed it, and the number by which that member recognises the proposal."""

    origin: int
    number: int
    command: msgspec.Raw


class DecodedProposal(msgspec.Struct, frozen=True, array_like=True):
    """A proposal with its decoded command. `command` is None if it can't be decoded."""

    origin: int
    number: int
    command: Command | None


UNREADABLE = (msgspec.MsgspecError, ValueError, RecursionError)
"""The exceptions that decoding can raise.

RecursionError comes from deeply nested input; transactions that deep are refused anyway.
"""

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
    """Returns an entry of the log that contains encoded proposals.

    Without `time_ms`, the entry has the old format, which members at version 1 of the state can read.
    """
    raw = [msgspec.Raw(p) for p in proposals]
    if time_ms is None:
        return bytes((FORMAT_VERSION,)) + _encoder.encode(raw)
    return bytes((TIMED_FORMAT_VERSION,)) + _encoder.encode((time_ms, raw))


def may_name_session(entries: Iterable[bytes], id: int) -> bool:
    """Returns False if it is certain that no command in these log entries contains the id of a session.

    The search is for the encoded id, so it covers every kind of command. A value with the same bytes matches too.
    """
    encoded = _encoder.encode(id)
    return any(encoded in entry for entry in entries)


def decode_timed_bundle(entry: bytes) -> tuple[int, list[msgspec.Raw]]:
    """Returns an entry's time in milliseconds (0 if it has none) and its encoded proposals.

    Raises ValueError for an unknown version or broken bytes.
    """
    version = entry[0] if entry else 0
    if version == FORMAT_VERSION:
        return 0, _bundle_decoder.decode(memoryview(entry)[1:])
    if version == TIMED_FORMAT_VERSION:
        return _timed_bundle_decoder.decode(memoryview(entry)[1:])
    raise ValueError(f"unknown entry format {entry[:1].hex() or 'empty'}")


def decode_commands(entry: bytes) -> tuple[int, list[DecodedProposal]]:
    """Returns an entry's time in milliseconds (0 if it has none) and its decoded proposals.

    Raises the same errors as `decode_timed_bundle`.
    """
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
