"""The constants and records of snapshots that both the server and `coordctl`, which reads backups, need.

The server's `consensus/snapshots.py` describes the file, and `state/snapshot.py` the stream in it. Members store these
records and send them to each other, so changing a record requires a new version of the state's format.
"""

import enum
import hashlib
import struct
from functools import partial
from typing import Annotated

import msgspec

FORMAT_VERSION = 2
FILE_MAGIC = b"CRDSNAP\n"
HEADER = struct.Struct("<8sHI")
SLICE = struct.Struct("<I")
TRAILER = struct.Struct("<4s16s")
TRAILER_MAGIC = b"\xc0End"
new_digest = partial(hashlib.blake2b, digest_size=16)

STATE_MAGIC = b"CSTATE"
FLOOR = b"floor"
"""The name of the counter that stores the floor, which is the starting number for new sequence counters.

Sequential keys get their numbers from a counter of their parent prefix. If a parent has no counter, its numbers start
at the floor. The other counters are named after their prefixes, which end with a slash, so none of them can have this
name.
"""
CONTAINER = -1
SYSTEM = "\0system"
"""The author of writes that members make by themselves, such as health check results. No user can have this name."""
CONSUL_SESSIONS = b"/system/consul/sessions/"


class Stamp(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The author and the time of a change."""

    author: str
    """The name of a user or of a client's certificate, or `SYSTEM` for a cluster member.

    It is empty if the author is unknown.
    """
    time_ms: int
    """Milliseconds since 1970. Stamps never decrease, unless the cluster's clock was set back; see `stamp_time.py`."""


class Acl(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One entry of the access control list of a znode: what an identity may do, as bits of `acls.Permit`."""

    perms: int
    scheme: str
    id: str


class Znode(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The ZooKeeper metadata of a key, in addition to the key's value and session.

    The znode's revisions and versions can differ from the key's: a new ACL does not count as a change of the data, and
    one revision can change a znode several times.
    """

    czxid: int
    ctime: int
    mzxid: int
    mtime: int
    version: int = 0
    aversion: int = 0
    acl: tuple[Acl, ...] = ()
    """The access control list. An empty list means that everybody may do everything."""
    null: bool = False
    """Whether the data is null, and not just empty."""
    ttl_ms: int = 0
    """The TTL of a TTL node; CONTAINER for a container; otherwise 0."""


class KeyValue(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One version of one key."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    session: int
    """The session that owns the key, or 0 if no session owns it. See `Session.id`."""
    stamp: Stamp | None = None
    """The author and time of this version, or None if it was written before the cluster recorded authors."""

    @property
    def flags(self) -> int:
        """A number from 0 to 2^64 - 1 that Consul's clients store beside the value."""
        return 0

    @property
    def lock_index(self) -> int:
        """How often the key was acquired as one of Consul's locks."""
        return 0

    @property
    def znode(self) -> Znode | None:
        """The ZooKeeper metadata, or None unless the key was written as a znode."""
        return None


class DetailedKeyValue(KeyValue, frozen=True, gc=False, array_like=True):
    """A `KeyValue` that also has Consul's flags or lock index, or ZooKeeper's metadata.

    It is a separate class so that other versions pay nothing for these fields, in memory or when encoded.
    """

    flags: int = 0
    lock_index: int = 0
    znode: Znode | None = None


class ZnodeStep(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One change of a znode, with the znode's ACL.

    `type` is 1 if the znode was created, 2 if it was deleted, and 3 if it got new data.
    """

    type: Annotated[int, msgspec.Meta(ge=1, le=3)]
    key: bytes
    acl: tuple[Acl, ...] = ()
    parent_acl: tuple[Acl, ...] = ()
    """The ACL of the parent. It is empty if only the data changed, as the parent's watchers are not notified."""


class Folder(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The counters that ZooKeeper's API needs for the children of a znode."""

    key: bytes
    created: int
    """How many children were ever created, which is the next sequence number."""
    count: int
    pzxid: int
    """The revision at which a child was last created or deleted."""
    implied: Znode | None = None
    """The znode's metadata if it has no key of its own, and exists only because there are keys below it."""


class Section(enum.IntEnum):
    """The type of the records in one frame (chunk) of a snapshot stream."""

    HEAD = 0
    SESSIONS = 1
    RESULTS = 2
    COUNTERS = 3
    KEYS = 4
    CHANGES = 5
    USERS = 7
    ROLES = 8
    ARCHIVE = 9
    GAPS = 10
    FOLDERS = 12
    FORMER_RIGHTS = 13
    DELETED_USERS = 14
    SIGN_ON = 15
    DETAILED_KEYS = 11
    """Like KEYS, for frames in which a key has Consul's or ZooKeeper's metadata. Plain KEYS frames decode faster."""
    END = 6


class CounterRecord(msgspec.Struct, frozen=True, array_like=True):
    """The number that the next sequential key below the prefix `parent` gets. Snapshots sort these by `parent`."""

    parent: bytes
    number: int


class Change(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One event of the history: a put, or a delete if `value` is None.

    For a put, `number` is the session that owns the key. For a delete, it is the cause of the deletion.
    """

    key: bytes
    value: bytes | None
    number: int
    stamp: Stamp | None = None
    """The author and time. Only the first change of a revision has the stamp, which applies to all its changes."""


class DetailedChange(Change, frozen=True, gc=False, array_like=True):
    """A change with Consul's or ZooKeeper's metadata.

    It is written for a put of a `DetailedKeyValue`, and for the first change of a `ZnodeBatch`. Readers decode plain
    changes as this class too.
    """

    flags: int = 0
    lock_index: int = 0
    znode: Znode | None = None
    znode_steps: tuple[ZnodeStep, ...] | None = None


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The attributes of a session that Consul's clients see. The record is stored as JSON."""

    name: str = ""
    node: str = ""
    ttl: str = ""
    """The TTL, in the form in which the client wrote it."""
    deletes: bool = False
    """Whether the session's keys are deleted when it ends; otherwise they are released."""
    lock_delay_ns: int = 0
    node_checks: tuple[str, ...] = ()
    service_checks: tuple[str, ...] = ()


def record_in(kv: KeyValue | Change) -> Record:
    """Parses the value of `kv` as a Consul session's record. Returns a default record if the value is invalid."""
    try:
        return msgspec.json.decode(kv.value or b"", type=Record)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return Record()
