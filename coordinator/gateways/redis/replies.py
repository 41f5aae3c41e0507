"""Encodes replies in RESP2 and RESP3, called protocol 2 and protocol 3 here.

See https://redis.io/docs/latest/develop/reference/protocol-spec/.
"""

from collections.abc import Iterable

from coordinator.errors import RequestError, Status
from coordinator.node.channels.subscriber import Delivery

OK = b"+OK\r\n"

_LINE_BREAKS = str.maketrans("\r\n", "  ")
_NO_RIGHT = "NOPERM this user has no permissions to access one of the channels used as arguments"
_WRONG_PASSWORD = "WRONGPASS invalid username-password pair or user is disabled."
NO_LOGIN = "NOAUTH Authentication required."


def simple(text: str) -> bytes:
    """Encodes a simple string."""
    return f"+{text}\r\n".encode()


def error(text: str) -> bytes:
    """Encodes an error. The first word of `text` is the error code, such as ERR."""
    return b"-%s\r\n" % text.translate(_LINE_BREAKS).encode(errors="surrogateescape")


def failure(found: RequestError) -> bytes:
    """Returns the error for a refused request."""
    if found.reason == "LOGIN_FAILED":
        return error(_WRONG_PASSWORD)
    if found.status is Status.PERMISSION_DENIED:
        return error(_NO_RIGHT)
    if found.status is Status.UNAUTHENTICATED:
        return error(NO_LOGIN)
    return error(f"ERR {found.message}")


def number(value: int) -> bytes:
    """Encodes an integer."""
    return b":%d\r\n" % value


def string(content: bytes) -> bytes:
    """Encodes a bulk string, which may contain any bytes."""
    return b"$%d\r\n%s\r\n" % (len(content), content)


def text(content: bytes, protocol: int) -> bytes:
    """Encodes human-readable text: as a verbatim string in protocol 3, and as a bulk string in protocol 2."""
    return b"=%d\r\ntxt:%s\r\n" % (len(content) + 4, content) if protocol == 3 else string(content)


def null(protocol: int) -> bytes:
    """Encodes the null value."""
    return b"_\r\n" if protocol == 3 else b"$-1\r\n"


def array(items: Iterable[bytes]) -> bytes:
    """Encodes an array of items that are already encoded."""
    found = list(items)
    return b"*%d\r\n%s" % (len(found), b"".join(found))


def mapping(items: dict[bytes, bytes], protocol: int) -> bytes:
    """Encodes a map whose values are already encoded. Protocol 2 gets a flat array of names and values."""
    content = b"".join(string(name) + value for name, value in items.items())
    if protocol == 3:
        return b"%%%d\r\n%s" % (len(items), content)
    return b"*%d\r\n%s" % (2 * len(items), content)


def push(items: Iterable[bytes], protocol: int) -> bytes:
    """Encodes a push message, which the server may send without a request. Protocol 2 gets an array."""
    found = list(items)
    return b"%s%d\r\n%s" % (b">" if protocol == 3 else b"*", len(found), b"".join(found))


def messages(delivery: Delivery, protocol: int) -> bytes:
    """Encodes published messages for a subscriber. The encoding is cached for the other subscribers."""
    run, pattern = delivery
    variant = (protocol, pattern)
    found = run.rendered.get(variant)
    if found is None:
        if pattern is None:
            head = [string(b"smessage" if run.sharded else b"message"), string(run.channel)]
        else:
            head = [string(b"pmessage"), string(pattern), string(run.channel)]
        before = push([*head, b""], protocol)
        found = run.rendered[variant] = b"".join(
            b"%s$%d\r\n%s\r\n" % (before, len(payload), payload) for payload in run.payloads
        )
    return found
