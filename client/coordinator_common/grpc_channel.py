"""Opens the channels of grpcio, for the client and the server."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Literal, overload

from coordinator_common.addresses import host_in, split_port
from coordinator_common.names import NAMES

if TYPE_CHECKING:
    import grpc
    import grpc.aio

Options = Iterable[tuple[str, Any]]


@overload
def open_channel(
    target: str,
    credentials: grpc.ChannelCredentials | None,
    options: Options = (),
    *,
    aio: Literal[True],
    **named: Any,
) -> grpc.aio.Channel: ...
@overload
def open_channel(
    target: str,
    credentials: grpc.ChannelCredentials | None,
    options: Options = (),
    *,
    aio: Literal[False] = False,
    **named: Any,
) -> grpc.Channel: ...
def open_channel(
    target: str,
    credentials: grpc.ChannelCredentials | None,
    options: Options = (),
    *,
    aio: bool = False,
    **named: Any,
) -> Any:
    """Returns a gRPC channel that ignores any HTTP proxy that is set in environment variables.

    The channel is unencrypted if `credentials` is None. With `aio`, it is a channel for asyncio. Further keyword
    arguments are passed to grpcio.
    """
    import grpc.aio  # Imported late: it takes 9 MiB, and most programs open no channel.

    api = grpc.aio if aio else grpc
    # If two options have the same name, gRPC uses the first. So the caller's `options` can still enable the proxy.
    direct = [*options, ("grpc.enable_http_proxy", 0)]
    if credentials is None:
        return api.insecure_channel(target, direct, **named)
    return api.secure_channel(target, credentials, direct, **named)


def resolved(endpoint: str, options: Options) -> tuple[str, Options]:
    """Looks up `host:port`, and returns the target and the options of a channel to its present addresses; blocks.

    grpcio's own lookup would count against a call's timeout, and its result would be lost with the channel.
    """
    with contextlib.suppress(OSError):
        NAMES.resolve(host_in(endpoint), 0)
    return _pinned(endpoint, options)


def open_resolved(
    endpoint: str, credentials: grpc.ChannelCredentials | None, options: Options = ()
) -> grpc.Channel:
    """Returns a channel to the `resolved` endpoint, for brief use."""
    target, options = resolved(endpoint, options)
    return open_channel(target, credentials, options)


async def open_resolved_async(
    endpoint: str, credentials: grpc.ChannelCredentials | None
) -> grpc.aio.Channel:
    """Does what `open_resolved` does, for asyncio."""
    with contextlib.suppress(OSError):
        await NAMES.resolve_async(host_in(endpoint), 0)
    target, options = _pinned(endpoint, ())
    return open_channel(target, credentials, options, aio=True)


def _pinned(endpoint: str, options: Options) -> tuple[str, Options]:
    """Returns a target with a name's known addresses. Other endpoints, and their errors, are left to grpcio."""
    hosts = sorted(each.host for each in NAMES.known(host_in(endpoint), 0) if not each.scope)
    port, given = split_port(endpoint)[1], dict(options)
    if not hosts or not port.isdigit():
        return endpoint, tuple(given.items())
    # The server's certificate is checked against the authority.
    given.setdefault("grpc.default_authority", given.get("grpc.ssl_target_name_override", endpoint))
    if not any(":" in host for host in hosts):
        return "ipv4:" + ",".join(f"{host}:{port}" for host in hosts), tuple(given.items())
    # A target has only one family. grpcio reaches mapped addresses on machines without IPv6 too.
    listed = (f"[{'' if ':' in host else '::ffff:'}{host}]:{port}" for host in hosts)
    return f"ipv6:{','.join(listed)}", tuple(given.items())
