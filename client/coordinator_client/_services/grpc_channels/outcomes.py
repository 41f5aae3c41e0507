"""What the status of a call shows: whether the instance failed, and whether another one may get the call."""

from __future__ import annotations

import grpc

__all__ = ["never_left", "verdict"]

FAILURES = frozenset(
    {
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.UNKNOWN,  # how gRPC servers report that a method raised something
        grpc.StatusCode.DATA_LOSS,
    }
)
"""With one of these, the instance has failed; any other status is an answer."""
NOT_SERIALIZED = "Exception serializing request!"
"""The details, with INTERNAL, when the program's own serializer failed."""
NOT_CONNECTED = "failed to connect to all addresses"
"""How the details start when gRPC found no connection for a call."""


def verdict(code: grpc.StatusCode | None, details: str | None = None) -> bool | None:
    """Returns whether the instance worked; None if the status does not show that, such as for a cancelled call."""
    if code is None or code is grpc.StatusCode.CANCELLED:
        return None
    if code is grpc.StatusCode.INTERNAL and details == NOT_SERIALIZED:
        return None
    return code not in FAILURES


def never_left(code: grpc.StatusCode | None, details: str | None, target: str) -> bool:
    """Whether the status looks like that of a call that was not sent because `target` did not accept a connection.

    A server may also return such a status of one of its own calls. So the caller must also check that the connection to
    `target` is lost.
    """
    if code is not grpc.StatusCode.UNAVAILABLE or not details:
        return False
    host, _, port = target.rpartition(":")
    # For a host name, the details contain its address instead, and IPv6 addresses are written differently.
    named = f":{target}:" if host.replace(".", "").isdigit() else f":{port}:"
    return details.startswith(NOT_CONNECTED) and named in details
