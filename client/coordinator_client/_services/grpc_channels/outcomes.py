"""Tells from the status of a call whether the instance failed, and whether the call may go to another instance."""

import grpc

from coordinator_common.addresses import split_port

FAILURES = frozenset(
    {
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.UNKNOWN,  # gRPC servers report this if a method raises an exception
        grpc.StatusCode.DATA_LOSS,
    }
)
"""The status codes that count as a failure of the instance. Any other status is a regular answer."""
NOT_SERIALIZED = "Exception serializing request!"
"""The message (`details`) of the INTERNAL status that grpcio reports when the program's own serializer has failed."""
NOT_CONNECTED = "failed to connect to all addresses"
"""The beginning of the status message when gRPC found no connection for a call."""


def verdict(code: grpc.StatusCode | None, details: str | None = None) -> bool | None:
    """Returns whether the instance worked; None if the status does not tell, as for a cancelled call."""
    if code is None or code is grpc.StatusCode.CANCELLED:
        return None
    if code is grpc.StatusCode.INTERNAL and details == NOT_SERIALIZED:
        return None
    return code not in FAILURES


def never_left(code: grpc.StatusCode | None, details: str | None, target: str) -> bool:
    """Returns whether the status suggests that the call was never sent, because `target` accepted no connection.

    A server may also pass on such a status from a call that it made itself. So the caller must also check that the
    connection to `target` is lost.
    """
    if code is not grpc.StatusCode.UNAVAILABLE or not details:
        return False
    host, port = split_port(target)
    # Only an IPv4 target appears literally in the status message: gRPC replaces a host name by its address, and spells
    # IPv6 addresses differently. So for other targets, only the port is compared.
    named = f":{target}:" if host.replace(".", "").isdigit() else f":{port}:"
    return details.startswith(NOT_CONNECTED) and named in details
