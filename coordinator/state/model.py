"""The types of the records in the state. All records are immutable, so they can be shared freely.

The *author* of a change is the user who made it. A *numbered write* has a request id, under which its result is stored
for retries. The *details* of a key are its metadata for Consul and ZooKeeper: flags, lock index and znode metadata.
"""

import enum

import msgspec

from coordinator_common.snapshot_format import CONTAINER as CONTAINER
from coordinator_common.snapshot_format import SYSTEM as SYSTEM
from coordinator_common.snapshot_format import Acl as Acl
from coordinator_common.snapshot_format import DetailedKeyValue as DetailedKeyValue
from coordinator_common.snapshot_format import KeyValue as KeyValue
from coordinator_common.snapshot_format import Stamp as Stamp
from coordinator_common.snapshot_format import Znode as Znode
from coordinator_common.snapshot_format import ZnodeStep as ZnodeStep

VERSION = 6
"""The newest version of the state that this program knows.

The version decides what commands and snapshots may contain. Each version has added these features:

1. keys, sessions, results and counters;
2. users and roles, who changed a key and when, alarms that operators raise, and schemas of documents;
3. the archive of earlier versions of documents and flags, details of keys, and znodes;
4. users deleted in steps, nonces of numbered writes, a time that can be set back, writes that restore keys with their
   ACLs and counters, and the former rights of authors;
5. commands that replace the permissions of a role, the roles of a user, or a token;
6. operators' decisions that outlast the programs and deployments that they are about, and commands that grant or
   revoke a single right, the times at which users were deleted, and single sign-on. The switch to it replaces the
   secret that signs logins.

A cluster uses a version when all its members know it. From then on, older programs can't take part: they stop when they
receive an entry that requires the version (`Consensus.propose`), and refuse files with such entries.
"""
ARCHIVE_VERSION = 3
"""The first version of the state that has the archive (`archive.py`)."""
FREE_COUNTERS_VERSION = 3
"""The first version of the state in which sequence counters can be freed."""
IDENTITY_VERSION = 3
"""The first version of the state that distinguishes a user from earlier, deleted users with the same name."""
NONCES_VERSION = 4
"""The first version of the state that stores the result of a numbered write together with the write's nonce.

The nonce tells apart two different writes that have the same request id.
"""
DETAILS_VERSION = 3
"""The first version of the state in which keys can have details for Consul and ZooKeeper; see `DetailedKeyValue`."""
RESTORING_VERSION = 4
"""The first version of the state that has `commands.RestoringTxn`."""
FORMER_RIGHTS_VERSION = 4
"""The first version of the state that has `FormerRights`, and in which Consul's sessions outlast their token.

That is, another token can take over a session from the token that created it; see `consul.sessions.acting_in`.
"""
DELETION_STEPS_VERSION = 4
"""The first version of the state in which a user with many sessions is deleted in steps."""
ACCESS_CHANGES_VERSION = 6
"""The first version of the state that has `commands.AccessChange`."""
SET_PASSWORD_VERSION = 6
"""The first version of the state that has `commands.SetPassword`."""
REPLACEMENTS_VERSION = 5
"""The first version of the state that has `commands.Replacement`."""
CONFIRMING_REQUESTS_VERSION = 5
"""The first version of the state at which a follower's requests may also confirm that the leader still leads.

Such a request says that the follower knows no newer term. Members of earlier releases don't understand it.
"""
DECISIONS_VERSION = 6
"""The first version of the state that applies the records of operators' decisions to instances (`decisions.py`)."""
DELETED_USERS_VERSION = 6
"""The first version of the state that has `DeletedUser`."""
SIGN_ON_VERSION = 6
"""The first version of the state that has single sign-on (`sign_on/`)."""
NEW_SECRET_VERSION = 6
"""The switch to this version replaces the secret that signs logins, which the backups of earlier releases contain."""
LAST_CHANGES_VERSION = 6
"""The first version of the state whose snapshot files say when keys were deleted and rights changed (`supplement.py`).

From this version on, Consul's gateway also writes keys that give changes of rights and of the members a revision.
"""
SET_BACK_VERSION = 4
"""The first version of the state in which the time recorded with changes can go back (`stamp_time.py`).

From this version on, a large forward jump of the time does not end Consul's lock delays (the time for which a key can't
be locked after its holder's session has ended).
"""

