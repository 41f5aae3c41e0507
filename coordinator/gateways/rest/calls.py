"""A request as the native API sees it, and the member as the user of that request may use it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any

from aiohttp import web
from google.protobuf.message import Message

from coordinator.access.user_node import UserNode
from coordinator.api.services import services_of
from coordinator.gateways.interface import Caller, Host, Site
from coordinator.rpc import Unary


class UserApi:
    """The member as one user may use it."""

    def __init__(self, host: Host, name: str) -> None:
        user = host.acting_as(name)
        self.node = user.node
        self.catalog = user.catalog
        self.logins = host.logins
        self._methods = {
            f"{service.name.rpartition('.')[2]}.{method.name}": method
            for service in services_of(self.node, self.catalog, host.logins, host.audit)
            for method in service.methods
            if isinstance(method, Unary)
        }

    async def invoke(self, call: HttpCall, method: str, request: Message) -> Any:
        """Returns the reply of a method of the native API, such as `KV.Txn`. Raises RequestError."""
        found = self._methods[method]
        reply = await found.call(call, request)
        if isinstance(reply, Message):
            return reply
        return found.response.FromString(reply.SerializeToString())


class HttpCall:
    """One request; implements `rpc.Call`."""

    def __init__(self, request: web.Request, site: Site, caller: Caller, api: UserApi) -> None:
        self.request = request
        self.caller = caller
        self.api = api
        self._site = site

    @property
    def peer(self) -> str:
        return self.caller.peer

    @property
    def metadata(self) -> Mapping[str, str]:
        return self.caller.metadata

    @property
    def peer_certificate(self) -> Mapping[str, Any] | None:
        return self.caller.peer_certificate

    @property
    def deadline(self) -> float | None:
        """None: HTTP has no deadlines."""
        return None

    @property
    def node(self) -> UserNode:
        """The node as the user may use it."""
        return self.api.node

    def deadline_s(self) -> float:
        """Returns the time of the event loop at which the work must be done."""
        timeout_s = self.node.timing.request_timeout_ms_default / 1000
        return asyncio.get_running_loop().time() + timeout_s

    def waiting(self) -> AbstractAsyncContextManager[None]:
        """Returns the context in which a response waits for events; see `Site.waiting`."""
        return self._site.waiting(self.caller)

    async def read(self, *, local: bool = False) -> None:
        """Returns when the state can be read, linearizably unless `local`. Raises RequestError."""
        await self.node.read(local=local, min_revision=0, deadline=self.deadline_s())

    async def invoke(self, method: str, request: Message) -> Any:
        """Returns the reply of a method of the native API. Raises RequestError."""
        return await self.api.invoke(self, method, request)
