"""Selects the gRPC server for tests with `COORDINATOR_GRPC_HOST`, as for nodes; `front` by default."""

import os
from collections.abc import Sequence
from typing import Any

from coordinator.net.grpc.front.connection import StreamCall
from coordinator.net.grpc.front.server import FrontServer
from coordinator.net.grpc.grpc_aio import GrpcAioServer, _AioCall
from coordinator.net.rpc import Service
from coordinator.settings.core import Limits

VARIABLE = "COORDINATOR_GRPC_HOST"
HOST = os.environ.get(VARIABLE, "front")
GrpcServer = FrontServer | GrpcAioServer
SERVERS: dict[str, type[FrontServer] | type[GrpcAioServer]] = {
    "front": FrontServer,
    "grpcio": GrpcAioServer,
}


STREAM: Any = {"front": StreamCall, "grpcio": _AioCall}[HOST]
"""The class of the stream objects that the selected server passes to RPC methods."""


def grpc_server(services: Sequence[Service], limits: Limits) -> GrpcServer:
    """Returns a gRPC server of the selected kind."""
    return SERVERS[HOST](services, limits)