DELETED = "\0deleted"
"""The placeholder that replaces a deleted user as the author of its sessions.

Without it, the sessions would pass to a new user with the same name.
"""
SYSTEM_NAME = "system"
"""The author that clients see for changes that members make on their own initiative."""
SYSTEM_PREFIX = "coordinator."
"""The prefix of the metadata keys that mark a session as belonging to the cluster itself, not to a client."""
RESTORED = -3
"""The placeholder for the cluster id in a restored state, until the first leader is elected.

The first leader must raise the revision (`revision_jump.py`), and choose the secret that signs logins. Earlier releases
would not do both. They don't know this placeholder, so they refuse the state. The -2 with which they mark a state that
has kept its secret is treated like it.
"""
RESTORED_LONG = -1
"""The placeholder that an earlier release used instead of RESTORED.

With it, the first election raises the revision to the microseconds since 1970, as the logs of that release expect.
"""


class Cause(enum.IntEnum):
    """Why a key was deleted. The numbers are those of `coordinator.v1.Cause`."""

    NONE = 0
    DELETED = 1
    SESSION_CLOSED = 2
    SESSION_EXPIRED = 3
    CONNECTION_LOST = 4
    CHECK_FAILED = 5
    DEREGISTERED = 6


def author_and_time(stamp: Stamp | None) -> tuple[str, int]:
    """Returns who made a change and when, as clients see it."""
    if stamp is None:
        return "", 0
    return SYSTEM_NAME if stamp.author == SYSTEM else stamp.author, stamp.time_ms


