"""ZooKeeper's access control lists: which are valid, and what they allow."""

import enum
import ipaddress
import re
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache

from coordinator.state.model import Acl, Identity


class Permit(enum.IntEnum):
    """The bits of `Acl.perms`."""

    READ = 1
    WRITE = 2
    CREATE = 4
    DELETE = 8
    ADMIN = 16


OPEN = (Acl(31, "world", "anyone"),)
"""The ACL that allows everyone everything. Nearly all znodes have it, so it is stored as an empty tuple."""
READ_ONLY = (Acl(1, "world", "anyone"),)

SUPER = "super"
"""The scheme of the super user, to whom every ACL allows everything."""
_AUTHENTICATED = ("digest", "sasl", "x509")
"""The schemes in which an identity counts as authenticated.

An ACL entry with the scheme `auth` is stored as one entry for each identity that the client has in these schemes.
"""

ACL_SIZE_MAX = 32 * 1024
"""The largest allowed size of one ACL, as `size_of` measures it."""
ENTRY_OVERHEAD = 32

_DIGEST = re.compile(r"[^:]*:[^:]+:*")
_NETWORK = re.compile(r"[0-9A-Fa-f.:]{2,45}(/[0-9]{1,3})?")


def size_of(acl: Sequence[Acl]) -> int:
    """Returns the size of an ACL: the length of each entry's id, plus ENTRY_OVERHEAD for each entry."""
    return sum(len(entry.id) + ENTRY_OVERHEAD for entry in acl)


def allows(acl: Sequence[Acl], permit: int, identities: Sequence[Identity]) -> bool:
    """Returns whether a stored ACL grants one of the bits of `permit` to a client with these identities."""
    if not acl:
        return True
    for entry in acl:
        if entry.perms & permit:
            if entry.scheme == "world":
                return True
            for identity in identities:
                if identity.scheme == entry.scheme and (
                    identity.id == entry.id
                    or (entry.scheme == "ip" and _contains(entry.id, identity.id))
                ):
                    return True
    return any(identity.scheme == SUPER for identity in identities)


def is_within(acl: Sequence[Acl], other: Sequence[Acl]) -> bool:
    """Returns whether it is certain that the stored ACL `acl` grants nobody more than `other` does."""
    granted: Counter[tuple[str, str]] = Counter()
    for entry in other or OPEN:
        granted[entry.scheme, entry.id] |= entry.perms
    anyone = granted["world", "anyone"]
    return not any(
        entry.perms & ~(anyone | granted[entry.scheme, entry.id]) for entry in acl or OPEN
    )


def to_store(acl: tuple[Acl, ...], identities: Sequence[Identity]) -> tuple[Acl, ...] | None:
    """Converts an ACL that a client sent to its stored form; returns None if the ACL is not valid."""
    if acl == OPEN:
        return ()
    if not acl or size_of(acl) > ACL_SIZE_MAX:
        return None
    stored: list[Acl] = []
    for entry in dict.fromkeys(acl):
        if entry.scheme == "auth":
            own = [each for each in identities if each.scheme in _AUTHENTICATED]
            if not own:
                return None
            stored += (Acl(entry.perms, each.scheme, each.id) for each in own)
        elif _is_valid(entry):
            stored.append(entry)
        else:
            return None
    if size_of(stored) > ACL_SIZE_MAX:
        return None
    return () if tuple(stored) == OPEN else tuple(stored)


def to_show(acl: tuple[Acl, ...], identities: Sequence[Identity]) -> tuple[Acl, ...]:
    """Returns a stored ACL as a client sees it. Only clients that may change the ACL see the password hashes."""
    if allows(acl, Permit.ADMIN, identities):
        return acl or OPEN
    return tuple(
        Acl(entry.perms, "digest", entry.id.partition(":")[0] + ":x")
        if entry.scheme == "digest"
        else entry
        for entry in acl
    )


def _is_valid(entry: Acl) -> bool:
    if entry.scheme == "world":
        return entry.id == "anyone"
    if entry.scheme == "digest":
        return _DIGEST.fullmatch(entry.id) is not None
    if entry.scheme == "ip":
        return _NETWORK.fullmatch(entry.id) is not None and _network(entry.id) is not None
    return entry.scheme in _AUTHENTICATED and bool(entry.id)


@lru_cache(maxsize=4096)
def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None


def _contains(network: str, address: str) -> bool:
    outer, inner = _network(network), _network(address)
    return outer is not None and inner is not None and inner.network_address in outer
