"""Proposes commands that no client asked for, such as a compaction.

The caller gets no result. It sees in the state whether a command was applied.
"""

import asyncio
from collections.abc import Callable

import structlog

from coordinator.errors import RequestError
from coordinator.state.commands import Command
from coordinator.state.results import Outcome

Offer = Callable[[Command], asyncio.Future[Outcome]]
"""A function that proposes a command. It raises RequestError if too many proposals are waiting for their outcome."""

log = structlog.get_logger()


class InternalProposer:
    """Proposes one command at a time, for one purpose."""

    def __init__(self, offer: Offer, purpose: str) -> None:
        self._offer = offer
        self._purpose = purpose
        self.busy = False
        """Whether a command was proposed whose outcome is not known yet."""

    def propose(self, command: Command) -> None:
        """Proposes a command, unless the outcome of the previous command is not known yet. Logs a failure."""
        if self.busy:
            return
        try:
            future = self._offer(command)
        except RequestError:
            return  # Too many proposals are open. The caller will try again.
        self.busy = True
        future.add_done_callback(self._done)

    def _done(self, future: asyncio.Future[Outcome]) -> None:
        self.busy = False
        if not future.cancelled() and (error := future.exception()) is not None:
            log.warning("internal proposal failed", purpose=self._purpose, error=str(error))
