"""Makes the gRPC calls for which the client library has no method."""

from google.protobuf.message import Message

from coordinator_client import Client
from coordinator_client._model.calls import Method


def ask[Request: Message, Reply: Message](
    client: Client, method: Method[Request, Reply], request: Request, *, safe: bool = True
) -> Reply:
    """Calls a gRPC method over the client's connection, and returns the reply. Raises CoordinatorError.

    `safe` means that the call may be retried, because a retry gets the same reply. If it is False, a lost reply raises
    OutcomeUnknown.
    """
    return client._connection.call(method, request, safe=safe)
