"""Opens listening sockets on every address of a host name: for `localhost`, on both 127.0.0.1 and ::1."""

import errno
import socket
import struct
import sys

BACKLOG = 128
PORT_TRIES = 20
"""The number of attempts to find a port that is free on all addresses, if port 0 was given."""
_NOT_HERE = frozenset({errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT})
_UNACKED = struct.Struct("24xI")
"""`tcpi_unacked` of Linux's `tcp_info`, which for a listening socket is the length of its queue."""
_ESTABLISHED = b"\x01"
"""The value of `tcpi_state`, the first byte of `tcp_info`, for an established connection."""

SockAddr = tuple[socket.AddressFamily, tuple[str | int | bytes, ...]]


def listen(
    host: str, port: int, *kinds: socket.SocketKind, backlog: int = BACKLOG
) -> tuple[list[socket.socket], int]:
    """Binds a socket of each kind to each address of a host, all on one port. Returns the sockets and the port.

    Port 0 is any free port. A host name may have addresses that this machine lacks, such as ::1 where IPv6 is turned
    off. They are skipped, unless the name has no other address. The host `::` stands for all interfaces of both IP
    versions, or of IPv4 on a machine without IPv6. Raises OSError.
    """
    if host == "::" and not _has_ipv6():
        host = "0.0.0.0"
    found = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    addresses: list[SockAddr] = [
        (family, address) for family, _, _, _, address in dict.fromkeys(found)
    ]
    for _ in range(PORT_TRIES - 1 if port == 0 else 0):
        try:
            return _listen(addresses, port, kinds, backlog)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    return _listen(addresses, port, kinds, backlog)


def waiting_connections(listening: socket.socket) -> int:
    """Returns how many connections wait to be accepted; 0 if the system does not tell."""
    if sys.platform != "linux":
        return 0
    try:
        info = listening.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _UNACKED.size)
        return int(_UNACKED.unpack(info)[0])
    except OSError, struct.error:
        return 0


def has_given_up(accepted: socket.socket) -> bool:
    """Returns whether the client of a new connection has closed it already; False if the system does not tell."""
    if sys.platform != "linux":
        return False
    try:
        return accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != _ESTABLISHED
    except OSError:
        return False


def _has_ipv6() -> bool:
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError as error:
        return error.errno not in _NOT_HERE
    return True


def _listen(
    addresses: list[SockAddr], port: int, kinds: tuple[socket.SocketKind, ...], backlog: int
) -> tuple[list[socket.socket], int]:
    bound: list[socket.socket] = []
    missing: OSError | None = None
    try:
        for family, address in addresses:
            try:
                for kind in kinds:
                    one = _bound(family, kind, (address[0], port, *address[2:]), backlog)
                    bound.append(one)
                    port = one.getsockname()[1]
            except OSError as error:
                if error.errno not in _NOT_HERE:
                    raise
                missing = error
        if missing is not None and not bound:
            raise missing
    except OSError:
        for one in bound:
            one.close()
        raise
    return bound, port


def _bound(
    family: int, kind: socket.SocketKind, sockaddr: tuple[str | int | bytes, ...], backlog: int
) -> socket.socket:
    one = socket.socket(family, kind)
    try:
        one.setblocking(False)
        if family == socket.AF_INET6:
            # A socket on :: also accepts IPv4, and one on an IPv4-mapped address accepts nothing else.
            one.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if kind == socket.SOCK_STREAM:
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        one.bind(sockaddr)
        if kind == socket.SOCK_STREAM:
            one.listen(backlog)
    except OSError:
        one.close()
        raise
    return one
