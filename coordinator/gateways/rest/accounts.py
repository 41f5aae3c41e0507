"""The HTTP endpoints for logging in and out, for asking who is logged in, and for changing one's password."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access import passwords
from coordinator.access.browsers import page_token
from coordinator.access.logins import authentication_off
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import UserName, text_of
from coordinator.state.model import Access

RANGES_MAX = 1000


class Credentials(Struct, kw_only=True, forbid_unknown_fields=True):
    """The user name and the password for a login."""

    user: UserName
    password: Annotated[str, Meta(description="The user's password.")]


class Login(Struct, kw_only=True):
    """A login token, which the client sends in the header `Authorization: Bearer TOKEN`."""

    token: Annotated[str, Meta(description="The secret token.")]
    expires_in_s: Annotated[int, Meta(description="How long the token is valid.")]


class PasswordChange(Struct, kw_only=True, forbid_unknown_fields=True):
    """The caller's present password, and the new one."""

    old_password: Annotated[str, Meta(min_length=1, description="The present password.")]
    password: Annotated[str, Meta(description="The new password.")]


class JobCredentials(Struct, kw_only=True, forbid_unknown_fields=True):
    """The credentials of a CI job."""

    jwt: Annotated[str, Meta(description="The JWT that the job has from its provider.")]


class Logout(Struct, kw_only=True, forbid_unknown_fields=True):
    """The token of the login to end."""

    token: Annotated[str, Meta(description="The token that the login returned.")]


class LoggedOut(Struct, kw_only=True):
    """The confirmation that the token is not valid any more."""

    logged_out: Annotated[bool, Meta(description="Always true.")]


class KeyRange(Struct, kw_only=True):
    """A range of keys. A range without an end includes all keys from `start` on."""

    start: (
        Annotated[str, Meta(description="The first key of the range, if it is UTF-8 text.")]
        | UnsetType
    ) = UNSET
    start_base64: Annotated[
        str | UnsetType, Meta(description="`start` in base64, if it is not UTF-8.")
    ] = UNSET
    end: (
        Annotated[str, Meta(description="The exclusive end of the range, if it is UTF-8 text.")]
        | UnsetType
    ) = UNSET
    end_base64: Annotated[
        str | UnsetType, Meta(description="`end` in base64, if it is not UTF-8.")
    ] = UNSET


class Me(Struct, kw_only=True):
    """The caller's identity and rights."""

    user: Annotated[
        str | None, Meta(description="The caller's user name, or null for an anonymous caller.")
    ]
    user_exists: Annotated[
        bool,
        Meta(
            description="Whether that user exists. A certificate, such as a proxy's, may have any name."
        ),
    ]
    has_password: Annotated[bool, Meta(description="Whether that user has a password.")]
    roles: Annotated[list[str], Meta(description="The names of the user's roles.")]
    users_enabled: Annotated[
        bool,
        Meta(
            description="Whether authentication is on, so that requests need a login and are limited to the "
            "user's rights."
        ),
    ]
    may_read: Annotated[
        list[KeyRange],
        Meta(
            description="The ranges of keys that the caller may read. Only the first 1000 ranges are listed."
        ),
    ]
    may_write: Annotated[
        list[KeyRange], Meta(description="The ranges of keys that the caller may write.")
    ]
    request_size_bytes_max: Annotated[
        int, Meta(description="The size of the largest write that the caller may send.")
    ]
    page_token: Annotated[
        str,
        Meta(
            description="The token that a browser must send in the header `X-Coordinator-Page` with each request "
            "that changes data."
        ),
    ]


async def log_in(call: HttpCall, body: Credentials) -> Login:
    """Logs in with a user name and a password, and returns a bearer token."""
    call.logins.check_size(body.password)
    # Treat the login as a read, so that even a node whose data may be outdated can issue a token if the client allows
    # stale data. Such a node may accept a password that has since been changed. But every node that knows of the change
    # refuses the resulting token.
    await call.read(only_reads=True)
    token = await call.logins.login(body.user, body.password)
    return Login(token=token, expires_in_s=call.node.timing.token_ttl_ms // 1000)


async def log_in_job(call: HttpCall, body: JobCredentials) -> Login:
    """Exchanges the JWT of a CI job for a short-lived bearer token, if it matches a binding of single sign-on."""
    login = await call.logins.sign_on.log_in_job(body.jwt)
    return Login(token=login.token, expires_in_s=login.ttl_ms // 1000)


async def log_out(call: HttpCall, body: Logout) -> LoggedOut:
    """Ends the login of a token on all nodes, with its streams."""
    await call.logins.logouts.log_out(body.token, call.deadline_s())
    return LoggedOut(logged_out=True)


async def change_own_password(call: HttpCall, body: PasswordChange) -> Login:
    """Changes the caller's password. That ends all logins of the user, so the response has a new token."""
    node = call.node
    if not node.state.accounts.enabled:
        raise authentication_off()
    password_hash = await passwords.change_password(
        node, call.logins, node.user, body.password, body.old_password, call.deadline_s()
    )
    token = call.logins.token_after_change(node.user, password_hash)
    return Login(token=token, expires_in_s=node.timing.token_ttl_ms // 1000)


async def describe_caller(call: HttpCall) -> Me:
    """Returns the caller's name, roles and rights, and the anti-CSRF token that a web page needs to make changes."""
    await call.read()
    accounts = call.node.state.accounts
    user = accounts.user(call.node.user)
    return Me(
        user=call.node.user or None,
        user_exists=user is not None,
        has_password=bool(user and user.password_hash),
        roles=[] if user is None else list(user.roles),
        users_enabled=accounts.enabled,
        may_read=_ranges(call, Access.READ),
        may_write=_ranges(call, Access.WRITE),
        request_size_bytes_max=call.node.limits.request_size_bytes_max,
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
    Endpoint("POST", "/login/job", log_in_job, public=True),
    Endpoint("POST", "/logout", log_out, public=True),
    Endpoint("GET", "/me", describe_caller),
    Endpoint("POST", "/me/password", change_own_password),
)
