"""The parameters and page tokens of endpoints that return a list one page at a time."""

from __future__ import annotations

import base64
import binascii
from typing import Annotated

from msgspec import Meta

from coordinator.errors import invalid

Limit = Annotated[int, Meta(ge=1, le=1000, description="Return at most this many.")]
Next = Annotated[
    str | None,
    Meta(description="For the next page: `next` of the previous one; all else the same."),
]
HasNext = Annotated[str, Meta(description="For the next page. Missing: this is the last one.")]


def position_of(token: str | None) -> bytes:
    """Returns the key that `next` stands for; empty: the beginning. Raises RequestError."""
    if token is None:
        return b""
    try:
        found = base64.b64decode(token + "=" * (-len(token) % 4), b"-_", validate=True)
    except (binascii.Error, ValueError):
        found = b""
    if not found:
        raise invalid("next", "is not one that an earlier page came with")
    return found


def token_of(position: bytes) -> str:
    """Returns the text that stands for a key; it needs no encoding in a URL."""
    return base64.urlsafe_b64encode(position).decode().rstrip("=")
