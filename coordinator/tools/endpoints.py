"""Calls the cluster that a `coordctl` context names, for commands that run on the administrator's machine."""

from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc

from coordinator.errors import ConfigError
from coordinator.naming import split_address
from coordinator_client.errors import InvalidArgument
from coordinator_client.pb import cluster_pb2, cluster_pb2_grpc
from coordinator_common.certificates.tls import secured
from coordinator_common.contexts import find_target
from coordinator_common.grpc_channel import open_resolved
from coordinator_common.mixed_clusters import mixed_clusters
from coordinator_common.unreached import explain

STATUS_S = 5.0
CALL_S = 10.0


class Endpoints:
    """A client for a cluster's reachable nodes. It authenticates only by certificate. Its methods raise ConfigError."""

    def __init__(self, context: str, advice: str) -> None:
        """`context` is a `coordctl` context. `advice` is appended to the error if no node answers a request."""
        try:
            target = find_target(context)
            self._tls = None if target.tls is None else secured(target.tls)
        except InvalidArgument as error:
            raise ConfigError(str(error)) from None
        self._given, self._advice, self._failure = target.endpoints, advice, ""
        addresses = [each.strip() for each in target.endpoints.split(",")]
        with ThreadPoolExecutor(len(addresses)) as threads:
            found = dict(zip(addresses, threads.map(self._status, addresses), strict=True))
        served = {
            at: each.header.cluster_id for at, each in found.items() if each and each.leader_id
        }
        if mixed := mixed_clusters(served):
            raise ConfigError(f"{mixed}; correct the context, or stop the nodes that don't belong")
        self._addresses = list(served) or [at for at, each in found.items() if each]

    def avoid(self, hosts: Collection[str]) -> None:
        """Changes the order in which the nodes are called, so that the nodes on `hosts` come last."""
        self._addresses.sort(key=lambda each: split_address(each)[0] in hosts)

    def ask(self, method: str, request: object) -> Any:
        """Calls a read-only method of the gRPC service `Cluster` on each node in turn, and returns the first reply."""
        for address in self._addresses:
            try:
                return self._call(address, method, request, CALL_S)
            except grpc.RpcError as error:
                self._failure = _reason(error)
        raise ConfigError(
            f"can't ask the members at {self._given} ({self._failure}): {self._advice}"
        )

    def change(self, method: str, request: object) -> None:
        """Calls a method of the gRPC service `Cluster` that changes the cluster, without retrying."""
        try:
            self._call(self._addresses[0], method, request, CALL_S)
        except grpc.RpcError as error:
            raise ConfigError(
                f"the members were not changed as asked ({_reason(error)}); you can repeat the command"
            ) from None

    def _status(self, address: str) -> Any:
        try:
            return self._call(address, "Status", cluster_pb2.StatusRequest(), STATUS_S)
        except grpc.RpcError as error:
            self._failure = _reason(error)
            return None

    def _call(self, address: str, method: str, request: object, timeout_s: float) -> Any:
        tls = self._tls
        credentials, options = (tls.credentials, tls.options) if tls else (None, ())
        with open_resolved(address, credentials, options) as channel:
            return getattr(cluster_pb2_grpc.ClusterStub(channel), method)(request, timeout_s)


def _reason(error: grpc.RpcError) -> str:
    return explain(error.details() or error.code().name)
