"""Opens the channels of grpcio, for the client and the server."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Literal, overload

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
