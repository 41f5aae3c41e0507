"""Limits, timeouts and the format of errors that both gRPC servers share."""

from google.protobuf import any_pb2
from google.rpc import error_details_pb2, status_pb2

from coordinator.errors import RequestError
from coordinator.settings.core import KIB, MIB, Limits

STOP_EXCESS_S = 1.0
"""How long after the grace period a stopping server still waits for cancelled calls to end."""
PIPELINE_MESSAGE_SIZE_BYTES_MIN = 2 * MIB
"""Messages up to this size are read even if requests have a lower limit, as one message may carry many requests."""
METADATA_SIZE_BYTES_MAX = 16 * KIB
KEEP_ALIVE_S = 10.0
"""A client that has sent nothing for this long gets a PING, so that streams of vanished clients are freed."""
KEEP_ALIVE_TIMEOUT_S = 5.0
"""How long the client may take to answer the PING."""
ERROR_DOMAIN = "coordinator"
STATUS_METADATA = "grpc-status-details-bin"


def receive_size_bytes_max(limits: Limits) -> int:
    """Returns the size of the largest message that is read; a message may hold many requests.

    This size is larger than the limit of a request, so that slightly too large requests are refused with our own error.
    """
    return max(2 * limits.request_size_bytes_max, PIPELINE_MESSAGE_SIZE_BYTES_MIN)


def send_size_bytes_max(limits: Limits) -> int:
    """Returns the maximum size of a sent message.

    It exceeds the configured limits on replies, because those don't count the overhead of the encoding.
    """
    return max(4 * limits.txn_reply_size_bytes_max, 2 * limits.etcd_reply_size_bytes_max)


def status_details(error: RequestError) -> bytes:
    """Returns the `google.rpc.Status` of an error, with one `google.rpc.ErrorInfo`.

    See https://google.aip.dev/193.
    """
    detail = any_pb2.Any()
    detail.Pack(
        error_details_pb2.ErrorInfo(
            reason=error.reason, domain=ERROR_DOMAIN, metadata=error.details
        )
    )
    status = status_pb2.Status(code=error.status.value, message=error.message, details=[detail])
    return bytes(status.SerializeToString())


def only_request_error(error: BaseExceptionGroup[BaseException]) -> RequestError | None:
    """Returns the first exception in a (possibly nested) group if it is a RequestError, and None otherwise."""
    inner: BaseException = error
    while isinstance(inner, BaseExceptionGroup) and inner.exceptions:
        inner = inner.exceptions[0]
    return inner if isinstance(inner, RequestError) else None
