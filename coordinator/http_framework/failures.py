"""Turns errors into the HTTP API's error responses."""

from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import Meta

from coordinator.access.browsers import PAGE_TOKEN
from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.net.http.statuses import HTTP_STATUS

REVISION_MISMATCH = "REVISION_MISMATCH"
"""The error reason that is used if a key is not at a revision that `If-Match` or `If-None-Match` allows."""

_STATUS_OF_REASON = {
    REVISION_MISMATCH: 412,
    "OUTDATED": 412,
    "SOURCE_CHANGED": 412,
    "TARGET_EXISTS": 412,
    "SESSION_KEYS": 412,
    "DETAILS_REFUSED": 412,
    "LIMIT_EXCEEDED": 413,
    "REPLY_TOO_LARGE": 413,
    "COMPACTED": 410,
    "METHOD_NOT_ALLOWED": 405,
    "TOO_SLOW": 408,
}
"""Maps error reasons to specific HTTP statuses. Other errors get the HTTP status that matches their gRPC status."""


class Problem(msgspec.Struct, kw_only=True):
    """The reply to a request that failed."""

    error: Annotated[str, Meta(description="A human-readable error message.")]
    code: Annotated[str, Meta(description="The name of the gRPC status code, such as `NOT_FOUND`.")]
    reason: Annotated[
        str,
        Meta(
            description="A machine-readable reason for the error, which is more specific than `code`."
        ),
    ]
    details: Annotated[
        dict[str, str],
        Meta(
            description="Further facts about the error, which depend on `reason`. The entry `applied` is `yes` if a "
            "write took effect, and `no` if it certainly did not."
        ),
    ] = {}


def problem_of(error: RequestError) -> Problem:
    """Returns the JSON body of the HTTP response that reports an error."""
    return Problem(
        error=error.message, code=error.status.name, reason=error.reason, details=error.details
    )


def failure(error: RequestError, request: web.Request) -> web.Response:
    """Returns the response for an error."""
    status = _STATUS_OF_REASON.get(error.reason, HTTP_STATUS[error.status])
    if isinstance(error, OutcomeUnknown):
        status = 504
    response = web.Response(
        body=msgspec.json.encode(problem_of(error)), content_type="application/json", status=status
    )
    if error.reason == "METHOD_NOT_ALLOWED":
        response.headers["Allow"] = error.details["allow"]
    if error.status is Status.UNAUTHENTICATED:
        response.headers["WWW-Authenticate"] = 'Bearer realm="coordinator"'
        if PAGE_TOKEN not in request.headers and "Origin" not in request.headers:
            # This header makes a browser show its password dialog, so it is not sent to web pages, which have their own
            # login forms.
            response.headers.add("WWW-Authenticate", 'Basic realm="coordinator", charset="UTF-8"')
    if error.reason == REVISION_MISMATCH and (revision := error.details["revision"]) != "0":
        response.headers["ETag"] = f'"{revision}"'
    return response


def revision_mismatch(revision: int) -> RequestError:
    """Returns the error for a failed `If-Match` or `If-None-Match`. `revision` is 0 if the key does not exist."""
    found = f"the key is at revision {revision}" if revision else "the key does not exist"
    return RequestError(
        Status.FAILED_PRECONDITION,
        REVISION_MISMATCH,
        f"{found}, which the request does not allow",
        {"revision": str(revision), "applied": "no"},
    )


def key_not_found() -> RequestError:
    """Returns the error for a key that does not exist."""
    return RequestError(Status.NOT_FOUND, "KEY_NOT_FOUND", "the key does not exist")
