"""Errors as Consul reports them: an HTTP status and a line of text. Consul's clients depend on both."""

from aiohttp import web

from coordinator.access.stale_refusals import StaleRefusal
from coordinator.errors import OutcomeUnknown, RequestError, Status

NOT_APPLIED = "X-Coordinator-Not-Applied"
"""The response header by which a node says that it can't serve a request, and has changed nothing.

An agent may then repeat the request at another node.
"""
NO_HOLD = "X-Coordinator-No-Hold"
"""The request header that tells a stale node to fail at once, instead of waiting until it is up to date.

Agents send this header, because they can retry the request at the other nodes.
"""
NO_LEADER = "No cluster leader"
LEADERSHIP_LOST = "leadership lost while committing log"
UNKNOWN_TOKEN = "ACL not found"

_STATUSES = {
    Status.INVALID_ARGUMENT: 400,
    Status.OUT_OF_RANGE: 400,
    Status.NOT_FOUND: 404,
    Status.PERMISSION_DENIED: 403,
    Status.RESOURCE_EXHAUSTED: 429,
    Status.UNIMPLEMENTED: 501,
}
"""Maps internal status codes to HTTP statuses. All others become 500, the only status that Consul's clients retry."""
_STATUS_OF_REASON = {"LIMIT_EXCEEDED": 413, "TOO_SLOW": 408, "NOT_SET_UP": 403}


class ConsulError(RequestError):
    """An error whose HTTP status, text and headers are sent to the client without translation."""

    def __init__(self, code: int, text: str, headers: dict[str, str] | None = None) -> None:
        super().__init__(Status.UNKNOWN, "PERMISSION_DENIED" if code == 403 else "CONSUL", text)
        self.code = code
        self.headers = headers


def translated(error: RequestError) -> ConsulError:
    """Converts an internal error to the HTTP status and message that Consul would send."""
    if isinstance(error, ConsulError):
        return error
    if error.reason in ("PERMISSION_DENIED", "LOGIN_REQUIRED"):
        return ConsulError(403, "Permission denied")
    if error.status is Status.UNAUTHENTICATED:
        return ConsulError(403, UNKNOWN_TOKEN)
    if isinstance(error, OutcomeUnknown):
        return ConsulError(500, f"{LEADERSHIP_LOST}: {error.message}")
    if error.status in (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED):
        headers = {NOT_APPLIED: "yes"} if error.details.get("applied") == "no" else None
        return ConsulError(500, f"{NO_LEADER}: {error.message}", headers)
    code = _STATUS_OF_REASON.get(error.reason) or _STATUSES.get(error.status, 500)
    return ConsulError(code, error.message)


def failure(error: RequestError, request: web.Request) -> web.Response:
    """Returns the response for an error."""
    found = translated(error)
    if isinstance(error, StaleRefusal) and NO_HOLD in request.headers:
        # A stale node normally reports a refused token as status 500. Send an agent the 403 instead. The agent would
        # treat a 500 from all nodes as an outage, and serve cached answers even to a revoked token.
        found = ConsulError(403, translated(error.refusal).message, found.headers)
    return web.Response(
        body=found.message.encode(errors="replace"),
        status=found.code,
        headers=found.headers,
        content_type="text/plain",
        charset="utf-8",
    )
