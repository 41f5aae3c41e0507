"""The HTTP status for each gRPC status, as in grpc-gateway, which etcd uses."""

from coordinator.errors import Status

CLIENT_CLOSED_REQUEST = 499
"""A status that is not in the HTTP standard, but used by grpc-gateway."""

HTTP_STATUS = {
    Status.CANCELLED: CLIENT_CLOSED_REQUEST,
    Status.UNKNOWN: 500,
    Status.INVALID_ARGUMENT: 400,
    Status.DEADLINE_EXCEEDED: 504,
    Status.NOT_FOUND: 404,
    Status.ALREADY_EXISTS: 409,
    Status.PERMISSION_DENIED: 403,
    Status.RESOURCE_EXHAUSTED: 429,
    Status.FAILED_PRECONDITION: 400,
    Status.ABORTED: 409,
    Status.OUT_OF_RANGE: 400,
    Status.UNIMPLEMENTED: 501,
    Status.INTERNAL: 500,
    Status.UNAVAILABLE: 503,
    Status.DATA_LOSS: 500,
    Status.UNAUTHENTICATED: 401,
}
