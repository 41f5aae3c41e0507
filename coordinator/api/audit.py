"""The method `Audit` of the gRPC service `coordinator.v1.Auth`: searches this node's audit log."""

from coordinator.access.user_node import UserNode
from coordinator.api import render
from coordinator.audit.entries import Entry
from coordinator.audit.files import Query
from coordinator.audit.log import AuditLog
from coordinator.net.rpc import Call
from coordinator_client.pb import auth_pb2 as pb
from coordinator_client.pb import common_pb2

PAGE_ENTRIES = 500
"""A call searches the log in parts, and starts no further part once it has found this many entries."""
PARTS_MAX = 16
"""The maximum number of parts of the log that one call searches."""


class AuditSearch:
    """Searches this member's audit log one part at a time, so that other requests are served in between."""

    def __init__(self, node: UserNode, log: AuditLog) -> None:
        self._node = node
        self._log = log

    async def __call__(self, call: Call, request: pb.AuditRequest) -> pb.AuditResponse:
        """Returns the next page of the audit entries that match the request's filters."""
        self._node.require_root()
        query = Query(request.user, request.prefix, request.since_ms)
        response = pb.AuditResponse(
            header=render.header(self._node, local=True), next_position=request.position
        )
        for _ in range(PARTS_MAX):
            page = await self._log.search(query, response.next_position)
            response.entries.extend(map(entry_message, page.entries))
            response.damaged_lines += page.damaged
            response.next_position = page.position
            if not page.position or len(response.entries) >= PAGE_ENTRIES:
                break
        return response


def entry_message(entry: Entry) -> pb.AuditEntry:
    """Converts an audit entry to its protobuf message."""
    event = entry.event
    selector = None
    if event.key is not None:
        end = None if event.end is None else event.end or b"\0"
        selector = common_pb2.Selector(key=event.key, range_end=end)
    return pb.AuditEntry(
        time_ms=entry.time_ms,
        event=event.kind,
        user=event.user,
        client=event.client,
        action=event.action,
        selector=selector,
        details=dict(event.details),
        result=event.result,
        count=entry.count,
        since_ms=entry.since_ms,
    )
