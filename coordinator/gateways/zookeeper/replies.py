"""Encodes the replies and watch events that are sent to ZooKeeper's clients."""

import struct
from collections.abc import Sequence

from coordinator.gateways.zookeeper.jute import INT, buffer
from coordinator.gateways.zookeeper.protocol import EVENT_XID, PASSWORD_SIZE_BYTES

STAT = struct.Struct("!qqqqiiiqiiq")
"""A znode's stat.

Its fields are czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeralOwner, dataLength, numChildren, pzxid.
"""

_HEADER = struct.Struct("!iiqi")
_CONNECTED = struct.Struct("!iiq")
_EVENT = struct.Struct("!ii")
_PART = struct.Struct("!i?i")
_SYNC_CONNECTED = 3

MULTI_END = _PART.pack(-1, True, -1)


def connected(timeout_ms: int, session: int, password: bytes, read_only: bool | None) -> bytes:
    """Returns the frame that accepts a client. `read_only` is None if the client did not send that field."""
    last = b"" if read_only is None else bytes([read_only])
    return buffer(_CONNECTED.pack(0, timeout_ms, session) + buffer(password) + last)


def expired(read_only: bool | None) -> bytes:
    """Returns the frame that tells a connecting client that its session has ended."""
    return connected(0, 0, bytes(PASSWORD_SIZE_BYTES), None if read_only is None else False)


def reply(xid: int, zxid: int, error: int, body: bytes = b"") -> bytes:
    """Returns the frame of a reply."""
    return _HEADER.pack(16 + len(body), xid, zxid, error) + body


def event(zxid: int, kind: int, path: bytes) -> bytes:
    """Returns the frame of a watch event."""
    return reply(EVENT_XID, zxid, 0, _EVENT.pack(kind, _SYNC_CONNECTED) + buffer(path))


def acl(entries: Sequence[tuple[int, bytes, bytes]]) -> bytes:
    """Encodes an ACL."""
    encoded = [INT.pack(perms) + buffer(scheme) + buffer(id) for perms, scheme, id in entries]
    return INT.pack(len(entries)) + b"".join(encoded)


def part(op: int, body: bytes) -> bytes:
    """Encodes the result of one operation in a `multi` or `multiRead` request."""
    return _PART.pack(op, False, 0) + body


def failed_part(error: int) -> bytes:
    """Encodes the error of one operation in a `multi` or `multiRead` request."""
    return _PART.pack(-1, False, error) + INT.pack(error)
