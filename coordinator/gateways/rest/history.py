"""The HTTP endpoint that lists the versions of a key."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.paging import HasNext, Limit, Next, number_of
from coordinator.http_framework.selection import Local, ValueLimit, one_key
from coordinator.http_framework.values import (
    Base64Value,
    ChangeRevision,
    ChangeTime,
    Entry,
    Id,
    TextValue,
    Truncated,
    ValueSize,
    entry,
    signature,
)
from coordinator.serving.key_history import list_versions
from coordinator.state.commands import Selector
from coordinator.state.model import Cause, KeyValue


class HistoryQuery(Struct, kw_only=True):
    """Parameters for reading the versions of a key."""

    key: Annotated[bytes, Meta(description="The key, percent-encoded. It may contain any bytes.")]
    limit: Limit = 100
    next: Next | None = None
    value_limit: ValueLimit | None = None
    local: Local = False


class Version(Struct, kw_only=True):
    """One version in the history of a key: a write or a deletion."""

    revision: ChangeRevision
    time: ChangeTime | UnsetType = UNSET
    author: Annotated[str, Meta(description="The user who made this change.")] | UnsetType = UNSET
    created: Annotated[bool, Meta(description="Whether the change created the key.")] = False
    deleted: Annotated[bool, Meta(description="Whether the change deleted the key.")] = False
    cause: (
        Annotated[str, Meta(description="Why the key was deleted, such as `session_expired`.")]
        | UnsetType
    ) = UNSET
    value: TextValue | UnsetType = UNSET
    value_base64: Base64Value | UnsetType = UNSET
    truncated: Truncated | UnsetType = UNSET
    size: ValueSize = 0
    session: (
        Annotated[Id, Meta(description="The id of the session that owned this version of the key.")]
        | UnsetType
    ) = UNSET


class History(Struct, kw_only=True):
    """The retained versions of a key, newest first."""

    versions: Annotated[list[Version], Meta(description="The versions of this page.")]
    next: HasNext | UnsetType = UNSET


async def read_history(call: HttpCall, query: HistoryQuery) -> History:
    """Lists the retained versions of a key, newest first, each with its author and time."""
    selector = Selector(one_key(call.node.limits, query.key))
    before = number_of(query.next, digits_max=18)
    await call.read(local=query.local)
    found, more = list_versions(call.node, selector, before, query.limit)
    versions = [_version(kv, cause, query.value_limit) for kv, cause in found]
    return History(
        versions=versions, next=str(versions[-1].revision) if more and versions else UNSET
    )


def _version(kv: KeyValue, cause: Cause, value_limit: int | None) -> Version:
    found = Version(revision=kv.mod_revision, deleted=not kv.version, size=len(kv.value))
    found.created = kv.version == 1
    found.author, found.time = signature(kv.stamp)
    if found.deleted:
        found.cause = cause.name.lower()
    else:
        shown: Entry = entry(kv, value_size_max=value_limit)
        found.value, found.value_base64 = shown.value, shown.value_base64
        found.truncated, found.session = shown.truncated, shown.session
    return found


ENDPOINTS = (Endpoint("GET", "/history", read_history),)
