"""Makes the gRPC calls for which the client library has no method."""

from __future__ import annotations

from coordinator_client import Client
from coordinator_client._model.calls import Method, Reply, Request


def ask(
    client: Client, method: Method[Request, Reply], request: Request, *, safe: bool = True
) -> Reply:
    """Makes a call. Raises CoordinatorError.

    `safe`: a repeated call has the same reply. Otherwise, a reply that is lost raises OutcomeUnknown.
    """
    return client._connection.call(method, request, safe=safe)
