"""The versions of a key."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.audit.entries import format_time
from coordinator.gateways.rest.calls import HttpCall
from coordinator.gateways.rest.endpoints import Endpoint
from coordinator.gateways.rest.ranges import HasNext, Limit, Next
from coordinator.gateways.rest.selection import Local, ValueLimit, one_key
from coordinator.gateways.rest.values import Base64Value, Id, TextValue, shorten, text_of
from coordinator.rpc import invalid
from coordinator.state.model import Cause
from coordinator_client.pb import kv_pb2


class HistoryQuery(Struct, kw_only=True):
    """Parameters for reading the versions of a key."""

    key: Annotated[bytes, Meta(description="The key: any bytes, percent-encoded.")]
    limit: Limit = 100
    next: Next | None = None
    value_limit: ValueLimit | None = None
    local: Local = False


class Version(Struct, kw_only=True):
    """A write or a delete of the key."""

    revision: int
    time: str | UnsetType = UNSET
    author: Annotated[str, Meta(description="The user who made it.")] | UnsetType = UNSET
    deleted: bool = False
    cause: (
        Annotated[str, Meta(description="Why it was deleted, such as `session_expired`.")]
        | UnsetType
    ) = UNSET
    value: TextValue | UnsetType = UNSET
    value_base64: Base64Value | UnsetType = UNSET
    truncated: Annotated[bool, Meta(description="The value was cut.")] | UnsetType = UNSET
    size: Annotated[int, Meta(description="Of the whole value, in bytes.")] = 0
    session: Id | UnsetType = UNSET


class History(Struct, kw_only=True):
    """The versions of a key that are kept, the newest first."""

    versions: list[Version]
    next: HasNext | UnsetType = UNSET


async def read_history(call: HttpCall, query: HistoryQuery) -> History:
    """Returns what a key was, who changed it, and when."""
    reply = await call.invoke(
        "KV.History",
        kv_pb2.HistoryRequest(
            key=one_key(call.node.limits, query.key),
            limit=query.limit,
            before_revision=_before(query.next),
            local=query.local,
        ),
    )
    versions = [_version(version, query.value_limit) for version in reply.versions]
    return History(
        versions=versions, next=str(versions[-1].revision) if reply.more and versions else UNSET
    )


def _before(next: str | None) -> int:
    if next is None:
        return 0
    if not (next.isascii() and next.isdigit() and len(next) < 19):
        raise invalid("next", "is not one that an earlier page came with")
    return int(next)


def _version(version: kv_pb2.KeyVersion, value_limit: int | None) -> Version:
    kv = version.kv
    found = Version(revision=kv.mod_revision, deleted=version.deleted, size=len(kv.value))
    if version.time_ms:
        found.time = format_time(version.time_ms)
    if version.author:
        found.author = version.author
    if version.deleted:
        found.cause = Cause(version.cause).name.lower()
        return found
    value = shorten(kv.value, value_limit)
    if len(value) < len(kv.value):
        found.truncated = True
    found.value, found.value_base64 = text_of(value)
    if kv.session:
        found.session = str(kv.session)
    return found


ENDPOINTS = (Endpoint("GET", "/history", read_history),)
