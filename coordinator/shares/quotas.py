"""Quotas, and the keys that store them. So they are replicated, backed up and have authors like all other data."""

from __future__ import annotations

from typing import Annotated, TypeVar

import msgspec

from coordinator.errors import RequestError, Status
from coordinator_client._shared.sizes import size_text

ROOT = b"/system/quotas/"
"""No quota applies to the keys below it, so that every quota can be changed."""
PREFIXES = ROOT + b"prefixes/"
USERS = ROOT + b"users/"
"""The prefix or the name of the user follows."""
QUOTAS_MAX = 1_000
"""Quotas of prefixes, and as many of users."""
VALUE_SIZE_BYTES_MAX = 256
VERSION = 3
"""The version of the state from which on all members enforce quotas."""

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


def text_of(prefix: bytes) -> str:
    """Returns a prefix for messages and labels."""
    return prefix.decode(errors="backslashreplace")


_UNITS = {"writes_per_s": "writes per second"}


def exceeded(kind: str, name: str, resource: str, limit: int) -> RequestError:
    """Returns the refusal by a quota. `kind`: `prefix` or `user`; `resource`: the name of the quota's field."""
    amount = (
        size_text(limit)
        if resource == "size_bytes"
        else f"{limit} {_UNITS.get(resource, resource)}"
    )
    return RequestError(
        Status.RESOURCE_EXHAUSTED,
        "QUOTA_EXCEEDED",
        f"the quota of the {kind} {name!r:.200} allows {amount}: use less, or ask an operator to raise it",
        {kind: name[:200], "resource": resource, "limit": str(limit), "applied": "no"},
    )
