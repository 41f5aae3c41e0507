"""Decodes the requests of ZooKeeper's clients. Paths and other texts stay bytes, and are not checked here."""

import struct
from collections.abc import Callable, Iterator

import msgspec

from coordinator.gateways.zookeeper import replies
from coordinator.gateways.zookeeper.jute import Reader, buffer
from coordinator.gateways.zookeeper.protocol import RESTORED_TIME_MS_MAX, Op, ProtocolError

MULTI_OPS_MAX = 10_000

AclEntry = tuple[int, bytes, bytes]
"""An entry of an ACL: its permission bits, scheme and id."""

_HEADER = struct.Struct("!ii")


class Connect(msgspec.Struct, gc=False):
    """The first message of a connection."""

    last_zxid: int
    timeout_ms: int
    session: int
    """The id of the session to resume, or 0 to open a new session."""
    password: bytes
    read_only: bool | None
    """Whether the client accepts a read-only connection to a server that has lost its quorum.

    It is None if the client did not send this field.
    """


class Request(msgspec.Struct, gc=False):
    """The base class of requests. It is used directly for requests without fields, and for unknown operations."""

    op: int


class Read(Request, gc=False):
    """A request that consists of a path and, for some operations, a flag that asks for a watch."""

    path: bytes
    watch: bool = False


class Create(Request, gc=False):
    """Any of the requests that create a znode."""

    path: bytes
    data: bytes | None
    acl: tuple[AclEntry, ...]
    flags: int
    ttl_ms: int | None = None


class Versioned(Request, gc=False):
    """A `delete` or `check` request, with the version that the znode is expected to have."""

    path: bytes
    version: int


class SetData(Request, gc=False):
    """Replaces the data of a znode."""

    path: bytes
    data: bytes | None
    version: int


class SetAcl(Request, gc=False):
    """Replaces the ACL of a znode."""

    path: bytes
    acl: tuple[AclEntry, ...]
    version: int


class Restore(Request, gc=False):
    """Creates or replaces a znode with the versions and times that it has in another ensemble; see `RestoreZnode`."""

    path: bytes
    data: bytes | None
    acl: tuple[AclEntry, ...]
    version: int
    aversion: int
    ctime: int
    mtime: int
    created: int
    ephemeral: bool


class Multi(Request, gc=False):
    """A request that bundles several writes (`multi`) or several reads (`multiRead`)."""

    parts: tuple[Request, ...]


class WatchChange(Request, gc=False):
    """Adds, checks or removes a watch; the meaning of `mode` depends on `op`."""

    path: bytes
    mode: int


class SetWatches(Request, gc=False):
    """Restores the watches that a client had on its previous connection."""

    zxid: int
    """The newest zxid that the client has seen."""
    lists: bytes
    """The lists of watched paths, which `paths` decodes lazily.

    The usual limit on the length of lists does not apply, because the C client sends all its watches in one request.
    Only the size of the frame is limited.
    """

    def paths(self) -> Iterator[tuple[int, bytes]]:
        """Yields each watched path, preceded by the index of the list that contains it. Raises ProtocolError.

        The lists hold, in this order, the data, existence, child, persistent and recursive watches.
        """
        reader = Reader(self.lists)
        for number in range(3 if self.op == Op.SET_WATCHES else 5):
            for _ in range(reader.length()):
                yield number, reader.string()


class Auth(Request, gc=False):
    """An `addauth` request, or a step of SASL. For SASL, `scheme` is empty."""

    scheme: bytes
    secret: bytes


class Reconfig(Request, gc=False):
    """Changes the cluster's members. `joining`, `leaving` and `members` are comma-separated lists of servers."""

    joining: bytes
    leaving: bytes
    members: bytes
    version: int


def decode_connect(frame: bytes) -> Connect:
    """Decodes the first frame of a connection. Raises ProtocolError."""
    reader = Reader(frame)
    reader.int32()  # The version of the protocol, which servers ignore.
    fields = reader.int64(), reader.int32(), reader.int64(), reader.string()
    return Connect(*fields, reader.boolean() if reader.left else None)


def decode_header(frame: bytes) -> tuple[int, int]:
    """Returns the xid and the operation code of any frame after the first. Raises ProtocolError."""
    if len(frame) < _HEADER.size:
        raise ProtocolError("a request has no header")
    return _HEADER.unpack_from(frame)


def decode(op: int, frame: bytes) -> Request:
    """Decodes the request in a frame. As in ZooKeeper, bytes after it are ignored. Raises ProtocolError."""
    decoder = _DECODERS.get(op)
    return Request(op) if decoder is None else decoder(op, Reader(frame, _HEADER.size))


def acl_entry(reader: Reader) -> AclEntry:
    """Reads an entry of an ACL."""
    return reader.int32(), reader.string(), reader.string()


