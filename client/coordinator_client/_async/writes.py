"""Writes without numbers, and the interface that numbered ones share with them."""

from __future__ import annotations

from coordinator_client._async.connection import Connection
from coordinator_client._model.calls import Method, Reply, Request


class Writes:
    """Makes writes without numbers: a write is sent again only if it was certainly not applied."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def call(
        self, method: Method[Request, Reply], request: Request, timeout_s: float | None = None
    ) -> Reply:
        """Makes a write; raises Unavailable, OutcomeUnknown, and the error for a refusal by the cluster.

        The request must have a field `request`, and must not be used by the caller afterwards.
        """
        return await self._connection.call(method, request, safe=False, timeout_s=timeout_s)

    async def close(self) -> None:
        """Ends what the writes needed; no write can be made afterwards."""
