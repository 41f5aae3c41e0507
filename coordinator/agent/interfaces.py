"""The addresses of this host's network interfaces, as Linux reports them."""

import fcntl
import socket
import struct
import sys
from collections.abc import Iterator
from ipaddress import IPv4Interface, IPv6Interface, ip_interface
from pathlib import Path
from typing import NamedTuple

FLAGS = {"up": 0x1, "broadcast": 0x2, "loopback": 0x8, "point-to-point": 0x10, "multicast": 0x1000}

_MESSAGE, _ADDRESS, _ATTRIBUTE = map(struct.Struct, ("=IHHII", "=BBBBI", "=HH"))
"""The layouts of the C structs `nlmsghdr`, `ifaddrmsg` and `rtattr`; see rtnetlink(7)."""
_RTM_NEWADDR, _RTM_GETADDR, _REQUEST_ALL = 20, 22, 0x301
_IFA_ADDRESS, _IFA_LOCAL = 1, 2
_SIOCGIFFLAGS = 0x8913


class Assigned(NamedTuple):
    """An address of an interface."""

    name: str
    address: IPv4Interface | IPv6Interface
    flags: int
    default: bool
    """Whether the interface has the default route."""


def assigned() -> list[Assigned]:
    """Returns all addresses, ordered by interface, or an empty list on systems other than Linux. Raises OSError."""
    if sys.platform != "linux":
        return []
    routes = [line.split() for line in Path("/proc/net/route").read_text("utf-8").splitlines()]
    default = next((row[0] for row in routes if row[1] == row[7] == "00000000"), "")
    found = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        for index, address in sorted(_addresses(), key=lambda pair: pair[0]):
            name = socket.if_indextoname(index)
            reply = fcntl.ioctl(probe, _SIOCGIFFLAGS, struct.pack("256s", name.encode()))
            flags = struct.unpack_from("=H", reply, 16)[0]
            found.append(Assigned(name, ip_interface(address), flags, name == default))
    return found


def _addresses() -> Iterator[tuple[int, tuple[bytes, int]]]:
    """Yields `(interface index, (packed address, prefix length))` for each IP address of this host."""
    if sys.platform != "linux":
        return
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as link:
        size = _MESSAGE.size + _ADDRESS.size
        link.send(_MESSAGE.pack(size, _RTM_GETADDR, _REQUEST_ALL, 1, 0) + bytes(_ADDRESS.size))
        while True:
            for kind, body in _parts(link.recv(65_536), _MESSAGE):
                if kind != _RTM_NEWADDR:
                    return
                family, length, _, _, index = _ADDRESS.unpack_from(body)
                values = dict(_parts(body[_ADDRESS.size :], _ATTRIBUTE))
                if family in (socket.AF_INET, socket.AF_INET6):
                    # Prefer IFA_LOCAL: on a point-to-point link, IFA_ADDRESS is the address of the remote end.
                    yield index, (values.get(_IFA_LOCAL) or values[_IFA_ADDRESS], length)


def _parts(data: bytes, header: struct.Struct) -> Iterator[tuple[int, bytes]]:
    while data:
        size, kind = header.unpack_from(data)[:2]
        yield kind, data[header.size : size]
        data = data[(size + 3) & ~3 :]
