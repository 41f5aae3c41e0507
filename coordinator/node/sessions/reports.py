"""Handles, on the leader, the members' reports about their clients' keep-alive streams (`attachments`)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from coordinator.node.sessions.deadlines import Deadlines
from coordinator.node.sessions.endings import Endings


class Reports:
    """Applies reports in the background, in the order of their arrival. A member that does not lead ignores them."""

    def __init__(self, deadlines: Deadlines, endings: Endings) -> None:
        self._deadlines = deadlines
        self._endings = endings
        self._loop = asyncio.get_running_loop()

    def renewed_before(self, member: int, ids: Sequence[int]) -> None:
        """Records that an earlier leader renewed these sessions through `member`."""
        if ids:
            self._deadlines.run(self._deadlines.renewed_before(member, ids))

    def still_attached(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Records each session's open stream, with the number that an earlier leader gave to the stream.

        A later report that an older stream of the session has broken is then ignored.
        """
        if attachments:
            self._deadlines.run(self._deadlines.attached(attachments, self._endings.due))

    def connection_lost(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Starts the disconnect grace of sessions whose stream broke, if they have a grace and no newer stream.

        The disconnect grace is how long a session survives without a stream.
        """
        if attachments:
            self._deadlines.run(
                self._deadlines.broke(attachments, self._endings.due, self._loop.time())
            )
