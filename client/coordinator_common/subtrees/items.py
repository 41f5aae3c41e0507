"""What a subtree consists of: keys, and the folders that they are in.

A folder is a prefix up to a slash. It is no key, but has the sequence counters for its children, and among znodes the
ACL of their parent, which says who may list, create and delete them.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

HIDDEN = ":x"
"""Ends the id in an ACL in place of the hash of a password, for users who may not see that; as in ZooKeeper."""
UNKNOWN_AUTHOR = "(unknown)"
DETAILS_SIZE_BYTES_MAX = 256 * 1024

_Int32 = Annotated[int, Meta(ge=0, lt=1 << 31)]
_Unsigned = Annotated[int, Meta(ge=0)]
_TimeMs = Annotated[int, Meta(ge=0, lt=1 << 62)]


class AclEntry(Struct, frozen=True, gc=False, forbid_unknown_fields=True):
    """What an identity may do with a znode."""

    perms: Annotated[int, Meta(ge=-(1 << 31), lt=1 << 31)]
    scheme: str
    id: str


class ZnodeDetails(Struct, frozen=True, gc=False, omit_defaults=True, forbid_unknown_fields=True):
    """What ZooKeeper's clients see of a key or a folder."""

    acl: tuple[AclEntry, ...] = ()
    """Empty: everybody may do everything."""
    sequence: _Int32 = 0
    """The next sequence number of its children."""
    null: bool = False
    container: bool = False
    ttl_ms: Annotated[int, Meta(ge=0, lt=1 << 40)] = 0
    version: _Int32 = 0
    aversion: _Int32 = 0
    ctime: _TimeMs = 0
    mtime: _TimeMs = 0

    @property
    def hidden(self) -> bool:
        """Whether the ACL lacks hashes."""
        return any(each.scheme == "digest" and each.id.endswith(HIDDEN) for each in self.acl)


class Details(Struct, frozen=True, gc=False, omit_defaults=True, forbid_unknown_fields=True):
    """All besides the value. Unknown fields are refused, as they could be restrictions."""

    flags: _Unsigned | None = None
    """Consul's. None, as in files of earlier releases: an existing key keeps its own."""
    lock_index: _Unsigned = 0
    sequence: Annotated[int, Meta(ge=0, le=10**10)] = 0
    """Of a folder: the next number for a put with `sequence`."""
    znode: ZnodeDetails | None = None
    author: str = ""
    """Only for keys that act with the rights of their authors; see `kinds.acts_for_author`."""
    outlives_session: bool = False
    """The key is one of Consul's locks, which the end of its session only releases."""

    def __post_init__(self) -> None:
        if max(self.flags or 0, self.lock_index) >= 1 << 64:
            raise ValueError("flags and lock_index must be below 2^64")


NO_DETAILS = Details()
NO_ZNODE = ZnodeDetails()


class Item(Struct, frozen=True, gc=False):
    """A key, or a folder, whose `value` is None."""

    key: bytes
    value: bytes | None
    details: Details = NO_DETAILS
    session: int = 0
    """Signed, as clients see it."""
    revision: int = 0
    """Of the last write to the key, in the cluster from which it was read."""

    @property
    def is_folder(self) -> bool:
        return self.value is None

    @property
    def place(self) -> tuple[bytes, bool]:
        """Items are in ascending order of this. So each comes after the folders that it is in."""
        return self.key, self.value is None

    def renamed(self, old: bytes, new: bytes) -> Item:
        """Returns the item under the prefix `new` in place of `old`."""
        key = new + self.key[len(old) :]
        return Item(key, self.value, self.details, self.session, self.revision)

    def without_session(self) -> Item | None:
        """Returns what is left of the item when its session ends; None: nothing."""
        if not self.details.outlives_session:
            return None if self.session else self
        details = msgspec.structs.replace(self.details, outlives_session=False)
        return Item(self.key, self.value, details, 0, self.revision)


_decoder = msgspec.json.Decoder(Details)


def encode_details(details: Details) -> bytes:
    """Returns details as JSON; empty if there are none."""
    return b"" if details is NO_DETAILS or details == NO_DETAILS else msgspec.json.encode(details)


def decode_details(encoded: bytes) -> Details:
    """The reverse of `encode_details`. Raises ValueError."""
    if len(encoded) > DETAILS_SIZE_BYTES_MAX:
        raise ValueError(f"has more than {DETAILS_SIZE_BYTES_MAX} bytes")
    try:
        return _decoder.decode(encoded) if encoded else NO_DETAILS
    except msgspec.MsgspecError as error:
        raise ValueError(str(error)) from None
