# Generated from coordinator_client/_async/admin/quotas.py by scripts/unasync.py; edit that file instead.
"""The part of the client for quotas, and for the resource usage of each user."""

from __future__ import annotations

from typing import TYPE_CHECKING

from coordinator_client._model.calls import record_of
from coordinator_client._sync.core.connection import Connection
from coordinator_client._transport import io_sync as io
from coordinator_common import lazy, validation

if TYPE_CHECKING:
    from coordinator_client._model import quotas as model
    from coordinator_client.pb import quota_pb2
else:
    quota_pb2 = lazy.Module(".pb.quota_pb2")
    model = lazy.Module("._model.quotas")


class Quotas(io.LoopBound):
    """Operations on quotas; a part of `Client`."""

    _connection: Connection

    def set_quota(
        self,
        *,
        prefix: str | bytes = b"",
        user: str = "",
        keys: int | None = None,
        size_bytes: int | None = None,
        sessions: int | None = None,
        watches: int | None = None,
        writes_per_s: int | None = None,
        timeout_s: float | None = None,
    ) -> None:
        """Sets the quota of a prefix or of a user, replacing all limits of an existing quota. Needs the role root.

        The limits of a prefix are `keys` (the number of its keys) and `size_bytes` (the total size of its keys and
        values). The limits of a user are `sessions`, `watches` and `writes_per_s`; `watches` and `writes_per_s` are
        counted on each cluster member separately. Requests beyond a quota raise LimitExceeded, but a write first
        waits for its rate within its timeout, and a watch first tries the other members.
        """
        given = {
            "keys": keys,
            "size_bytes": size_bytes,
            "sessions": sessions,
            "watches": watches,
            "writes_per_s": writes_per_s,
        }
        request = quota_pb2.SetQuotaRequest(
            prefix=validation.to_bytes(prefix, "prefix"),
            user=validation.text(user, "user"),
            limits={
                name: validation.whole(limit, name)
                for name, limit in given.items()
                if limit is not None
            },
        )
        self._connection.call(model.SET_QUOTA, request, safe=True, timeout_s=timeout_s)

    def delete_quota(
        self, *, prefix: str | bytes = b"", user: str = "", timeout_s: float | None = None
    ) -> None:
        """Deletes the quota of a prefix or of a user; raises NotFound if there is none. Needs the role root."""
        request = quota_pb2.DeleteQuotaRequest(
            prefix=validation.to_bytes(prefix, "prefix"), user=validation.text(user, "user")
        )
        self._connection.call(model.DELETE_QUOTA, request, safe=False, timeout_s=timeout_s)

    def quotas(self, *, timeout_s: float | None = None) -> tuple[model.Quota, ...]:
        """Returns the calling user's quota, and the quotas of the key prefixes that this user may read.

        A caller with the role root gets all quotas.
        """
        request = quota_pb2.ListQuotasRequest()
        reply = self._connection.call(model.LIST_QUOTAS, request, safe=True, timeout_s=timeout_s)
        return tuple(map(model.quota_of, reply.quotas))

    def usage(
        self, endpoint: str | None = None, *, timeout_s: float | None = None
    ) -> tuple[model.Usage, ...]:
        """Returns the calling user's usage of resources, such as keys, sessions and watches.

        If the caller has the role root, the result has an entry for every user, and the users who occupy the most space
        come first. `endpoint` is the member to ask; by default the member that the client is using.
        """
        request = quota_pb2.UsageRequest()
        if endpoint is None:
            reply = self._connection.call(model.USAGE, request, safe=True, timeout_s=timeout_s)
        else:
            address = self._connection.address_of(endpoint)
            reply = self._connection.call_endpoint(address, model.USAGE, request, timeout_s)
        return tuple(record_of(model.Usage, each) for each in reply.users)
