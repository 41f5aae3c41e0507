"""Quotas, and the keys that store them. So they are replicated, backed up and have authors like all other data."""

from __future__ import annotations

from typing import Annotated, TypeVar

import msgspec

ROOT = b"/system/quotas/"
"""No quota applies to the keys below it, so that every quota can be changed."""
PREFIXES = ROOT + b"prefixes/"
USERS = ROOT + b"users/"
"""The prefix or the name of the user follows."""
VALUE_SIZE_BYTES_MAX = 256

Amount = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]


class PrefixQuota(msgspec.Struct, frozen=True, omit_defaults=True):
    """Limits of the keys below a prefix; None: no limit."""

    keys: Amount | None = None
    size_bytes: Amount | None = None
    """Of the keys and their values."""


class UserQuota(msgspec.Struct, frozen=True, omit_defaults=True):
    """Limits of a user; None: no limit."""

    sessions: Amount | None = None
    watches: Amount | None = None
    """On each member."""
    writes_per_s: Amount | None = None
    """Through each member."""


QuotaT = TypeVar("QuotaT", PrefixQuota, UserQuota)


def read_quota(value: bytes, kind: type[QuotaT]) -> QuotaT | None:
    """Returns the quota in the value of a key; None if it is not valid."""
    if len(value) > VALUE_SIZE_BYTES_MAX:
        return None
    try:
        return msgspec.json.decode(value, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
