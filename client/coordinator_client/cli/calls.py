"""Calls for which the client library has no method."""

from __future__ import annotations

from coordinator_client import Client
from coordinator_client._model.calls import Method, Reply, Request


def ask(client: Client, method: Method[Request, Reply], request: Request) -> Reply:
    """Makes a call that is safe to repeat. Raises CoordinatorError."""
    return client._connection.call(method, request, safe=True)
