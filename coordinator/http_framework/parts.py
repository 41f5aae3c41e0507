"""Sends long responses in parts, so that they take little memory. A client that reads nothing is disconnected."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Protocol

from aiohttp import web

from coordinator.access.browsers import HEADERS
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.limit_log import Excess, report_closed
from coordinator.net.progress import outflow_of, stall_timeout
from coordinator.plugins.interface import Caller

SMALL_BYTES = 16 * 1024
"""A part of up to this size fits into a connection's empty write buffer, so writing it never waits."""


class Asked(Protocol):
    """The properties that this module needs from a gateway's request object."""

    @property
    def request(self) -> web.Request: ...

    @property
    def caller(self) -> Caller: ...

    @property
    def node(self) -> UserNode: ...


class Stalled(Exception):
    """Raised when a client has stopped reading its response."""


async def send_parts(
    call: Asked, response: web.StreamResponse, parts: AsyncGenerator[bytes]
) -> None:
    """Sends each part as soon as `parts` yields it.

    Raises RequestError if `parts` fails before the first part. A later failure aborts the connection.
    """
    request = call.request
    response.headers.update(HEADERS)
    async with aclosing(parts):
        try:
            async for part in parts:
                if not response.prepared:
                    await response.prepare(request)
                    if request.method == "HEAD":
                        return
                await send_part(call, response, part)
        except Exception as error:
            if not response.prepared:
                raise
            # Abort the connection, so that the client does not take the partial response for a complete one.
            if request.transport is not None:
                request.transport.abort()
            if not isinstance(error, (Stalled, RequestError)):
                raise


async def send_part(call: Asked, response: web.StreamResponse, part: bytes) -> None:
    """Sends one part. Raises Stalled if the client has stopped reading."""
    transport = call.request.transport
    if len(part) <= SMALL_BYTES and transport is not None and _is_empty(transport):
        # This write never waits, so skip the timeout. Setting a timer costs as much as the write, and an event may go
        # to thousands of clients.
        await response.write(part)
        return
    stall_ms = call.node.timing.client_stall_ms
    try:
        async with stall_timeout(stall_ms / 1000, outflow_of(transport)) as limit:
            await response.write(part)
    except TimeoutError:
        if limit.expired():
            excess = Excess("milliseconds without reading", stall_ms, stall_ms, "client_stall_ms")
            report_closed(call.caller.peer, excess)
            raise Stalled from None
        raise


def _is_empty(transport: asyncio.Transport) -> bool:
    """Returns whether the transport's write buffer is known to be empty."""
    try:
        return transport.get_write_buffer_size() == 0
    except NotImplementedError:
        # HTTP/2 requests share the buffer of their connection, so any write may have to wait.
        return False
