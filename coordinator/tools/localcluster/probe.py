"""Requests the status of running nodes through the client API."""

import os
from collections.abc import Sequence
from typing import Self

# grpc reads this when it is imported. Without it, grpc logs every node that does not answer yet.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

import grpc

from coordinator_client.pb import cluster_pb2, cluster_pb2_grpc
from coordinator_common.certificates.tls import Tls, secured
from coordinator_common.grpc_channel import open_channel

PROBE_TIMEOUT_S = 0.5
BUSY_TIMEOUT_S = 5.0
"""The timeout of a status request that is not retried. It is long, so that a busy node's role is still shown."""
CHANNEL_OPTIONS = (
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 100),
)
LEADER = cluster_pb2.StatusResponse.LEADER
ROLES = {
    LEADER: "leader",
    cluster_pb2.StatusResponse.FOLLOWER: "follower",
    cluster_pb2.StatusResponse.CANDIDATE: "candidate",
    cluster_pb2.StatusResponse.LEARNER: "learner",
}


class Probe:
    """Connections to nodes, one for each client address, which are reused. Without `tls`, they are not encrypted."""

    def __init__(self, tls: Tls | None) -> None:
        self._channels: dict[str, grpc.Channel] = {}
        self._secured = None if tls is None else secured(tls)

    def _open(self, address: str) -> grpc.Channel:
        if self._secured is None:
            return open_channel(address, None, CHANNEL_OPTIONS)
        return open_channel(address, self._secured.credentials, self._secured.options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for channel in self._channels.values():
            channel.close()

    def status(
        self, address: str, digest: bool = False, timeout_s: float = PROBE_TIMEOUT_S
    ) -> cluster_pb2.StatusResponse | None:
        """Returns the status of a node, or None if it does not answer in time."""
        if address not in self._channels:
            self._channels[address] = self._open(address)
        stub = cluster_pb2_grpc.ClusterStub(self._channels[address])
        try:
            reply: cluster_pb2.StatusResponse = stub.Status(
                cluster_pb2.StatusRequest(digest=digest), timeout_s
            )
        except grpc.RpcError:
            return None
        return reply

    def leader(self, addresses: Sequence[str]) -> str | None:
        """Returns the leader's name if all nodes, including the leader itself, agree on it. Otherwise returns None."""
        replies = [self.status(address) for address in addresses]
        statuses = [reply for reply in replies if reply is not None]
        names = {status.leader_name for status in statuses}
        if len(statuses) < len(addresses) or len(names) != 1:
            return None
        (name,) = names
        leads = any(status.name == name and status.role == LEADER for status in statuses)
        return name if name and leads else None
