"""The types for quotas and usage, and the API methods that return them."""

from collections.abc import Mapping
from dataclasses import dataclass

from coordinator_client._model.calls import method_of
from coordinator_client.pb import quota_pb2 as pb

SET_QUOTA = method_of(pb.SetQuotaRequest, pb.SetQuotaResponse)
DELETE_QUOTA = method_of(pb.DeleteQuotaRequest, pb.DeleteQuotaResponse)
LIST_QUOTAS = method_of(pb.ListQuotasRequest, pb.ListQuotasResponse)
USAGE = method_of(pb.UsageRequest, pb.UsageResponse)


@dataclass(frozen=True, slots=True)
class Quota:
    """The resource limits of a key prefix or of a user, and how much of each limit is in use."""

    prefix: bytes
    """The prefix that the quota applies to; empty if it is the quota of a user."""
    user: str
    """The user that the quota applies to; empty if it is the quota of a prefix."""
    limits: Mapping[str, int]
    """The limits, keyed by the names of the arguments of `Client.set_quota`."""
    used: Mapping[str, int]
    """How much of each limit is in use. The keys are the same as in `limits`, except that `writes_per_s` is missing.

    Watches are only counted on the member that answered.
    """


@dataclass(frozen=True, slots=True)
class Usage:
    """One user's consumption of the cluster's resources, such as keys, sessions and watches."""

    user: str
    """The name of the user; empty for the total of all callers without a login."""
    keys: int
    """The number of keys whose last write was made by the user."""
    sessions: int
    space_bytes: int
    """The space that the user's keys and sessions take, including the replies kept in case a write is retried."""
    watches: int
    """The number of the user's watches on the member that answered.

    The fields `subscriptions`, `streams`, `connections` and `writes` also cover only that member.
    """
    subscriptions: int
    streams: int
    """The number of the user's open streams, including calls in progress and long polls."""
    connections: int
    writes: int
    """The number of the user's writes through the member that answered, since that member started."""


def quota_of(message: pb.Quota) -> Quota:
    """Converts a quota."""
    limits, used = (dict(sorted(each.items())) for each in (message.limits, message.used))
    return Quota(message.prefix, message.user, limits, used)
