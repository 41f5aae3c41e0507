"""The HTTP endpoints that show users and roles, and tell whether a user may do something.

Without the role root, callers see only their own user and roles.
"""

from collections.abc import Awaitable, Callable, Iterable
from itertools import islice
from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.explain import explain
from coordinator.audit.entries import format_time
from coordinator.gateways.rest.grants import ACCESS, ACCESS_NAMES, AccessName, Grant, grants_of
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.catalog_reads import DisplayNames, display_names
from coordinator.http_framework.conditions import ETag, etag_of
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.paging import HasNext, Limit, Next, position_of, token_of
from coordinator.http_framework.selection import (
    Key,
    Prefix,
    Search,
    SelectedKeys,
    Service,
    describe_keys,
    finds,
    select,
)
from coordinator.http_framework.values import UserName
from coordinator.state import model
from coordinator.work.steps import TimeSlicer
from coordinator_common.sign_on import is_signed_on

BATCH = 1_000
"""The number of users or roles that are read from the state at a time."""
PARTS_SHOWN = 1_000
"""The maximum number of permissions that are shown for a role, and of API tokens for a user."""

ApiTokenId = Annotated[str, Meta(description="The token's id, which is not secret.")]
TokenPurpose = Annotated[str, Meta(description="What the token is used for.")]


class AccountsQuery(Struct, kw_only=True):
    """Parameters for listing users or roles."""

    search: Search = ""
    text: Search = ""
    name: Annotated[
        str,
        Meta(
            description="Return only the user or role with exactly this name, and include its `etag`."
        ),
    ] = ""
    limit: Limit = 100
    next: Next | None = None


class RolesQuery(AccountsQuery, kw_only=True):
    """Parameters for listing roles."""

    grants: Annotated[
        bool,
        Meta(
            description="Also return `grants`, which lists each role's permissions in the form that `PATCH /roles` "
            "accepts. Permissions that together make up a permission preset (a purpose) are listed as one grant."
        ),
    ] = False


class TokenSummary(Struct, kw_only=True):
    """An API token, without its secret."""

    id: ApiTokenId
    description: TokenPurpose
    created: Annotated[str | None, Meta(description="When the token was created, if known.")]


class User(Struct, kw_only=True):
    """A user with its roles and API tokens."""

    name: UserName
    roles: Annotated[list[str], Meta(description="The names of the user's roles.")]
    has_password: Annotated[bool, Meta(description="Whether the user can log in with a password.")]
    signed_on: Annotated[
        bool,
        Meta(
            description="Whether single sign-on manages the user, so that it can only be deleted."
        ),
    ]
    tokens: Annotated[
        list[TokenSummary],
        Meta(
            description="The user's first 1000 API tokens. The list is empty unless the caller has the role root."
        ),
    ]
    etag: ETag | UnsetType = UNSET


class Users(Struct, kw_only=True):
    """Users in ascending order of name."""

    users: Annotated[list[User], Meta(description="The users of this page.")]
    next: HasNext | UnsetType = UNSET


class Permission(Struct, kw_only=True):
    """A permission to read or write a set of keys."""

    access: Annotated[AccessName, Meta(description="What the permission allows.")]
    keys: Annotated[SelectedKeys, Meta(description="The keys that it covers.")]


class RoleDetails(Struct, kw_only=True):
    """A role with its permissions. The role root may do everything, even if it lists no permissions."""

    name: Annotated[str, Meta(description="The name of the role.")]
    permission_count: Annotated[
        int, Meta(description="The number of permissions, including those not shown.")
    ]
    permissions: Annotated[list[Permission], Meta(description="The role's first 1000 permissions.")]
    grants: (
        Annotated[
            list[Grant],
            Meta(
                description="All of the role's permissions, in the form that `PATCH /roles` accepts."
            ),
        ]
        | UnsetType
    ) = UNSET
    etag: ETag | UnsetType = UNSET


class Roles(Struct, kw_only=True):
    """Roles in ascending order of name."""

    roles: Annotated[list[RoleDetails], Meta(description="The roles of this page.")]
    display_names: DisplayNames | UnsetType = UNSET
    next: HasNext | UnsetType = UNSET


async def list_users(call: HttpCall, query: AccountsQuery) -> Users:
    """Lists users, a page at a time. A caller without the role root gets only its own user.

    `search` finds users by name. `text` also finds them by their roles, or by the descriptions of their API tokens. If
    a token has no description, its id is searched instead.
    """
    node = call.node
    await call.read()
    if query.name and query.name != node.user:
        node.require_root()

    async def describe(user: model.User) -> User | None:
        tokens = user.tokens[:PARTS_SHOWN] if node.rights.root else ()
        found = User(
            name=user.name,
            roles=list(user.roles),
            has_password=bool(user.password_hash),
            signed_on=is_signed_on(user.name),
            tokens=list(map(_token, tokens)),
            etag=etag_of_account(user) if query.name else UNSET,
        )
        labels = (token.description or token.id for token in found.tokens)
        return found if finds(query.text, (user.name, *user.roles, *labels)) else None

    def users(after: str) -> Iterable[model.User]:
        if node.rights.root:
            return node.state.accounts.users(after)
        return (user for user in (_caller(call),) if user.name > after)

    found, next = await _page(call, query, users, describe)
    return Users(users=found, next=next)


