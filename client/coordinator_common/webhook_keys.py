"""The keys that define webhooks. The nodes read them, and `coordctl edit` checks them."""

import base64
from typing import Annotated

import msgspec

from coordinator_common.services.check_definitions import HttpTarget, InvalidCheck, parse_check
from coordinator_common.subtrees.kinds import WEBHOOKS

DEFINITIONS = WEBHOOKS + b"definitions/"
PAUSED = b'"paused":true'
"""What the encoded `Definition` of a paused webhook contains."""
SECRET_PREFIX = "whsec_"
SECRET_BYTES = 32
URL_SIZE_MAX = 2048

Count = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class Definition(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of the key that defines a webhook. Bytes are in base64."""

    url: str
    secret: str
    owner: str = ""
    """The user whose permissions decide which events are delivered.

    A client could put any name here, so the field is only trusted if the cluster itself wrote the key.
    """
    prefix: bytes | None = None
    key: bytes | None = None
    service: str | None = None
    start: Count | None = None
    """The first revision to deliver. None means the revision after the webhook's creation."""
    paused: bool = False
    gone: bool = False
    """Whether the webhook was paused because its target answered 410 Gone."""

    def signing_key(self) -> bytes:
        """Returns the bytes of the secret. Raises ValueError."""
        key = base64.b64decode(self.secret.removeprefix(SECRET_PREFIX), validate=True)
        if len(key) != SECRET_BYTES:
            raise ValueError(f"the secret does not have {SECRET_BYTES} bytes")
        return key


def definition_key(id: str) -> bytes:
    """Returns the key that defines a webhook."""
    return DEFINITIONS + id.encode()


def parse_url(url: str) -> HttpTarget:
    """Parses a webhook's URL into an `HttpTarget`. Raises InvalidCheck."""
    if not url.startswith(("http://", "https://")):
        raise InvalidCheck("url", "is neither http://… nor https://…")
    if len(url) > URL_SIZE_MAX:
        raise InvalidCheck("url", f"has more than {URL_SIZE_MAX} characters")
    target = parse_check({"kind": "http", "url": url}, "", 0, 1).target
    assert isinstance(target, HttpTarget)
    return target
