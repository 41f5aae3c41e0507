"""The HTTP endpoint that reads this node's audit log, newest entries first."""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.audit import entries
from coordinator.audit.files import Query
from coordinator.audit.log import AuditLog
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.paging import HasNext, Limit, Next
from coordinator.http_framework.selection import SelectedKeys, describe_keys
from coordinator.http_framework.values import NodeName

PARTS_MAX = 16
"""The maximum number of calls of `AuditLog.search_back` for one request. Each call searches a part of the log."""


class AuditQuery(Struct, kw_only=True):
    """Parameters for searching the audit log."""

    user: Annotated[
        str,
        Meta(description="Return only entries that this user caused, or that are about this user."),
    ] = ""
    prefix: Annotated[
        bytes, Meta(description="Return only entries about keys with this prefix.")
    ] = b""
    event: Annotated[
        Literal["login", "denied", "change"] | None,
        Meta(description="Return only entries of this kind."),
    ] = None
    limit: Limit = 100
    next: Next | None = None


class AuditEntry(Struct, kw_only=True):
    """An entry of the audit log. docs/operate/security.md lists what is recorded."""

    time: Annotated[str, Meta(description="When the entry was recorded.")]
    event: Annotated[str, Meta(description="`login`, `denied`, `change` or `lost`.")]
    user: Annotated[str, Meta(description="The user who made the request, if known.")]
    client: Annotated[str, Meta(description="The address from which the request came.")]
    action: Annotated[str, Meta(description="What was done or refused.")]
    keys: Annotated[
        SelectedKeys | UnsetType, Meta(description="The keys that the request was about.")
    ] = UNSET
    details: Annotated[dict[str, str], Meta(description="The subject of a change, such as a role.")]
    result: Annotated[str, Meta(description="`OK`, or the reason of the error.")]
    count: Annotated[int, Meta(description="The number of events that the entry combines.")]
    since: Annotated[
        str | UnsetType, Meta(description="When the first of the combined events happened.")
    ] = UNSET


class AuditEntries(Struct, kw_only=True):
    """A page of one node's audit log, newest first. A page may be short or empty even if more pages follow."""

    node: NodeName
    entries: Annotated[list[AuditEntry], Meta(description="The entries of this page.")]
    damaged: Annotated[
        int, Meta(description="The number of damaged lines in the log that could not be read.")
    ]
    next: HasNext | UnsetType = UNSET


class AuditReader:
    """The endpoint for the audit log."""

    def __init__(self, log: AuditLog) -> None:
        self._log = log
        self.endpoints = (Endpoint("GET", "/audit", self.search_audit_log, about_node=True),)

    async def search_audit_log(self, call: HttpCall, query: AuditQuery) -> AuditEntries:
        """Searches this node's audit log of logins, denied requests and administrative calls. Needs the role root.

        Repeated logins or denials are combined into one entry, which appears up to a minute late.
        """
        call.node.require_root()
        wanted = Query(query.user, query.prefix, kind=query.event or "")
        reply = AuditEntries(node=call.node.member.name, entries=[], damaged=0)
        position = query.next or ""
        for _ in range(PARTS_MAX):
            page = await self._log.search_back(wanted, query.limit - len(reply.entries), position)
            reply.entries += map(_entry, page.entries)
            reply.damaged += page.damaged
            position = page.position
            if not position or len(reply.entries) == query.limit:
                break
        reply.next = position or UNSET
        return reply


def _entry(entry: entries.Entry) -> AuditEntry:
    event = entry.event
    return AuditEntry(
        time=entries.format_time(entry.time_ms),
        event=event.kind,
        user=event.user,
        client=event.client,
        action=event.action,
        keys=UNSET if event.key is None else describe_keys(event.key, event.end),
        details=dict(event.details),
        result=event.result,
        count=entry.count,
        since=entries.format_time(entry.since_ms) if entry.since_ms else UNSET,
    )
