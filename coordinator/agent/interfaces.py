"""The addresses of this host's network interfaces, as Linux reports them."""

import socket
import sys
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from pathlib import Path
from typing import NamedTuple

import psutil

FLAGS = {
    "up": "up",
    "broadcast": "broadcast",
    "loopback": "loopback",
    "point-to-point": "pointopoint",
    "multicast": "multicast",
}
"""Maps the names of flags in address templates to their names in `Assigned.flags`."""


class Assigned(NamedTuple):
    """An address of an interface."""

    name: str
    address: IPv4Interface | IPv6Interface
    flags: frozenset[str]
    default: bool
    """Whether the interface has the default route."""


def assigned() -> list[Assigned]:
    """Returns all addresses, ordered by interface, or an empty list on systems other than Linux. Raises OSError."""
    if sys.platform != "linux":
        return []
    routes = [line.split() for line in Path("/proc/net/route").read_text("utf-8").splitlines()]
    default = next((row[0] for row in routes if row[1] == row[7] == "00000000"), "")
    found, states = [], psutil.net_if_stats()
    for label, addresses in psutil.net_if_addrs().items():
        name = label.partition(":")[0]  # An address may have a label such as eth0:1.
        for each in addresses:
            if each.family in (socket.AF_INET, socket.AF_INET6) and each.netmask and name in states:
                length = int(ip_address(each.netmask)).bit_count()
                address = ip_interface((each.address.partition("%")[0], length))
                flags = frozenset(states[name].flags.split(","))
                found.append(Assigned(name, address, flags, name == default))
    return sorted(found, key=lambda each: (socket.if_nametoindex(each.name), each.address.version))
