"""The probes of this node, for process managers and load balancers: /livez and /readyz."""

from collections.abc import Callable

from aiohttp import web

from coordinator.net.http.listener import HttpListener


def register_health(listener: HttpListener, not_ready: Callable[[], str]) -> None:
    """Registers /livez and /readyz. `not_ready` returns why the node can't serve clients, or "" if it can."""

    async def livez(request: web.Request) -> web.Response:
        return web.Response(text="ok\n")

    async def readyz(request: web.Request) -> web.Response:
        if reason := not_ready():
            return web.Response(text=f"not ready: {reason}\n", status=503)
        return web.Response(text="ok\n")

    for path, probe in ("/livez", livez), ("/readyz", readyz):
        listener.probes[path] = probe
        listener.route("GET", path, probe)  # The router refuses other methods.