async def list_roles(call: HttpCall, query: RolesQuery) -> Roles:
    """Lists the caller's roles, a page at a time. A caller with the role root gets all roles.

    The parameters `search` and `text` both find roles by name. If the parameter `grants` is set, `text` also searches
    the rights that each role grants.
    """
    await call.read()
    if query.name and not call.node.rights.root and query.name not in _caller(call).roles:
        call.node.require_root()

    def roles(after: str) -> Iterable[model.Role]:
        accounts = call.node.state.accounts
        if call.node.rights.root:
            return accounts.roles(after)
        return filter(None, (accounts.role(name) for name in _caller(call).roles if name > after))

    layout, slicer = call.node.vitals().settings, TimeSlicer(call.node.user)

    async def describe(role: model.Role) -> RoleDetails | None:
        found, texts, terms = _role(role), [role.name], []
        found.etag = etag_of_account(role) if query.name else UNSET
        if query.grants:
            found.grants = await grants_of(role.permissions, layout, slicer)
        for grant in found.grants or ():
            if grant.access:
                texts += grant.key or "", grant.end or ""
                terms.append(grant.access)
            else:
                names = grant.name, call.caller.catalog.display_name(grant.name)
                texts += (f"--{grant.purpose} {name}" for name in names)
        return found if finds(query.text, texts, terms) else None

    found, next = await _page(call, query, roles, describe)
    named = (grant.name for each in found for grant in each.grants or ())
    return Roles(roles=found, display_names=await display_names(call, named), next=next)


def etag_of_account(account: model.User | model.Role) -> str:
    """Returns an entity tag that changes with the roles and API tokens of a user, or the permissions of a role."""
    if isinstance(account, model.Role):
        return etag_of(account.permissions)
    return etag_of(account.roles, [token.id for token in account.tokens])


def _caller(call: HttpCall) -> model.User:
    call.node.require_user()
    user = call.node.state.accounts.user(call.node.user)
    assert user is not None, "only called without the role root"
    return user


async def _page[RecordT: (model.User, model.Role), ItemT](
    call: HttpCall,
    query: AccountsQuery,
    above: Callable[[str], Iterable[RecordT]],
    describe: Callable[[RecordT], Awaitable[ItemT | None]],
) -> tuple[list[ItemT], str | UnsetType]:
    """Returns one page of users or roles, and the token with which to request the next page.

    `above` yields the records whose names sort after its argument, in ascending order. `describe` returns the item for
    a record, or None if the record does not match `query.text`.
    """
    after = position_of(query.next).decode(errors="replace")
    items, last, slicer = list[ItemT](), "", TimeSlicer(call.node.user)
    room = call.node.limits.range_reply_size_bytes_max
    while records := list(islice(above(after), BATCH)):
        for record in records:
            named = query.name in ("", record.name) and finds(query.search, [record.name])
            if named and (item := await describe(record)) is not None:
                room -= len(msgspec.json.encode(item))
                if len(items) == query.limit or (items and room < 0):
                    return items, token_of(last.encode())
                items.append(item)
                last = record.name
            await slicer.step()
        after = records[-1].name
    return items, UNSET


def _token(token: model.ApiToken) -> TokenSummary:
    created = format_time(token.created_ms) if token.created_ms else None
    return TokenSummary(id=token.id, description=token.description, created=created)


def _role(role: model.Role) -> RoleDetails:
    return RoleDetails(
        name=role.name,
        permission_count=len(role.permissions),
        permissions=list(map(_permission, role.permissions[:PARTS_SHOWN])),
    )


def _permission(permission: model.Permission) -> Permission:
    keys = describe_keys(permission.key, permission.end)
    return Permission(access=ACCESS_NAMES[permission.access], keys=keys)


class AccessQuery(Struct, kw_only=True):
    """Parameters for checking a user's access. Without `key`, `prefix` and `service`, all keys are checked."""

    user: UserName
    access: Annotated[AccessName, Meta(description="The access to check.")]
    key: Key | None = None
    prefix: Prefix | None = None
    service: Service | None = None


class Verdict(Struct, kw_only=True):
    """The result of checking a user's access to keys."""

    allowed: Annotated[bool, Meta(description="Whether the user has the access.")]
    reason: Annotated[str, Meta(description="Why, in words.")]


async def explain_access(call: HttpCall, query: AccessQuery) -> Verdict:
    """Returns whether a user has the given access to all selected keys, and why.

    Asking about another user needs the role root.
    """
    node = call.node
    await call.read()
    node.require_user()
    if query.user != node.user:
        node.require_root()
    keys = select(node.limits, query.prefix, query.key, query.service)
    asked = model.Permission(keys.key, keys.end, ACCESS[query.access])
    allowed, reason = explain(node.state.accounts, query.user, asked)
    return Verdict(allowed=allowed, reason=reason)


ENDPOINTS = (
    Endpoint("GET", "/users", list_users),
    Endpoint("GET", "/roles", list_roles),
    Endpoint("GET", "/explain", explain_access),
)
