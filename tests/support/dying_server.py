"""An HTTP server that reads a request and ends without an answer, like a node that is killed."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web


@asynccontextmanager
async def dying_server(
    *, lives: int = 1, reset: bool = False
) -> AsyncIterator[tuple[str, list[bytes]]]:
    """Yields the server's address and the request bodies read. After `lives` requests, connections are refused.

    If `reset` is true, the server resets connections instead of closing them.
    """
    bodies: list[bytes] = []

    async def handle(request: web.BaseRequest) -> web.Response:
        bodies.append(await request.read())
        if len(bodies) == lives:
            server.close()
        connection = request.transport.get_extra_info("socket")
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", reset, 0))
        request.transport.abort()
        return web.Response()

    connections = web.Server(handle)
    server = await asyncio.get_running_loop().create_server(connections, "127.0.0.1", 0)
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", bodies
    finally:
        server.close()
        await connections.shutdown()
