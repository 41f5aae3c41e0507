"""A request as endpoints get it, and the member as the user of that request may use it."""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager

from aiohttp import web

from coordinator.access.logins import Logins
from coordinator.gateways.interface import Caller, Site
from coordinator.work.workers import Workers


class HttpCall:
    """One request."""

    def __init__(
        self, request: web.Request, site: Site, caller: Caller, logins: Logins, workers: Workers
    ) -> None:
        self.request = request
        self.caller = caller
        self.node = caller.node
        """The node as the user may use it."""
        self.logins = logins
        self.workers = workers
        self._site = site

    @property
    def peer(self) -> str:
        """The client's address."""
        return self.caller.peer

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
