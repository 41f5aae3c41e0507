"""The parameters and page tokens of endpoints that return a list one page at a time."""

import base64
import binascii
from typing import Annotated

from msgspec import Meta

from coordinator.errors import invalid

Limit = Annotated[int, Meta(ge=1, le=1000, description="The maximum number of items on a page.")]
Next = Annotated[
    str | None,
    Meta(
        description="To get the next page, pass the field `next` of the previous reply, and leave the other "
        "parameters unchanged."
    ),
]
HasNext = Annotated[
    str,
    Meta(
        description="The token to pass as the parameter `next` to get the next page. The last page has no token."
    ),
]


def position_of(token: str | None) -> bytes:
    """Returns the key that a page token encodes, or empty bytes if there is no token. Raises RequestError."""
    if token is None:
        return b""
    try:
        found = base64.b64decode(token + "=" * (-len(token) % 4), b"-_", validate=True)
    except binascii.Error, ValueError:
        found = b""
    if not found:
        raise invalid("next", "is not one that an earlier page came with")
    return found


def number_of(token: str | None, digits_max: int = 9) -> int:
    """Returns the number in a page token, such as an offset, or 0 if there is no token. Raises RequestError."""
    if token is not None and not (token.isascii() and token.isdigit() and len(token) <= digits_max):
        raise invalid("next", "is not one that an earlier page came with")
    return int(token or 0)


def token_of(position: bytes) -> str:
    """Returns the page token for a key. The token needs no escaping in a URL."""
    return base64.urlsafe_b64encode(position, padded=False).decode()
