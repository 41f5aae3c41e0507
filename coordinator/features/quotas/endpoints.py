"""The HTTP endpoints that show and set quotas, and report each user's usage."""

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.conditions import IF_MATCH, Conditions, ETag
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import Base64Prefix, UserName, WriteRevision, text_of
from coordinator.state.commands import Compare, unchanged
from coordinator_common.quota_keys import Amount, key_of


class QuotaName(Struct, kw_only=True):
    """Parameters that select the quota of a prefix or of a user."""

    prefix: Annotated[
        bytes, Meta(description="Selects the quota for the keys with this prefix.")
    ] = b""
    user: Annotated[
        str, Meta(description="Selects the quota of this user. Give either `prefix` or `user`.")
    ] = ""


class QuotaAmounts(Struct, kw_only=True, forbid_unknown_fields=True):
    """The limits of a quota, or the amounts in use.

    `keys` and `size_bytes` apply to a prefix. `sessions`, `watches` and `writes_per_s` apply to a user.
    """

    keys: Annotated[Amount | UnsetType, Meta(description="The number of keys.")] = UNSET
    size_bytes: (
        Annotated[
            Amount,
            Meta(description="The total size of the keys and values under the prefix, in bytes."),
        ]
        | UnsetType
    ) = UNSET
    sessions: Annotated[Amount | UnsetType, Meta(description="The number of sessions.")] = UNSET
    watches: (
        Annotated[
            Amount,
            Meta(description="The number of the user's watches, counted separately on each node."),
        ]
        | UnsetType
    ) = UNSET
    writes_per_s: (
        Annotated[
            Amount,
            Meta(description="The user's writes per second, counted separately on each node."),
        ]
        | UnsetType
    ) = UNSET


class Quota(Struct, kw_only=True):
    """The quota of a prefix or of a user."""

    prefix: Annotated[str | UnsetType, Meta(description="The prefix whose keys are limited.")] = (
        UNSET
    )
    prefix_base64: Base64Prefix | UnsetType = UNSET
    user: UserName | UnsetType = UNSET
    limits: Annotated[QuotaAmounts, Meta(description="The amounts that are allowed.")]
    used: Annotated[QuotaAmounts, Meta(description="The amounts in use.")]
    etag: ETag | UnsetType = UNSET


class Quotas(Struct, kw_only=True):
    """The quotas of prefixes, followed by the quotas of users, each in ascending order."""

    quotas: Annotated[list[Quota], Meta(description="One entry for each quota.")]


class QuotaChanged(Struct, kw_only=True):
    """The result of setting or deleting a quota."""

    revision: WriteRevision


class UserUsage(Struct, kw_only=True):
    """The resources that one user currently uses."""

    user: Annotated[
        str,
        Meta(description="The user's name. An empty name stands for all callers without a login."),
    ]
    keys: Annotated[
        int, Meta(description="The number of keys whose last write was made by this user.")
    ]
    sessions: Annotated[int, Meta(description="The number of sessions.")]
    space_bytes: Annotated[
        int,
        Meta(
            description="The storage that the user's keys and sessions take, in bytes. It includes the results of "
            "recent writes, which the cluster keeps in order to answer retries."
        ),
    ]
    watches: Annotated[
        int, Meta(description="The number of the user's watches on the node that replies.")
    ]
    subscriptions: Annotated[
        int, Meta(description="The number of the user's subscriptions on the node that replies.")
    ]
    streams: Annotated[
        int,
        Meta(
            description="The total number of streams, long polls and other calls that the user has open on the node "
            "that replies."
        ),
    ]
    connections: Annotated[
        int, Meta(description="The number of the user's connections on the node that replies.")
    ]
    writes: Annotated[
        int,
        Meta(
            description="The number of the user's writes through the replying node since that node started."
        ),
    ]


class Usage(Struct, kw_only=True):
    """The resource usage of at most 10,000 users, in descending order of `space_bytes`."""

    users: Annotated[list[UserUsage], Meta(description="One entry for each user.")]


async def list_quotas(call: HttpCall) -> Quotas:
    """Lists the caller's own quota, and the quotas of the prefixes that the caller may read.

    A caller with the role root gets all quotas.
    """
    call.node.require_user()
    await call.read()
    found = []
    for each in call.node.quotas.visible():
        quota = Quota(limits=QuotaAmounts(**each.limits), used=QuotaAmounts(**each.used))
        if each.prefix:
            quota.prefix, quota.prefix_base64 = text_of(each.prefix)
        else:
            quota.user = each.user
        if call.node.rights.root:
            quota.etag = str(_revision_of(call, key_of(each.prefix, each.user)))
        found.append(quota)
    return Quotas(quotas=found)


async def set_quota(call: HttpCall, query: QuotaName, body: QuotaAmounts) -> QuotaChanged:
    """Sets a quota, or replaces all of its limits. Needs the role root.

    With `If-Match: 0`, the request fails if the quota already exists.
    """
    limits = msgspec.to_builtins(body)
    conditions = await _conditions(call, query)
    revision = await call.node.quotas.put(
        query.prefix, query.user, limits, call.deadline_s(), conditions
    )
    return QuotaChanged(revision=revision)


async def delete_quota(call: HttpCall, query: QuotaName) -> QuotaChanged:
    """Deletes a quota. Needs the role root."""
    conditions = await _conditions(call, query)
    revision = await call.node.quotas.delete(
        query.prefix, query.user, call.deadline_s(), conditions
    )
    return QuotaChanged(revision=revision)


def _revision_of(call: HttpCall, key: bytes) -> int:
    return 0 if (kv := call.node.state.get(key)) is None else kv.mod_revision


async def _conditions(call: HttpCall, query: QuotaName) -> tuple[Compare, ...]:
    """Checks `If-Match` for a quota, and returns the comparisons for its transaction. Raises RequestError."""
    if (conditions := Conditions.of(call.request)).match is None:
        return ()
    await call.read()
    key = key_of(query.prefix, query.user)
    conditions.require(revision := _revision_of(call, key))
    return (unchanged(key, revision),)


async def show_usage(call: HttpCall) -> Usage:
    """Returns the caller's use of the cluster's resources, such as storage, connections and watches.

    A caller with the role root gets the usage of all users.
    """
    found = call.node.quotas.usage()
    return Usage(users=[UserUsage(**each._asdict()) async for each in found])


ENDPOINTS = (
    Endpoint("GET", "/quotas", list_quotas),
    Endpoint(
        "PUT", "/quotas", set_quota, authorise=lambda node, _: node.require_root(), headers=IF_MATCH
    ),
    Endpoint(
        "DELETE",
        "/quotas",
        delete_quota,
        authorise=lambda node, _: node.require_root(),
        headers=IF_MATCH,
    ),
    Endpoint("GET", "/usage", show_usage),
)
