"""The values in the state. All are immutable, so they can be shared freely."""

from __future__ import annotations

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

VERSION = 5
"""The newest version of the state that this program knows. It decides what commands and snapshots may contain:

1. keys, sessions, results and counters;
2. users and roles, who changed a key and when, alarms that operators raise, and schemas of documents;
3. the archive of earlier versions of documents and flags, details of keys, and znodes;
4. users deleted in steps, nonces of numbered writes, a time that can be set back, writes that restore keys with their
   ACLs and counters, and the former rights of authors;
5. commands that replace the permissions of a role, the roles of a user, or a token.

A cluster uses a version when all its members know it. From then on, older programs can't take part: they stop when they
receive an entry that requires the version (`Consensus.propose`), and refuse files with such entries.
"""
ARCHIVE_VERSION = 3
"""The version of the state from which on there is an archive."""
FREE_COUNTERS_VERSION = 3
"""The version from which on sequence counters can be freed."""
IDENTITY_VERSION = 3
"""The version of the state from which on a user is told from earlier ones with the same name."""
NONCES_VERSION = 4
"""The version of the state from which on the result of a numbered write is stored with the write's nonce."""
DETAILS_VERSION = 3
"""The version of the state from which on keys can have details; see `DetailedKeyValue`."""
RESTORING_VERSION = 4
"""The version of the state from which on there is `commands.RestoringTxn`."""
FORMER_RIGHTS_VERSION = 4
"""The version of the state from which on there are `FormerRights`, and Consul's sessions outlast their token."""
DELETION_STEPS_VERSION = 4
"""The version of the state from which on a user with many sessions is deleted in steps."""
REPLACEMENTS_VERSION = 5
"""The version of the state from which on there is `commands.Replacement`."""
CONFIRMING_REQUESTS_VERSION = 5
"""The version of the state from which on all members know the requests with which a follower confirms the leader."""
SET_BACK_VERSION = 4
"""The version from which on the time of the state can go back (`stamp_time.py`), and its jumps end no lock delay."""

DELETED = "\0deleted"
"""The author of the sessions of deleted users, so that they don't pass to a new user with the same name."""
SYSTEM_NAME = "system"
"""The author of what members write by themselves, as clients see it."""
SYSTEM_PREFIX = "coordinator."
"""Metadata keys with this prefix mark the sessions that belong to the cluster."""
RESTORED = -2
"""In place of the id of a cluster that was restored, until it has a leader.

Releases that would not raise its revision then, or would raise it otherwise (`revision_jump.py`), refuse such a state.
"""
RESTORED_LONG = -1
"""The same from an earlier release, whose logs mean that the revision is raised to the microseconds since 1970."""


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
    """What a client of ZooKeeper's protocol has proven to be, in one scheme."""

    scheme: str
    id: str


def with_details(kv: KeyValue, flags: int, lock_index: int, znode: Znode | None) -> KeyValue:
    """Returns a version with these details in place of its own."""
    fields = kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.session, kv.stamp
    if flags or lock_index or znode is not None:
        return DetailedKeyValue(*fields, flags, lock_index, znode)
    return KeyValue(*fields)


def without_details(kv: KeyValue) -> KeyValue:
    """Returns a version as a plain one."""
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
    """That of every version in the batch; the only one for deletes."""

    @property
    def znode_steps(self) -> tuple[ZnodeStep, ...] | None:
        """What happened to znodes, in order; None: one step for each event of a znode's key."""
        return None


class ZnodeBatch(Batch, frozen=True, gc=False, array_like=True):
    """A revision whose changes of znodes don't follow from its changes of keys."""

    znode_steps: tuple[ZnodeStep, ...] = ()


class Access(enum.IntFlag):
    """What a permission allows."""

    READ = 1
    WRITE = 2
    READ_WRITE = 3