class Identity(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """An identity that a ZooKeeper client has proven, in one authentication scheme."""

    scheme: str
    id: str


def with_details(kv: KeyValue, flags: int, lock_index: int, znode: Znode | None) -> KeyValue:
    """Returns a copy of a key's version in which these details replace the existing details."""
    fields = kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.session, kv.stamp
    if flags or lock_index or znode is not None:
        return DetailedKeyValue(*fields, flags, lock_index, znode)
    return KeyValue(*fields)


def without_details(kv: KeyValue) -> KeyValue:
    """Returns a key's version as a plain `KeyValue`, without flags, lock index and znode metadata."""
    return kv if type(kv) is KeyValue else with_details(kv, 0, 0, None)


class Event(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One change of one key: a put, which wrote `kv`, or a delete if `kv` is None."""

    key: bytes
    kv: KeyValue | None
    prev: KeyValue | None
    """The previous version; None if the key did not exist."""
    cause: Cause = Cause.NONE


class Batch(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """All changes of one revision, in order. No key occurs twice."""

    revision: int
    events: tuple[Event, ...]
    stamp: Stamp | None = None
    """The author and time of the revision.

    Every written version carries the same stamp; for deletes, the stamp is recorded only here.
    """

    @property
    def znode_steps(self) -> tuple[ZnodeStep, ...] | None:
        """The changes of znodes in this revision, in order. Each change is called a *step*.

        None means that there is exactly one step for each event on a znode's key.
        """
        return None


class ZnodeBatch(Batch, frozen=True, gc=False, array_like=True):
    """A revision that lists its changes of znodes, because they can't be derived from its changes of keys."""

    znode_steps: tuple[ZnodeStep, ...] = ()


class Access(enum.IntFlag):
    """What a permission allows."""

    READ = 1
    WRITE = 2
    READ_WRITE = 3


class Permission(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Access to a key or a range of keys. `end` has the same meaning as in `Selector`."""

    key: bytes
    end: bytes | None
    access: Access


class ApiToken(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A token whose bearer acts as the token's user, until the token is revoked or expires."""

    id: str
    hash: bytes
    """The SHA-256 of the token's secret, followed by `expires_ms` if the token expires.

    With this encoding, members of releases without token expiry store an expiring token like any other token. But they
    never accept it, because no secret has this longer hash.
    """
    description: str = ""
    created_ms: int = 0

    @property
    def secret_hash(self) -> bytes:
        return self.hash[:32]

    @property
    def expires_ms(self) -> int:
        """The time at which the token expires, in milliseconds since 1970; 0 if it never expires."""
        return int.from_bytes(self.hash[32:])


class User(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A user, who logs in with a password or shows a certificate with this name."""

    name: str
    password_hash: str = ""
    """The hash in the PHC string format; empty if the user has no password."""
    roles: tuple[str, ...] = ()
    """The names of the user's roles, in ascending order."""
    epoch: int = 0
    """The revision of the accounts (a counter of changes to users and roles) at which the password was set.

    Login tokens from before that revision are invalid.
    """
    created_revision: int = 0
    """The revision of the store when the user was added; 0 for users added before IDENTITY_VERSION."""
    tokens: tuple[ApiToken, ...] = ()


class Role(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A named set of permissions."""

    name: str
    permissions: tuple[Permission, ...] = ()
    """The role's permissions, in ascending order. There is at most one for each pair of key and end."""


class LostRight(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A permission that a user has lost, but that still counts for keys that the user wrote earlier.

    It applies to keys written at store revisions in (after, until].
    """

    permission: Permission
    after: int
    until: int


class FormerRights(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The permissions lost by all users who have had this name; see `former_rights.py`."""

    name: str
    lost: tuple[LostRight, ...]


class DeletedUser(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """When a user with this name was last deleted. Certificates from before then don't name a later user."""

    name: str
    time_ms: int


class Session(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A lease that a client keeps alive. Its keys are deleted when it ends."""

    id: int
    """The id, from 1 to 2^64 - 1.

    Clients see it as a signed number, because etcd's clients also create leases with negative ids.
    """
    ttl_ms: int
    disconnect_grace_ms: int | None
    metadata: tuple[tuple[str, str], ...]
    """Pairs of a name and a value, in ascending order."""
    open_revision: int
    """The revision of the store when the session was opened."""
    author: str = ""
    """The user who opened the session; see `Stamp.author`."""


class EndedTtl(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A session, with the revision and the time of the state at its end. Snapshots store it; see `ended_ttls.py`."""

    session: Session
    revision: int
    time_ms: int


def is_system(session: Session) -> bool:
    """Returns whether a session belongs to the cluster.

    No client can keep such a session alive, so it ends after its TTL.
    """
    metadata = session.metadata
    return bool(metadata) and any(key.startswith(SYSTEM_PREFIX) for key, _ in metadata)


class RaisedAlarm(msgspec.Struct, frozen=True, gc=False, array_like=True, order=True):
    """An alarm that an operator raised and has not cleared yet."""

    member: int
    """The member id for which the alarm was raised. It need not be the id of an existing member."""
    corrupt: bool
    """True for an alarm about damaged data, and False for an alarm about lack of space."""


class SetBack(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Records that the time of the state went back to `time_ms` after `revision`; see `stamp_time.py`."""

    revision: int
    time_ms: int


class Head(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The global values of the state, which belong to no single key, session or user."""

    revision: int
    compacted_revision: int
    cluster_id: int
    """The id of the cluster. Until the first leader is elected, it is 0, RESTORED or RESTORED_LONG."""
    leader_term: int
    version: int = 1
    """See `VERSION`."""
    time_ms: int = 0
    """The time of the state, with which the newest changes are stamped; see `Stamp`."""
    auth_enabled: bool = False
    auth_revision: int = 1
    auth_secret: bytes = b""
    alarms: tuple[RaisedAlarm, ...] = ()
    """The alarms that operators have raised, in ascending order."""

    @property
    def set_back(self) -> SetBack | None:
        """The most recent occasion on which `time_ms` went back; None if it never did."""
        return None


class SetBackHead(Head, frozen=True, gc=False, array_like=True):
    """The head of a state whose time was set back.

    The extra field is in a subclass, so that a head whose time was never set back is encoded as in earlier releases.
    """

    set_back: SetBack | None = None


def with_set_back(head: Head, set_back: SetBack | None) -> Head:
    """Returns a copy of a head in which `set_back` is replaced."""
    fields = {name: getattr(head, name) for name in Head.__struct_fields__}
    return Head(**fields) if set_back is None else SetBackHead(**fields, set_back=set_back)


def session_id(signed: int) -> int:
    """Converts the signed session id that clients use to the unsigned id in the state; see `Session.id`."""
    return signed & _ID_MAX


def signed_id(session: int) -> int:
    """Converts the unsigned session id in the state to the signed id that clients use; see `Session.id`."""
    return session - _ID_MAX - 1 if session > _SIGNED_MAX else session


_ID_MAX = (1 << 64) - 1
_SIGNED_MAX = (1 << 63) - 1
