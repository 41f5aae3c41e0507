"""Quotas, and the keys that store them. Like other keys, these are replicated, are backed up and have authors."""

from typing import Annotated

import msgspec

ROOT = b"/system/quotas/"
"""The prefix of all quota keys. No quota applies below it, so that every quota can always be changed."""
PREFIXES = ROOT + b"prefixes/"
USERS = ROOT + b"users/"
"""The key of a quota is `PREFIXES` followed by the limited prefix, or `USERS` followed by the name of the user."""
VALUE_SIZE_BYTES_MAX = 256

Amount = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]


class PrefixQuota(msgspec.Struct, frozen=True, omit_defaults=True):
    """The limits on the keys below a prefix. None means no limit."""

    keys: Amount | None = None
    size_bytes: Amount | None = None
    """The limit on the total size of the keys and their values."""


class UserQuota(msgspec.Struct, frozen=True, omit_defaults=True):
    """The limits on a user. None means no limit."""

    sessions: Amount | None = None
    watches: Amount | None = None
    """The limit on the user's watches, counted separately on each member."""
    writes_per_s: Amount | None = None
    """The limit on the user's write rate, counted separately on each member that receives the writes."""


def read_quota[QuotaT: (PrefixQuota, UserQuota)](value: bytes, kind: type[QuotaT]) -> QuotaT | None:
    """Parses a stored quota. Returns None if it is not valid."""
    if len(value) > VALUE_SIZE_BYTES_MAX:
        return None
    try:
        return msgspec.json.decode(value, type=kind)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None


def key_of(prefix: bytes, user: str) -> bytes:
    """Returns the key that stores the quota of `prefix`, or the quota of `user` if `prefix` is empty."""
    return PREFIXES + prefix if prefix else USERS + user.encode()
