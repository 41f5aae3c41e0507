"""Tells the leader about the keep-alive streams of this member's clients, for sessions with a disconnect grace.

A session is attached to the stream that renewed it last. The leader numbers attachments in ascending order, across
terms. A new leader knows none of them, so each member reports its open streams to it, and again those that broke during
the election. Otherwise a crash just then would only be noticed after the TTL.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence

from coordinator.consensus.interface import Consensus, Role
from coordinator.node.messages import ConnectionLost, encode_message
from coordinator.node.sessions import SessionExpirer
from coordinator.state.machine import StateMachine

REPORT_LENGTH_MAX = 10_000
"""Attachments in one message to the leader."""

REPEAT_S = 3.0
"""A stream that broke at most this long before an election ended is reported to the new leader, too."""

Attachment = tuple[int, int]
"""A session, and the number of its stream."""


class Attachments:
    """The attachments to streams of this member."""

    def __init__(self, consensus: Consensus, state: StateMachine, expirer: SessionExpirer) -> None:
        self._consensus = consensus
        self._state = state
        self._expirer = expirer
        self._loop = asyncio.get_running_loop()
        self._open: dict[int, int] = {}
        """The number of the newest stream, by session."""
        self._broken: deque[tuple[float, int | None, Attachment]] = deque()
        """With the time at which they broke and the leader at that time, the oldest first."""

    def renewed(self, attachments: Iterable[Attachment]) -> None:
        """Takes the numbers with which the leader answered keep-alives; 0: there is none."""
        for session_id, number in attachments:
            session = self._state.session(session_id) if number else None
            if session is not None and session.disconnect_grace_ms is not None:
                self._open[session_id] = max(number, self._open.get(session_id, 0))

    def forget(self, ids: Iterable[int]) -> None:
        """Reports nothing about these sessions to later leaders, until they are renewed again."""
        for session_id in ids:
            self._open.pop(session_id, None)

    def broke(self, attachments: Sequence[Attachment]) -> None:
        """Reports a broken stream. If no leader gets the report, the TTL applies."""
        now, leader = self._loop.time(), self._consensus.status.leader
        self._drop_old(now)
        for session_id, number in attachments:
            if self._open.get(session_id) == number:
                del self._open[session_id]
                self._broken.append((now, leader, (session_id, number)))
        for start in range(0, len(attachments), REPORT_LENGTH_MAX):
            self._send(ConnectionLost(tuple(attachments[start : start + REPORT_LENGTH_MAX])))

    def term_opened(self) -> None:
        """Called after applying a LeaderElected: tells the new leader what the previous one knew."""
        self._drop_old(self._loop.time())
        self.forget([i for i in self._open if self._state.session(i) is None])
        alive = tuple(self._open.items())
        broken = tuple(each for _, leader, each in self._broken if not self._may_hang(leader))
        for start in range(0, max(len(alive), len(broken)), REPORT_LENGTH_MAX):
            end = start + REPORT_LENGTH_MAX
            self._send(ConnectionLost(broken[start:end], alive[start:end]))

    def reported(self, message: ConnectionLost) -> None:
        """As leader: takes the report of a member."""
        self._expirer.still_attached(message.open)
        self._expirer.connection_lost(message.attachments)

    def _may_hang(self, former: int | None) -> bool:
        """Returns whether a former leader may hang.

        A client whose stream broke may then have moved to that member. Nobody would report its new stream, and it takes
        longer than the grace to notice the silence. If the member has ended, its clients move on at once.
        """
        consensus = self._consensus
        return (
            former is not None and former != consensus.status.leader and consensus.connected(former)
        )

    def _drop_old(self, now: float) -> None:
        while self._broken and self._broken[0][0] < now - REPEAT_S:
            self._broken.popleft()

    def _send(self, message: ConnectionLost) -> None:
        status = self._consensus.status
        if status.role is Role.LEADER:
            self.reported(message)
        elif status.leader is not None:
            self._consensus.send(status.leader, encode_message(message))
