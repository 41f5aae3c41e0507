"""The transport of a UDP server, which sends each reply from the address that received the request.

For a socket bound to a wildcard address, the system would choose the source address by the route. But clients drop a
reply that does not come from the address to which they sent the request. The transports of asyncio and uvloop have no
access to the control messages that set the source address.
"""

import asyncio
import socket
import sys
from typing import Any

from coordinator.naming import is_wildcard

READS_PER_TURN_MAX = 32
_SIZE_BYTES_MAX = 65_535
_CONTROL_SIZE_BYTES = 64
_ANY_INTERFACE = bytes(4)
_LINK_LOCAL = b"\xfe\x80"


class ReplyingTransport(asyncio.DatagramTransport):
    """Serves a bound socket until it is closed. It has no buffer: a reply is lost if the system has no room for it."""

    def __init__(self, bound: socket.socket, protocol: asyncio.DatagramProtocol) -> None:
        super().__init__()
        self._socket = bound
        self._protocol = protocol
        self._loop = asyncio.get_running_loop()
        # On macOS, sending with IP_PKTINFO unbinds the socket, so there the system chooses the source.
        if is_wildcard(bound.getsockname()[0]) and sys.platform == "linux":
            if bound.family == socket.AF_INET:
                bound.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
            else:
                bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        bound.setblocking(False)
        protocol.connection_made(self)
        self._loop.add_reader(bound.fileno(), self._read)

    def _read(self) -> None:
        for _ in range(READS_PER_TURN_MAX):
            try:
                data, control, _, sender = self._socket.recvmsg(
                    _SIZE_BYTES_MAX, _CONTROL_SIZE_BYTES
                )
            except BlockingIOError:
                return
            except OSError as error:
                self._protocol.error_received(error)
                return
            self._protocol.datagram_received(data, (*sender, control))

    def sendto(self, data: bytes | bytearray | memoryview, addr: Any = None) -> None:
        """Sends a reply. `addr` must come from `datagram_received`, as it also holds the request's destination."""
        control = [(level, kind, _as_source(level, info)) for level, kind, info in addr[-1]]
        try:
            self._socket.sendmsg([data], control, 0, addr[:-1])
        except OSError as error:
            self._protocol.error_received(error)

    def is_closing(self) -> bool:
        return self._socket.fileno() < 0

    def close(self) -> None:
        if not self.is_closing():
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
            self._protocol.connection_lost(None)


def _as_source(level: int, info: bytes) -> bytes:
    """Turns the `in_pktinfo` or `in6_pktinfo` of a request into the reply's control data; see ip(7) and RFC 3542.

    The choice of the outgoing interface is left to the routing table, except for a link-local address, which is only
    valid on its own interface.
    """
    if level == socket.IPPROTO_IP:
        destination = info[8:]
        return _ANY_INTERFACE + destination + destination
    return info if info.startswith(_LINK_LOCAL) else info[:16] + _ANY_INTERFACE
