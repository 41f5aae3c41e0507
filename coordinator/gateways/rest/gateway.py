"""Finds the endpoint and the user of each request, and makes responses of results and errors."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from coordinator.access.browsers import HEADERS, check_name, check_page
from coordinator.access.gate import Gate
from coordinator.errors import RequestError, Status
from coordinator.gateways.rest import (
    accounts,
    channels,
    cluster,
    history,
    instances,
    keys,
    ranges,
    services,
    sessions,
    subtrees,
    transactions,
    watch,
)
from coordinator.gateways.rest.calls import Callers, HttpCall
from coordinator.gateways.rest.endpoints import PREFIX, Endpoint, Reply, read_document, read_query
from coordinator.gateways.rest.failures import failure
from coordinator.gateways.rest.live import LiveFigures
from coordinator.gateways.rest.openapi import Description
from coordinator.gateways.rest.search import Search
from coordinator.gateways.rest.streams import Streams
from coordinator.http.listener import HttpListener, Route, Stopping
from coordinator.node.interface import Node
from coordinator.rpc import CLIENT, stopping, too_large

ENDPOINTS = (
    *accounts.ENDPOINTS,
    *keys.ENDPOINTS,
    *ranges.ENDPOINTS,
    *watch.ENDPOINTS,
    *history.ENDPOINTS,
    *transactions.ENDPOINTS,
    *subtrees.ENDPOINTS,
    *services.ENDPOINTS,
    *instances.ENDPOINTS,
    *sessions.ENDPOINTS,
    *cluster.ENDPOINTS,
    *channels.ENDPOINTS,
)


class RestGateway:
    """Serves everything below `/api/v1`."""

    def __init__(
        self,
        node: Node,
        gate: Gate,
        endpoints: Sequence[Endpoint] = (),
        *,
        names: Sequence[str] = (),
        encrypted_only: bool = False,
    ) -> None:
        """`endpoints`: further ones. `names`: see `Config.http_names`. `encrypted_only`: refuse calls without TLS."""
        self._node = node
        self._gate = gate
        self.live = LiveFigures(node)
        """Its `run` must run in a task."""
        offered = (*ENDPOINTS, *Search().endpoints, *self.live.endpoints, *endpoints)
        self._endpoints = (*offered, Description(offered).endpoint)
        self._names = tuple(name.lower() for name in names)
        self._encrypted_only = encrypted_only
        self._callers: Callers

    def register(self, listener: HttpListener) -> None:
        """Registers the routes."""
        streams = Streams(self._gate, listener, self._node.limits.http_connections_max)
        self._callers = Callers(self._gate, streams)
        # Paths are matched here, as aiohttp decodes them first: then `%2F` and `/` would be the same in names.
        listener.route(
            "*", PREFIX + r"{path:(?:/[\s\S]*)?}", partial(self.answer, respond=self._respond)
        )

    async def answer(self, request: web.Request, respond: Route) -> web.StreamResponse:
        """Returns the response that a function makes, or the one for its error; for other interfaces, too."""
        CLIENT.set(request.remote or "")
        try:
            response = await respond(request)
        except Stopping:
            response = failure(stopping(), request)
        except RequestError as error:
            response = failure(error, request)
        if not response.prepared:
            response.headers.update(HEADERS)
        return response

    async def _respond(self, request: web.Request) -> web.StreamResponse:
        path, _, query = request.raw_path.partition("?")
        endpoint, variables = self._find(request.method, path)
        call = await self.call_of(request, public=endpoint.public)
        arguments: dict[str, Any] = {}
        if endpoint.query is not None:
            arguments["query"] = read_query(endpoint.query, variables, query)
        if endpoint.body is not None:
            content = await self.body_of(request)
            body = content if endpoint.body is bytes else read_document(endpoint.body, content)
            arguments["body"] = body
        reply = await endpoint.handler(call, **arguments)
        if isinstance(reply, web.StreamResponse):
            return reply
        if not isinstance(reply, Reply):
            reply = Reply(reply)
        return web.Response(
            body=msgspec.json.encode(reply.document),
            status=reply.status,
            headers=reply.headers,
            content_type="application/json",
        )

    async def call_of(
        self, request: web.Request, *, public: bool = False, reads: bool = False
    ) -> HttpCall:
        """Returns a request with its user, unless it is `public`. Raises RequestError if it is not allowed.

        `reads`: it changes nothing, whatever its method is, so any page may send it.
        """
        self._check(request, reads=reads)
        return await self._callers.call_of(request, public=public)

    def _find(self, method: str, path: str) -> tuple[Endpoint, dict[str, str]]:
        """Returns the endpoint of a request, and the variables in its path. Raises RequestError."""
        position = path.find(PREFIX)
        below = path[position + len(PREFIX) :]
        allowed = set()
        for endpoint in self._endpoints:
            if (found := endpoint.pattern.fullmatch(below)) is not None:
                if method == endpoint.method or (method == "HEAD" and endpoint.method == "GET"):
                    return endpoint, found.groupdict()
                allowed.add(endpoint.method)
        if allowed:
            methods = ", ".join(sorted(allowed))
            raise RequestError(
                Status.UNIMPLEMENTED,
                "METHOD_NOT_ALLOWED",
                f"this path takes {methods}",
                {"allow": methods},
            )
        raise RequestError(
            Status.NOT_FOUND, "PATH_NOT_FOUND", f"there is nothing here; see {PREFIX}/openapi.json"
        )

    def _check(self, request: web.Request, *, reads: bool) -> None:
        """Raises RequestError for a request that its connection or its sender does not allow."""
        if self._encrypted_only and not request.secure:
            raise RequestError(
                Status.PERMISSION_DENIED,
                "UNENCRYPTED",
                "connections are encrypted here: use https and the address for clients",
                {"applied": "no"},
            )
        if not request.secure:
            check_name(self._node, request.headers, self._names)
        check_page(self._node, "GET" if reads else request.method, request.headers)

    async def body_of(self, request: web.Request) -> bytes:
        """Returns the content of a request. Raises RequestError if it is too large or takes too long."""
        timeout_s = self._node.timing.http_request_ms / 1000
        try:
            async with asyncio.timeout(timeout_s):
                return await request.read()
        except TimeoutError:
            raise RequestError(
                Status.ABORTED,
                "TOO_SLOW",
                f"the body did not arrive within {timeout_s:g} seconds",
                {"applied": "no"},
            ) from None
        except web.HTTPRequestEntityTooLarge:
            size = request.content_length or request.client_max_size + 1
            raise too_large(
                "the size of the body in bytes", size, request.client_max_size
            ) from None
