"""The HTTP endpoints that show and set quotas, and report each user's usage."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.conditions import IF_MATCH, Conditions, ETag
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import text_of
from coordinator.state.commands import Compare, unchanged
from coordinator_common.quota_keys import Amount, key_of

HERE = "On the node that replies."


class QuotaName(Struct, kw_only=True):
    """Which quota: that of a prefix, or that of a user."""

    prefix: Annotated[bytes, Meta(description="The keys that begin with this.")] = b""
    user: Annotated[str, Meta(description="Instead of `prefix`: the name of a user.")] = ""


class QuotaAmounts(Struct, kw_only=True, forbid_unknown_fields=True):
    """The first two are those of a prefix, the others those of a user."""

    keys: Amount | UnsetType = UNSET
    size_bytes: Annotated[Amount, Meta(description="Of keys and values.")] | UnsetType = UNSET
    sessions: Amount | UnsetType = UNSET
    watches: Annotated[Amount, Meta(description="On each node.")] | UnsetType = UNSET
    writes_per_s: Annotated[Amount, Meta(description="Through each node.")] | UnsetType = UNSET


class Quota(Struct, kw_only=True):
    """The quota of a prefix or of a user."""

    prefix: str | UnsetType = UNSET
    prefix_base64: Annotated[str, Meta(description="If it is not UTF-8 text.")] | UnsetType = UNSET
    user: str | UnsetType = UNSET
    limits: QuotaAmounts
    used: QuotaAmounts
    etag: ETag | UnsetType = UNSET


class Quotas(Struct, kw_only=True):
    """Prefixes, then users, each in ascending order."""

    quotas: list[Quota]


class QuotaChanged(Struct, kw_only=True):
    """The quota is set, or deleted."""

    revision: int


class UserUsage(Struct, kw_only=True):
    """What a user holds."""

    user: Annotated[str, Meta(description="Empty: all callers without a login.")]
    keys: Annotated[int, Meta(description="Those that the user wrote last.")]
    sessions: int
    space_bytes: Annotated[
        int, Meta(description="What these and their stored results count in the size of the state.")
    ]
    watches: Annotated[int, Meta(description=HERE)]
    subscriptions: Annotated[int, Meta(description=HERE)]
    streams: Annotated[int, Meta(description=f"{HERE} Includes calls in progress and long polls.")]
    connections: Annotated[int, Meta(description=HERE)]
    writes: Annotated[int, Meta(description="Through that node, since it started.")]


class Usage(Struct, kw_only=True):
    """At most 10,000 users, in descending order of their space."""

    users: list[UserUsage]


async def list_quotas(call: HttpCall) -> Quotas:
    """Returns the user's own quota, and those of the prefixes that it may read; with the role root, all."""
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
    """Sets a quota, or replaces all of its limits. Needs the role root. With `If-Match: 0`, it must be new."""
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
    """Returns what the user holds of the limits that all share; with the role root, what every user does."""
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