def _path(op: int, reader: Reader) -> Read:
    return Read(op, reader.string())


def _watched_path(op: int, reader: Reader) -> Read:
    return Read(op, reader.string(), reader.boolean())


def _read_part(op: int, reader: Reader) -> Read:
    """Decodes one operation of a `multiRead`. As in ZooKeeper, its watch flag is ignored."""
    return Read(op, _watched_path(op, reader).path)


def _create(op: int, reader: Reader) -> Create:
    create = Create(op, reader.string(), reader.buffer(), reader.vector(acl_entry), reader.int32())
    if op == Op.CREATE_TTL:
        create.ttl_ms = reader.int64()
    return create


def _versioned(op: int, reader: Reader) -> Versioned:
    return Versioned(op, reader.string(), reader.int32())


def _set_data(op: int, reader: Reader) -> SetData:
    return SetData(op, reader.string(), reader.buffer(), reader.int32())


def _set_acl(op: int, reader: Reader) -> SetAcl:
    return SetAcl(op, reader.string(), reader.vector(acl_entry), reader.int32())


def _restore(op: int, reader: Reader) -> Restore:
    fields = reader.string(), reader.buffer(), reader.vector(acl_entry)
    numbers = reader.int32(), reader.int32(), reader.int64(), reader.int64(), reader.int32()
    if min(numbers) < 0 or max(numbers) > RESTORED_TIME_MS_MAX:
        raise ProtocolError("a version or a time is out of range")
    return Restore(op, *fields, *numbers, reader.boolean())


def encode_restore(request: Restore) -> bytes:
    """Encodes the fields of a `Restore` request, which `import-zookeeper` sends."""
    numbers = request.version, request.aversion, request.ctime, request.mtime, request.created
    head = buffer(request.path) + buffer(request.data) + replies.acl(request.acl)
    return head + struct.pack("!iiqqi?", *numbers, request.ephemeral)


def _multi(op: int, reader: Reader) -> Multi:
    decoders = _WRITE_PARTS if op == Op.MULTI else _READ_PARTS
    parts: list[Request] = []
    while True:
        kind, done, _ = reader.int32(), reader.boolean(), reader.int32()
        if done:
            return Multi(op, tuple(parts))
        if kind not in decoders:
            raise ProtocolError(f"a multi contains a request of the kind {kind}")
        if len(parts) == MULTI_OPS_MAX:
            raise ProtocolError(f"a multi has more than {MULTI_OPS_MAX} operations")
        parts.append(decoders[kind](kind, reader))


def _watch_change(op: int, reader: Reader) -> WatchChange:
    return WatchChange(op, reader.string(), reader.int32())


def _set_watches(op: int, reader: Reader) -> SetWatches:
    return SetWatches(op, reader.int64(), reader.rest())


def _auth(op: int, reader: Reader) -> Auth:
    reader.int32()  # Not used.
    return Auth(op, reader.string(), reader.string())


def _sasl(op: int, reader: Reader) -> Auth:
    return Auth(op, b"", reader.string())


def _reconfig(op: int, reader: Reader) -> Reconfig:
    return Reconfig(op, reader.string(), reader.string(), reader.string(), reader.int64())


_Decoders = dict[int, Callable[[int, Reader], Request]]

_WRITE_PARTS: _Decoders = {
    Op.CREATE: _create,
    Op.CREATE2: _create,
    Op.CREATE_CONTAINER: _create,
    Op.CREATE_TTL: _create,
    Op.DELETE: _versioned,
    Op.CHECK: _versioned,
    Op.SET_DATA: _set_data,
}
_READ_PARTS: _Decoders = {Op.GET_DATA: _read_part, Op.GET_CHILDREN: _read_part}
_DECODERS: _Decoders = {
    **_WRITE_PARTS,
    Op.GET_DATA: _watched_path,
    Op.GET_CHILDREN: _watched_path,
    Op.EXISTS: _watched_path,
    Op.GET_CHILDREN2: _watched_path,
    Op.GET_ACL: _path,
    Op.SYNC: _path,
    Op.GET_EPHEMERALS: _path,
    Op.GET_ALL_CHILDREN_NUMBER: _path,
    Op.SET_ACL: _set_acl,
    Op.RESTORE: _restore,
    Op.MULTI: _multi,
    Op.MULTI_READ: _multi,
    Op.ADD_WATCH: _watch_change,
    Op.CHECK_WATCHES: _watch_change,
    Op.REMOVE_WATCHES: _watch_change,
    Op.SET_WATCHES: _set_watches,
    Op.SET_WATCHES2: _set_watches,
    Op.AUTH: _auth,
    Op.SASL: _sasl,
    Op.RECONFIG: _reconfig,
}
