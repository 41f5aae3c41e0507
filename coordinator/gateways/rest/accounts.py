"""The HTTP endpoints for logging in, and for asking who is logged in."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.browsers import page_token
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import text_of
from coordinator.state.model import Access

RANGES_MAX = 1000


class Credentials(Struct, kw_only=True, forbid_unknown_fields=True):
    """A user and its password."""

    user: str
    password: str


class Login(Struct, kw_only=True):
    """Proof of who the user is, for the header `Authorization: Bearer TOKEN`."""

    token: str
    expires_in_s: int


class KeyRange(Struct, kw_only=True):
    """Keys from the first one on. Without an end: up to the last key."""

    start: Annotated[str, Meta(description="If it is UTF-8 text.")] | UnsetType = UNSET
    start_base64: str | UnsetType = UNSET
    end: Annotated[str, Meta(description="The first key after the range.")] | UnsetType = UNSET
    end_base64: str | UnsetType = UNSET


class Me(Struct, kw_only=True):
    """Who sent the request."""

    user: Annotated[str | None, Meta(description="null: not known.")]
    roles: list[str]
    users_enabled: Annotated[
        bool, Meta(description="Whether requests need a login and are limited by its rights.")
    ]
    may_read: Annotated[
        list[KeyRange], Meta(description="What the user may read; the first 1000 ranges.")
    ]
    may_write: list[KeyRange]
    page_token: Annotated[
        str,
        Meta(description="For the header X-Coordinator-Page, which changes from browsers need."),
    ]


async def log_in(call: HttpCall, body: Credentials) -> Login:
    """Returns a token for a user name and a password."""
    call.logins.check_size(body.password)
    # A token for a password that has changed meanwhile is refused by every node that knows of the change.
    await call.read(only_reads=True)
    token = await call.logins.login(body.user, body.password)
    return Login(token=token, expires_in_s=call.node.timing.token_ttl_ms // 1000)


async def describe_caller(call: HttpCall) -> Me:
    """Returns who sent the request, and the token that pages in a browser need."""
    await call.read()
    accounts = call.node.state.accounts
    user = accounts.user(call.node.user)
    return Me(
        user=call.node.user or None,
        roles=[] if user is None else list(user.roles),
        users_enabled=accounts.enabled,
        may_read=_ranges(call, Access.READ),
        may_write=_ranges(call, Access.WRITE),
        page_token=page_token(call.node),
    )


def _ranges(call: HttpCall, access: Access) -> list[KeyRange]:
    found = []
    for low, high in call.node.rights.ranges(access)[:RANGES_MAX]:
        found.append(shown := KeyRange())
        shown.start, shown.start_base64 = text_of(low)
        if high is not None:
            shown.end, shown.end_base64 = text_of(high)
    return found


ENDPOINTS = (
    Endpoint("POST", "/login", log_in, public=True),
    Endpoint("GET", "/me", describe_caller),
)
