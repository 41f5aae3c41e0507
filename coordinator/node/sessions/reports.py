"""Takes what members tell the leader about their clients (`attachments`), and starts the disconnect grace."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from coordinator.node.sessions.deadlines import Deadlines
from coordinator.node.sessions.endings import Endings


class Reports:
    """Applies reports as jobs, in the order of their arrival. A member that does not lead ignores them."""

    def __init__(self, deadlines: Deadlines, endings: Endings) -> None:
        self._deadlines = deadlines
        self._endings = endings
        self._loop = asyncio.get_running_loop()

    def renewed_before(self, member: int, ids: Sequence[int]) -> None:
        """Takes the sessions that an earlier leader renewed through a member."""
        if ids:
            self._deadlines.run(self._deadlines.renewed_before(member, ids))

    def still_attached(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Takes open streams that an earlier leader numbered, so that the end of older ones has no effect."""
        if attachments:
            self._deadlines.run(self._deadlines.attached(attachments, self._endings.due))

    def connection_lost(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Applies the disconnect grace of sessions whose stream broke, if they have one and no newer stream."""
        if attachments:
            self._deadlines.run(
                self._deadlines.broke(attachments, self._endings.due, self._loop.time())
            )
