"""The constants and records of snapshots that both the server and `coordctl`, which reads backups, need.

The server's `consensus/snapshots.py` describes the file, and `state/snapshot.py` the stream in it. Members store these
records and send them to each other, so a change needs a new version of the state.
"""

from __future__ import annotations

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
"""The floor is stored as the counter with this name. No parent has it, as it does not end with a slash."""
CONTAINER = -1
SYSTEM = "\0system"
"""The author of what members write by themselves, such as results of health checks. No user can have this name."""
CONSUL_SESSIONS = b"/system/consul/sessions/"


class Stamp(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Who made a change, and when."""

    author: str
    """The name of a user or of a client's certificate; empty: not known. `SYSTEM`: a member of the cluster."""
    time_ms: int
    """Since 1970. Only less than that of an earlier change if the time was set back; see `stamp_time.py`."""


class Acl(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One entry of the access control list of a znode: what an identity may do, as bits of `acls.Permit`."""

    perms: int
    scheme: str
    id: str


class Znode(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """What ZooKeeper knows of a key beyond its value and its session.

    Its revisions and versions can differ from those of the key: a new ACL is no change of the data, and one revision
    can change a znode several times.
    """

    czxid: int
    ctime: int
    mzxid: int
    mtime: int
    version: int = 0
    aversion: int = 0
    acl: tuple[Acl, ...] = ()
    """Empty: everybody may do everything."""
    null: bool = False
    """Whether the data is null, and not just empty."""
    ttl_ms: int = 0
    """Of a TTL node; CONTAINER for a container; else 0."""


class KeyValue(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One version of one key."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    session: int
    """The session that owns the key; 0: none. See `Session.id`."""
    stamp: Stamp | None = None
    """None for versions from before the cluster recorded authors."""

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
        """None unless the key was written as a znode."""
        return None


class DetailedKeyValue(KeyValue, frozen=True, gc=False, array_like=True):
    """A version with at least one detail. Other versions pay nothing for these, in memory or encoded."""

    flags: int = 0
    lock_index: int = 0
    znode: Znode | None = None


class ZnodeStep(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A znode with this ACL was created (1), was deleted (2) or got new data (3)."""

    type: Annotated[int, msgspec.Meta(ge=1, le=3)]
    key: bytes
    acl: tuple[Acl, ...] = ()
    parent_acl: tuple[Acl, ...] = ()
    """Empty after new data, of which the watchers of the parent are not told."""


class Folder(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """What is known of the children of a znode."""

    key: bytes
    created: int
    """How many were ever created, which is the next sequence number."""
    count: int
    pzxid: int
    """The revision at which the last one was created or deleted."""
    implied: Znode | None = None
    """The znode itself, while it has no key."""


class Section(enum.IntEnum):
    """The kind of the records in a frame."""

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
    DETAILED_KEYS = 11
    """Takes the place of KEYS in frames in which a key has details, so that other frames are decoded quickly."""
    END = 6


class CounterRecord(msgspec.Struct, frozen=True, array_like=True):
    """The next sequence number of a parent; in ascending order of the parent."""

    parent: bytes
    number: int


class Change(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """An event: a put of `value`, with the owning session as `number`, or a delete (`value` None), with its cause."""

    key: bytes
    value: bytes | None
    number: int
    stamp: Stamp | None = None
    """Only in the first change of a revision, for all of them."""


class DetailedChange(Change, frozen=True, gc=False, array_like=True):
    """A put of a version with details, or the first change of a `ZnodeBatch`. Every change is decoded as this."""

    flags: int = 0
    lock_index: int = 0
    znode: Znode | None = None
    znode_steps: tuple[ZnodeStep, ...] | None = None


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """What Consul's clients know of a session. It is stored as JSON."""

    name: str = ""
    node: str = ""
    ttl: str = ""
    """As the client wrote it."""
    deletes: bool = False
    """Whether its keys are deleted when it ends; otherwise they are released."""
    lock_delay_ns: int = 0
    node_checks: tuple[str, ...] = ()
    service_checks: tuple[str, ...] = ()


def record_in(kv: KeyValue | Change) -> Record:
    """Returns the record in a key; the default one if somebody has written something else there."""
    try:
        return msgspec.json.decode(kv.value or b"", type=Record)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return Record()
