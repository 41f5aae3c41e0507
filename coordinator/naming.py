"""Checks names of members, and parses addresses."""

import ipaddress
import re
import socket

from coordinator_common.addresses import is_host, is_port, split_port

NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
NAME_RULE = "1 to 63 letters, digits, dots, dashes and underscores, the first a letter or a digit"
ADDRESS_LENGTH_MAX = 300
"""The maximum length of an address in characters. The longest host name has 253."""


def check_name(name: str) -> None:
    """Raises ValueError, with a message for users, if the name of a member is invalid."""
    if not NAME_PATTERN.fullmatch(name):
        raise ValueError(f"{name!r} must be {NAME_RULE}")


def split_address(address: str) -> tuple[str, int]:
    """Splits `host:port` or `[IPv6]:port` into host and port. Raises ValueError with a message for users."""
    host, port = split_port(address)
    plain = host[1:-1] if host.startswith("[") and host.endswith("]") else host
    if not is_host(host) or not 0 < len(plain) <= ADDRESS_LENGTH_MAX or set(plain) & set("[],"):
        raise ValueError(f"{address[:ADDRESS_LENGTH_MAX]!r} is not of the form host:port")
    if not is_port(port):
        raise ValueError(
            f"the port in {address[:ADDRESS_LENGTH_MAX]!r} must be a number from 1 to 65535"
        )
    return plain, int(port)


def is_wildcard(host: str) -> bool:
    """Returns whether a host stands for all interfaces, as 0.0.0.0 does."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def reachable(bound: str, known: str = "") -> str:
    """Returns the address to advertise for a node that listens on `bound`.

    A wildcard host is replaced by the host of `known`, which is another address of the node, or else by the machine's
    host name.
    """
    host, port = split_address(bound)
    if not is_wildcard(host):
        return bound
    if known and not is_wildcard(split_address(known)[0]):
        return f"{split_port(known)[0]}:{port}"
    return f"{socket.gethostname()}:{port}"


def is_loopback(host: str) -> bool:
    """Returns whether an address can only be reached from this machine."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