class Permission(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Access to a key or a range of keys; `end` is that of a `Selector`."""

    key: bytes
    end: bytes | None
    access: Access


class ApiToken(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A token that acts as its user until it is revoked, or expires."""

    id: str
    hash: bytes
    """The SHA-256 of its secret, followed by `expires_ms` if it has one.

    So members that know no expiry store such a token like all others, but never accept it.
    """
    description: str = ""
    created_ms: int = 0

    @property
    def secret_hash(self) -> bytes:
        return self.hash[:32]

    @property
    def expires_ms(self) -> int:
        """Since 1970; 0: never."""
        return int.from_bytes(self.hash[32:])


class User(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A user, who logs in with a password or shows a certificate with this name."""

    name: str
    password_hash: str = ""
    """In the PHC string format; empty: the user has no password."""
    roles: tuple[str, ...] = ()
    """In ascending order."""
    epoch: int = 0
    """The revision of the accounts at which the password was set: older tokens are void."""
    created_revision: int = 0
    """The revision of the store when the user was added; 0: that was before IDENTITY_VERSION."""
    tokens: tuple[ApiToken, ...] = ()


class Role(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A named set of permissions."""

    name: str
    permissions: tuple[Permission, ...] = ()
    """In ascending order, at most one for each key and end."""


class LostRight(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A permission that still counts for what its user wrote at the revisions of the store in (after, until]."""

    permission: Permission
    after: int
    until: int


class FormerRights(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """What the users with one name have lost; see `former_rights.py`."""

    name: str
    lost: tuple[LostRight, ...]


class Session(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A lease that a client keeps alive. Its keys are deleted when it ends."""

    id: int
    """From 1 to 2^64 - 1. Clients see it as a signed number, as etcd's clients also create leases with negative ids."""
    ttl_ms: int
    disconnect_grace_ms: int | None
    metadata: tuple[tuple[str, str], ...]
    """Pairs in ascending order."""
    open_revision: int
    """The revision of the store when the session was opened."""
    author: str = ""
    """Who opened it, as in `Stamp.author`."""


def is_system(session: Session) -> bool:
    """Returns whether a session belongs to the cluster. No client can keep it alive, so it ends after its TTL."""
    metadata = session.metadata
    return bool(metadata) and any(key.startswith(SYSTEM_PREFIX) for key, _ in metadata)


class RaisedAlarm(msgspec.Struct, frozen=True, gc=False, array_like=True, order=True):
    """An alarm that an operator raised and has not cleared yet."""

    member: int
    """The id for which it was raised; need not be that of a member."""
    corrupt: bool
    """Whether data is damaged; otherwise, there is no space."""


class SetBack(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """After this revision, the time of the state went back to this one."""

    revision: int
    time_ms: int


class Head(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The values that belong to the state as a whole."""

    revision: int
    compacted_revision: int
    cluster_id: int
    """0, RESTORED or RESTORED_LONG before the first leader."""
    leader_term: int
    version: int = 1
    """See `VERSION`."""
    time_ms: int = 0
    """Of the newest change; see `Stamp`."""
    auth_enabled: bool = False
    auth_revision: int = 1
    auth_secret: bytes = b""
    alarms: tuple[RaisedAlarm, ...] = ()
    """In ascending order."""

    @property
    def set_back(self) -> SetBack | None:
        """The last time that `time_ms` went back; None: it never did."""
        return None


class SetBackHead(Head, frozen=True, gc=False, array_like=True):
    """The head of a state whose time was set back. Other heads have the same bytes in every release."""

    set_back: SetBack | None = None


def with_set_back(head: Head, set_back: SetBack | None) -> Head:
    """Returns a head with this value in place of its own."""
    fields = msgspec.structs.astuple(head)[: len(Head.__struct_fields__)]
    return Head(*fields) if set_back is None else SetBackHead(*(*fields, set_back))


def session_id(signed: int) -> int:
    """Returns the id in the state for an id from a client; see `Session.id`."""
    return signed & _ID_MAX


def signed_id(session: int) -> int:
    """Returns the id for clients of a session in the state; see `Session.id`."""
    return session - _ID_MAX - 1 if session > _SIGNED_MAX else session


_ID_MAX = (1 << 64) - 1
_SIGNED_MAX = (1 << 63) - 1
