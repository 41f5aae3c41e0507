"""Presents a role's rights as purposes (permission presets, such as `app`), plus any remaining permissions."""

from collections.abc import Iterable, Sequence
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.errors import invalid
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.selection import SelectionKind, describe_keys, one_key
from coordinator.http_framework.values import Base64Key, TextKey, bytes_of, text_of
from coordinator.node.serving.failures import unwrap
from coordinator.node.serving.requests import check_key_size
from coordinator.settings.core import Limits
from coordinator.state.commands import GrantAccess, RevokeAccess, RevokePermission
from coordinator.state.model import Access, Permission, Role
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_client.errors import InvalidArgument
from coordinator_common import held_purposes
from coordinator_common.purposes import LAYOUT, PURPOSES, Keys, Layout, Purpose

LAYOUT_TIMEOUT_S = 1.0

AccessName = Literal["read", "write", "read-write"]
ACCESS_NAMES: dict[Access, AccessName] = {
    Access.READ: "read",
    Access.WRITE: "write",
    Access.READ_WRITE: "read-write",
}
ACCESS: dict[str, Access] = {name: access for access, name in ACCESS_NAMES.items()}
_PURPOSES = {each.option: each for each in PURPOSES}


class Grant(Struct, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A set of rights of a role.

    For a preset of permissions, set `purpose` and, if needed, `name`. For a single permission, set `access`, `kind` and
    `key`.
    """

    purpose: Annotated[
        str,
        Meta(description="The name of a purpose (a permission preset) that `GET /purposes` lists."),
    ] = ""
    name: Annotated[
        str,
        Meta(
            max_length=1024,
            description="What the permission preset in `purpose` applies to, such as the name of a service. Some "
            "presets need no name.",
        ),
    ] = ""
    access: Annotated[AccessName | UnsetType, Meta(description="What the permission allows.")] = (
        UNSET
    )
    kind: SelectionKind | UnsetType = UNSET
    key: TextKey | UnsetType = UNSET
    key_base64: Base64Key | UnsetType = UNSET
    end: (
        Annotated[
            str,
            Meta(
                description="The exclusive end of a range of keys; never empty. Without it, the range has no end."
            ),
        ]
        | UnsetType
    ) = UNSET
    end_base64: Annotated[
        str | UnsetType, Meta(description="`end` in base64, if it is not UTF-8.")
    ] = UNSET


class PurposeDescription(Struct, kw_only=True):
    """A purpose, which is a preset of permissions. Each purpose is also an option of `coordctl role grant`."""

    purpose: Annotated[str, Meta(description="The name to use in a grant.")]
    takes: Annotated[
        str,
        Meta(
            description="The kind of argument that the purpose (a permission preset) takes, such as `SERVICE`. It is "
            "empty if the purpose takes no argument."
        ),
    ]
    description: Annotated[str, Meta(description="What the purpose allows.")]


class Purposes(Struct, kw_only=True):
    """The purposes (permission presets) that can be granted to a role."""

    purposes: Annotated[list[PurposeDescription], Meta(description="One entry for each purpose.")]


async def list_purposes(call: HttpCall) -> Purposes:
    """Lists the purposes (permission presets) that can be granted to a role, as with `coordctl role grant`."""
    call.node.require_user()
    return Purposes(
        purposes=[
            PurposeDescription(purpose=each.option, takes=each.metavar, description=each.help)
            for each in PURPOSES
        ]
    )


async def grants_of(
    permissions: Sequence[Permission], layout: Layout, slicer: TimeSlicer
) -> list[Grant]:
    """Returns a grant for each preset that the permissions contain, and then one for each remaining permission."""
    await slicer.step()
    held, grants = _held(permissions), []
    left = dict(held)
    for purpose, name, parts in await _found(held_purposes.recognise(held, layout), slicer):
        # JSON can't carry a name that is not UTF-8, so such a purpose is listed as plain permissions.
        if name.isprintable():
            grants.append(Grant(purpose=purpose.option, name=name))
            for keys, access in parts.items():
                if left.get(keys) == access:
                    del left[keys]
    for each in permissions:
        if (own := _keys_of(each)) is None or own in left:
            grant = Grant(access=ACCESS_NAMES[each.access])
            grant.kind = describe_keys(each.key, each.end).kind
            grant.key, grant.key_base64 = text_of(each.key)
            if own is None and each.end:
                grant.end, grant.end_base64 = text_of(each.end)
            grants.append(grant)
            await slicer.step()
    return grants


async def to_grant(call: HttpCall, role: Role, grant: Grant) -> list[GrantAccess]:
    """Returns the changes that give rights to a role. Raises RequestError."""
    if not grant.purpose:
        return [GrantAccess(role.name, _plain(call.node.limits, grant))]
    _, parts = _parts(call.node.limits, grant, await _layout(call))
    return [
        GrantAccess(role.name, Permission(keys.key, _end(keys), ACCESS[access]))
        for keys, access in parts.items()
    ]


async def to_revoke(
    call: HttpCall, role: Role, grant: Grant
) -> Sequence[RevokeAccess | RevokePermission]:
    """Returns the changes that take rights from a role. Raises RequestError."""
    if not grant.purpose:
        named = _plain(call.node.limits, grant)
        held = unwrap(call.node.state.accounts.access_of(role.name, named))
        try:
            held_purposes.require_plain_revocation(
                ACCESS_NAMES.get(held, ""), ACCESS_NAMES[named.access]
            )
        except InvalidArgument as error:
            raise invalid("access", f"is read, but {error}") from None
        return [RevokeAccess(role.name, named)]
    layout = await _layout(call)
    purpose, parts = _parts(call.node.limits, grant, layout)
    shared = held_purposes.shared_keys(purpose, layout)
    steps = held_purposes.revocable(_held(role.permissions), parts, shared, layout)
    found = await _found(steps, TimeSlicer(call.node.user))
    return [RevokePermission(role.name, keys.key, _end(keys)) for keys in found]


async def _layout(call: HttpCall) -> Layout:
    """Returns the settings that say under which key prefixes the cluster keeps ZooKeeper's znodes and Consul's keys.

    All members are asked, because only the nodes that serve these protocols report the settings.
    """
    members = (await call.node.examine(LAYOUT_TIMEOUT_S)).members
    reports = [each.vitals.settings for each in members if each.vitals]
    return {name: each[name] for each in reports for name in LAYOUT if name in each}


async def _found[ItemT](steps: Iterable[ItemT | None], slicer: TimeSlicer) -> list[ItemT]:
    found = []
    for step in steps:
        if step is not None:
            found.append(step)
        await slicer.step()
    return found


def _keys_of(permission: Permission) -> Keys | None:
    """Returns the key or the prefix of a permission, or None if the permission is for any other range."""
    prefix = permission.end == with_prefix(permission.key).end
    return Keys(permission.key, prefix) if prefix or permission.end is None else None


def _held(permissions: Iterable[Permission]) -> dict[Keys, str]:
    return {keys: ACCESS_NAMES[each.access] for each in permissions if (keys := _keys_of(each))}


def _end(keys: Keys) -> bytes | None:
    return with_prefix(keys.key).end if keys.prefix else None


def _parts(limits: Limits, grant: Grant, layout: Layout) -> tuple[Purpose, dict[Keys, str]]:
    if grant != Grant(purpose=grant.purpose, name=grant.name):
        raise invalid("purpose", "excludes access and keys")
    if (purpose := _PURPOSES.get(grant.purpose)) is None:
        raise invalid("purpose", f"is none of {', '.join(_PURPOSES)}")
    if bool(grant.name) != bool(purpose.metavar):
        raise invalid("name", "is missing" if purpose.metavar else "is not taken by this purpose")
    try:
        parts = purpose.grants(grant.name, layout)
    except InvalidArgument as error:
        raise invalid("name", str(error)) from None
    for keys in parts:
        check_key_size(limits, "name", keys.key)
    return purpose, parts


def _plain(limits: Limits, grant: Grant) -> Permission:
    if isinstance(grant.access, UnsetType) or isinstance(grant.kind, UnsetType) or grant.name:
        raise invalid("purpose", "is missing; without it, give access, kind and key, and no name")
    access = ACCESS[grant.access]
    key = bytes_of("key", grant.key, grant.key_base64)
    end = bytes_of("end", grant.end, grant.end_base64, b"")
    check_key_size(limits, "key", key)
    check_key_size(limits, "end", end)
    if end and grant.kind != "range":
        raise invalid("end", "is only for a range")
    if grant.kind == "range" and "" in (grant.end, grant.end_base64):
        raise invalid("end", "is empty; leave it out if you mean all keys from `key` on")
    if grant.kind == "key":
        return Permission(one_key(limits, key), None, access)
    return Permission(key, end if grant.kind == "range" else with_prefix(key).end, access)
