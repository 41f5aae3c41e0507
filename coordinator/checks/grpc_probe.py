"""Health checks over gRPC, by its health checking protocol (grpc.health.v1)."""

import asyncio
import functools
import os
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

from grpc_health.v1 import health_pb2

from coordinator.checks.response_head import HEAD_BYTES_MAX
from coordinator.net.outbound.resolver import EXHAUSTED, Address
from coordinator_common.addresses import join_port
from coordinator_common.grpc_channel import open_channel
from coordinator_common.services.check_definitions import GrpcTarget

METHOD = "/grpc.health.v1.Health/Check"
RESPONSE_BYTES_MAX = 64 * 1024
NO_HEALTH_STATUS = {
    "UNIMPLEMENTED": "the server has no health service",
    "NOT_FOUND": "the server does not know the service",
}


def _options(authority: str, timeout_s: float) -> list[tuple[str, str | int]]:
    return [
        ("grpc.default_authority", authority),
        ("grpc.enable_retries", 0),
        # Each run has a connection of its own, to check whether a new client would be served.
        ("grpc.use_local_subchannel_pool", 1),
        # Despite its name, this option sets gRPC's connect timeout. It limits how long a connection attempt holds a
        # file descriptor after the check has ended.
        ("grpc.min_reconnect_backoff_ms", max(100, round(timeout_s * 1000))),
        ("grpc.max_receive_message_length", RESPONSE_BYTES_MAX),
        ("grpc.max_metadata_size", HEAD_BYTES_MAX),
        ("grpc.absolute_max_metadata_size", HEAD_BYTES_MAX),
    ]


@functools.cache
def _system_authorities() -> bytes:
    """Returns the CA certificates in `SSL_CERT_FILE` or in the system's bundle.

    Returns no certificates if the operator has configured a CA file for gRPC.
    """
    file = ssl.get_default_verify_paths().cafile
    if file is None or os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"):
        return b""
    return Path(file).read_bytes()


async def probe_grpc(
    target: GrpcTarget, address: Address, timeout_s: float, connected: Callable[[], None]
) -> str | None:
    """Runs the check once; returns why it failed, or None if it passed. Raises OSError if it can't connect.

    Calls `connected` if the server has completed HTTP/2's handshake. gRPC reports no earlier step of a connection.
    """
    try:
        return await _ask(target, address, timeout_s, None, connected)
    except ConnectionError:
        # By default, gRPC only trusts its built-in CAs. The system's CAs are only tried after a failure, because gRPC
        # parses them anew for each connection.
        if not target.tls or not (authorities := await asyncio.to_thread(_system_authorities)):
            raise
    return await _ask(target, address, timeout_s, authorities, connected)


async def _ask(
    target: GrpcTarget,
    address: Address,
    timeout_s: float,
    authorities: bytes | None,
    connected: Callable[[], None],
) -> str | None:
    import grpc.aio  # Imported late, because it takes 9 MiB, and most nodes run no gRPC check.

    # Connect to the IP address that `Dialer` has allowed. The host name may resolve to a forbidden address by now.
    server = f"{'ipv6' if address.family == socket.AF_INET6 else 'ipv4'}:{address}"
    options = _options(join_port(target.host, target.port), timeout_s)
    if target.tls and target.server_name:
        options = _options(target.server_name, timeout_s)
        options.append(("grpc.ssl_target_name_override", target.server_name))
    credentials = grpc.ssl_channel_credentials(authorities) if target.tls else None
    channel = open_channel(server, credentials, options, aio=True)
    try:
        check = channel.unary_unary(
            METHOD,
            request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
            response_deserializer=health_pb2.HealthCheckResponse.FromString,
        )
        response = await check(health_pb2.HealthCheckRequest(service=target.service))
    except grpc.aio.AioRpcError as error:
        # A channel that has lost its connection is IDLE, whereas one that got none is in TRANSIENT_FAILURE.
        if channel.get_state() is grpc.ChannelConnectivity.IDLE:
            connected()
        if error.code() is grpc.StatusCode.UNAVAILABLE:
            # gRPC provides no errno, so look for the errno's text in the message.
            for number in EXHAUSTED:
                if f"socket: {os.strerror(number)}" in (error.details() or ""):
                    raise OSError(number, os.strerror(number)) from error
            # Drop the text before the address, which only says what gRPC tried.
            raise ConnectionError((error.details() or "").rpartition(f"{address}: ")[2]) from error
        return NO_HEALTH_STATUS.get(error.code().name, f"{error.code().name}: {error.details()}")
    finally:
        if channel.get_state() is grpc.ChannelConnectivity.READY:
            connected()
        closing = asyncio.ensure_future(channel.close(None))
        await asyncio.shield(closing)
    if response.status == health_pb2.HealthCheckResponse.SERVING:
        return None
    names = health_pb2.HealthCheckResponse.ServingStatus
    # A server may return a status that the enum `ServingStatus` does not define.
    known = response.status in names.values()
    return f"it says {names.Name(response.status) if known else response.status}"
