"""What headers, trailers and resets say about the outcome of a call (gRPC over HTTP/2, "Responses" and "Errors")."""

import base64
import binascii
import contextlib
from urllib.parse import unquote_to_bytes

from coordinator_client._transport.failures import (
    CODES,
    DETAILS_KEY,
    NOT_ROUTED,
    CallFailed,
    Code,
    Failure,
    failure_from,
)
from coordinator_common.grpc_options import MESSAGE_SIZE_BYTES_MAX
from coordinator_common.http2 import Block, ErrorCode
from coordinator_common.unreached import Obstacle

BY_HTTP_STATUS = {
    400: Code.INTERNAL,
    401: Code.UNAUTHENTICATED,
    403: Code.PERMISSION_DENIED,
    429: Code.UNAVAILABLE,
    502: Code.UNAVAILABLE,
    503: Code.UNAVAILABLE,
    504: Code.UNAVAILABLE,
}
BY_RESET: dict[int, Code] = {
    ErrorCode.REFUSED_STREAM: Code.UNAVAILABLE,
    ErrorCode.CANCEL: Code.CANCELLED,
    ErrorCode.ENHANCE_YOUR_CALM: Code.RESOURCE_EXHAUSTED,
    ErrorCode.INADEQUATE_SECURITY: Code.PERMISSION_DENIED,
}
REFUSED = Failure(
    Code.UNAVAILABLE,
    "not processed by the node: the node takes no more calls",
    obstacle=Obstacle.CLOSING,
)


class Outcome:
    """How a call ended; `failure` is None for the status OK."""

    __slots__ = ("failure",)

    def __init__(self, failure: Failure | None) -> None:
        self.failure = failure


def refusal(head: Block) -> Failure | None:
    """Returns a failure if the headers of a response are not those of a gRPC response; otherwise None."""
    if head.status == 404:
        return NOT_ROUTED
    if head.status != 200:
        code = BY_HTTP_STATUS.get(head.status, Code.UNKNOWN)
        return Failure(
            code, f"a proxy or another server has answered with HTTP status {head.status}"
        )
    content_type = dict(head.fields).get(b"content-type", b"application/grpc")
    if not content_type.startswith(b"application/grpc"):
        return Failure(
            Code.UNKNOWN,
            f"the response is not gRPC, but {content_type.decode('latin-1')}",
        )
    return None


def outcome_of(block: Block) -> Outcome:
    """Returns the outcome of a call from its trailers, or from the headers of a response that has only headers."""
    known = block.memo
    if type(known) is not Outcome:
        known = block.memo = _read(block)
    return known


def _read(block: Block) -> Outcome:
    fields = dict(block.fields)
    number = fields.get(b"grpc-status")
    if number is None:
        failure = refusal(block) if block.status else None
        return Outcome(failure or NO_STATUS)
    if number == b"0":
        return Outcome(None)
    code = CODES.get(int(number)) if number.isdigit() and len(number) < 4 else None
    message = unquote_to_bytes(fields.get(b"grpc-message", b"")).decode("utf-8", "replace")
    trailing: list[tuple[str, str | bytes]] = []
    if (packed := fields.get(DETAILS_KEY.encode())) is not None:
        with contextlib.suppress(binascii.Error):  # The status is valid without its details.
            trailing.append((DETAILS_KEY, base64.b64decode(packed + b"=" * (-len(packed) % 4))))
    return Outcome(failure_from(code or Code.UNKNOWN, message, trailing))


NEVER_SENT = Failure(
    Code.DEADLINE_EXCEEDED, "there was no connection in time", obstacle=Obstacle.UNREACHABLE
)
NO_REPLY = Failure(Code.INTERNAL, "the node sent no reply")
NO_STATUS = Failure(Code.UNKNOWN, "the node ended the call without a status")


def check_size(request: bytes) -> None:
    """Raises CallFailed for a request that is too large."""
    if len(request) > MESSAGE_SIZE_BYTES_MAX:
        text = f"CLIENT: Sent message larger than max ({len(request)} vs. {MESSAGE_SIZE_BYTES_MAX})"
        raise CallFailed(Failure(Code.RESOURCE_EXHAUSTED, text))


def failure_of_reset(code: int) -> Failure:
    """Returns the failure of a call whose stream was reset."""
    if code == ErrorCode.REFUSED_STREAM:
        return REFUSED
    return Failure(BY_RESET.get(code, Code.INTERNAL), f"Received RST_STREAM with error code {code}")
