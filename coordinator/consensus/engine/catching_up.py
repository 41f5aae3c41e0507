"""Keeps a member whose journal was shortened out of elections until it has again all that it may have acknowledged.

It follows a leader as usual, and what it acknowledges counts, because that is on its disk. It has caught up when its
log on disk is as up to date as the lost one, and contains everything that the cluster had committed after the start.
The first alone would do if the record of the journal's end were never behind; the second alone would miss entries that
a leader has counted for this member, and not committed yet.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.engine.reads import Reads, Waiter
from coordinator.consensus.recovery import Recovery

_log = logging.getLogger(__name__)


class CatchingUp:
    """Knows whether this member may vote."""

    def __init__(
        self,
        recovery: Recovery,
        durability: Durability,
        reads: Reads,
        ended: Callable[[], None],
    ) -> None:
        """`ended` is called when it has caught up."""
        self._recovery = recovery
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

    def tick(self) -> None:
        """Must be called in each pass while `active`."""
        journal, lost = self._recovery.journal, self._recovery.lost
        assert lost is not None
        if self._read is None:
            self._read = self._reads.add_read()
        if self._mark is None and self._read.done() and journal.position >= lost.position:
            self._mark = journal.mark
        if self._mark is not None and journal.synced_mark >= self._mark and not self._ending:
            self._ending = True
            self._durability.write_file(self._recovery.forget_loss, self._end)

    def _end(self) -> None:
        _log.warning("this member has caught up after the loss in its journal, and votes again")
        self.active = False
        self.done.set()
        self._ended()
