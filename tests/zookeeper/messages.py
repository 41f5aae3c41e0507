"""Encodes requests of ZooKeeper's protocol, for tests that control every byte."""

import struct

from coordinator.gateways.zookeeper.protocol import Op

OPEN_ACL = [(31, b"world", b"anyone")]

Body = tuple[int, bytes]
"""The kind of a request, and its fields."""


def fields(*values) -> bytes:
    """Encodes booleans, numbers of 32 bits, bytes, null, lists, and tuples as records."""
    parts = []
    for value in values:
        if isinstance(value, bool):
            parts.append(bytes([value]))
        elif isinstance(value, int):
            parts.append(struct.pack("!i", value))
        elif isinstance(value, bytes):
            parts.append(fields(len(value)) + value)
        elif isinstance(value, list):
            parts.append(fields(len(value), *value))
        else:
            parts.append(fields(-1) if value is None else fields(*value))
    return b"".join(parts)


def long(number: int) -> bytes:
    return struct.pack("!q", number)


def connect(timeout_ms=30_000, session=0, password=bytes(16), zxid=0, read_only=False) -> bytes:
    """Returns the frame of a connect request. If `read_only` is None, the frame omits that field."""
    last = b"" if read_only is None else fields(read_only)
    body = fields(0) + long(zxid) + fields(timeout_ms) + long(session) + fields(password)
    return fields(body + last)


def request(xid: int, op: int, body: bytes = b"") -> bytes:
    """Returns the frame of any request after the connect request."""
    return fields(fields(xid, op) + body)


def create(path: bytes, data: bytes | None = b"", flags=0, acl=OPEN_ACL) -> Body:
    return Op.CREATE, fields(path, data, acl, flags)


def set_data(path: bytes, data: bytes | None, version=-1) -> Body:
    return Op.SET_DATA, fields(path, data, version)


def delete(path: bytes, version=-1) -> Body:
    return Op.DELETE, fields(path, version)


def read(op: int, path: bytes, watch=False) -> Body:
    return op, fields(path, watch)


def multi(*parts: Body, op=Op.MULTI) -> Body:
    encoded = b"".join(fields(kind, False, -1) + body for kind, body in parts)
    return op, encoded + fields(-1, True, -1)


def set_watches(zxid: int, data=(), exists=(), children=(), persistent=(), recursive=()) -> Body:
    lists = map(list, (data, exists, children, persistent, recursive))
    return Op.SET_WATCHES2, long(zxid) + fields(*lists)


def auth(scheme: bytes, secret: bytes) -> Body:
    return Op.AUTH, fields(0, scheme, secret)
