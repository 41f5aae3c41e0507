"""Restricts a member whose journal was shortened until it has again all that it may have acknowledged.

It does not campaign, and votes only for a candidate that is sure to have every committed entry that it has lost.
DESIGN.md has the proof, under "Votes after a loss".

It follows a leader as usual, and what it acknowledges counts, because that is on its disk. It has caught up when its
log on disk is as up to date as the record of the lost one. If that record may be outdated, the log must also contain
everything that the cluster had committed after the start.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TypeVar

from msgspec.structs import replace

from coordinator.consensus.codec import PreVote, RequestVote
from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.engine.reads import Reads, Waiter
from coordinator.consensus.folder import Storage, partner_of

Request = TypeVar("Request", PreVote, RequestVote)

_log = logging.getLogger(__name__)


class CatchingUp:
    """Knows whether this member may lead, and for whom it may vote."""

    def __init__(
        self,
        this: int,
        storage: Storage,
        durability: Durability,
        reads: Reads,
        ended: Callable[[], None],
    ) -> None:
        """`ended` is called when it has caught up."""
        self._this = this
        self._storage = storage
        self._recovery = recovery = storage.recovery
        self._durability = durability
        self._reads = reads
        self._ended = ended
        self.active = recovery.lost is not None
        self.done = asyncio.Event()
        """Set while it is not `active`."""
        self._read: Waiter | None = None
        self._mark: int | None = None
        """The change of the journal that must be on disk."""
        self._ending = False
        if not self.active:
            self.done.set()

    def admit(self, candidate: int, request: Request) -> Request | None:
        """Returns the request to which the usual rules of an election apply; None: the candidate gets no vote."""
        journal, lost, history = self._recovery.journal, self._recovery.lost, self._storage.history
        if lost is None or not self.active:
            return request
        theirs = (request.last_term, request.last_index)
        if lost.exact and theirs >= lost.position:
            return request
        committed = max(journal.commit_index, lost.commit_index)
        member_sets = (history.at(journal.commit_index), history.newest)
        partner = partner_of(self._this, member_sets, self._storage.folder_ids.members)
        if candidate != partner or request.last_index < committed:
            return None
        # What the partner lacks was never committed. Such entries must not count against the only possible leader.
        last_term, last_index = max(theirs, journal.position)
        return replace(request, last_term=last_term, last_index=last_index)

    def tick(self) -> None:
        """Must be called in each pass while `active`."""
        journal, lost = self._recovery.journal, self._recovery.lost
        assert lost is not None
        if self._read is None and not lost.exact:
            self._read = self._reads.add_read()
        confirmed = self._read is None or self._read.done()
        if self._mark is None and confirmed and journal.position >= lost.position:
            self._mark = journal.mark
        if self._mark is not None and journal.synced_mark >= self._mark and not self._ending:
            self._ending = True
            self._durability.write_file(self._recovery.forget_loss, self._end)

    def _end(self) -> None:
        _log.warning("this member has caught up after the loss in its journal")
        self.active = False
        self.done.set()
        self._ended()
