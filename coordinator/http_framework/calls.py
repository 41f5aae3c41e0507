"""The request object that HTTP endpoints receive, through which they reach the node with the caller's rights."""

from __future__ import annotations

from contextlib import AbstractContextManager

from aiohttp import web

from coordinator.access.browsers import SAFE_METHODS
from coordinator.access.logins import Logins
from coordinator.node.health.freshness import NotCurrent, StaleWait
from coordinator.plugins.interface import STALE, Caller, Site
from coordinator.work.workers import Workers


def allows_stale(request: web.Request) -> bool:
    """Returns whether a stale node may reply with its last known state instead of an error."""
    return request.headers.get(STALE) == "allow"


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
        self.stale = False
        """Whether the state was read although no majority confirmed it."""

    @property
    def peer(self) -> str:
        """The client's address."""
        return self.caller.peer

    def deadline_s(self) -> float:
        """Returns the time of the event loop at which the work must be done."""
        return self.node.timing.deadline()

    def waiting(
        self, *, for_state: bool = True, stale_wait: StaleWait | None = None
    ) -> AbstractContextManager[None]:
        """Returns the context in which a response waits for events; see `Site.waiting`."""
        return self._site.waiting(self.caller, for_state=for_state, stale_wait=stale_wait)

    async def read(self, *, local: bool = False, only_reads: bool = False) -> None:
        """Returns when the state can be read, linearizably unless `local` or `STALE`. Raises RequestError.

        `only_reads`: the request changes nothing, despite its method. No change is based on a stale state.
        """
        only_reads = only_reads or self.request.method in SAFE_METHODS
        if not local and only_reads and allows_stale(self.request):
            if await self._confirmed():
                return
            self.stale = local = True
        await self.node.read(local=local, min_revision=0, deadline=self.deadline_s())

    async def _confirmed(self) -> bool:
        """Returns whether a majority confirms a read before the node finds that it is stale. Raises RequestError."""
        try:
            with self.node.freshness.required():
                return await self.node.readable(True, local=False, deadline=self.deadline_s())
        except NotCurrent:
            return False
