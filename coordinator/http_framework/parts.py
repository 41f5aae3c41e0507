"""Sends long responses in parts, so that they take little memory. A client that reads nothing is disconnected."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Protocol

from aiohttp import web

from coordinator.access.browsers import HEADERS
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.limit_log import Excess, report_closed
from coordinator.plugins.interface import Caller

SMALL_BYTES = 16 * 1024
"""Less than what a connection buffers before writing has to wait."""


class Asked(Protocol):
    """A request, as the gateways have it."""

    @property
    def request(self) -> web.Request: ...

    @property
    def caller(self) -> Caller: ...

    @property
    def node(self) -> UserNode: ...


class Stalled(Exception):
    """The client reads nothing."""


async def send_parts(
    call: Asked, response: web.StreamResponse, parts: AsyncGenerator[bytes]
) -> None:
    """Sends parts as they come. Raises RequestError if the first one fails; later, the response breaks off."""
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
            # Otherwise, the client would take what it has for the whole.
            if request.transport is not None:
                request.transport.abort()
            if not isinstance(error, (Stalled, RequestError)):
                raise


async def send_part(call: Asked, response: web.StreamResponse, part: bytes) -> None:
    """Sends one part. Raises Stalled if the client does not read it in time."""
    transport = call.request.transport
    if len(part) <= SMALL_BYTES and transport is not None and _is_empty(transport):
        # This never waits, and an event may go to thousands of clients: a timer would take as long as sending it.
        await response.write(part)
        return
    stall_ms = call.node.timing.client_stall_ms
    try:
        async with asyncio.timeout(stall_ms / 1000) as limit:
            await response.write(part)
    except TimeoutError:
        if limit.expired():
            excess = Excess("milliseconds without reading", stall_ms, stall_ms, "client_stall_ms")
            report_closed(call.caller.peer, excess)
            raise Stalled from None
        raise


def _is_empty(transport: asyncio.Transport) -> bool:
    """Returns whether the client has been sent all that was written so far."""
    try:
        return transport.get_write_buffer_size() == 0
    except NotImplementedError:
        # Requests over HTTP/2 share the buffer of their connection, which says when to wait.
        return False
