"""Tells the leader about the keep-alive streams of this member's clients, for sessions with a disconnect grace.

A session is attached to the stream that renewed it last. The leader numbers attachments in ascending order, across
terms. A new leader knows none of them, so each member reports its open streams to it, and those that broke during the
election. Otherwise a crash just then would only be noticed after the TTL.

A report is never repeated: the client may since have moved to a member that has failed, and that reports nothing.

A new leader also learns which sessions of any kind were renewed through this member, and so depend on it
(`extensions`).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence

from coordinator.consensus.interface import Consensus, Role
from coordinator.node.messages import ConnectionLost, encode_message
from coordinator.node.sessions.expirer import SessionExpirer
from coordinator.state.machine import StateMachine
from coordinator.thresholds import OUTAGE_S, PROMISE_SHARE
from coordinator.work.jobs import Job, Jobs, parts

REPORT_LENGTH_MAX = 10_000
"""Attachments in one message to the leader."""

KEEP_S = 0.5
"""How long a report waits for a leader. If it is older, this member may have been cut off while the client moved on."""

Attachment = tuple[int, int]
"""A session, and the number of its stream."""


class Attachments:
    """The attachments to streams of this member."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        member_id: int,
        expirer: SessionExpirer,
        jobs: Jobs,
    ) -> None:
        self._member_id = member_id
        self._consensus = consensus
        self._state = state
        self._expirer = expirer
        self._jobs = jobs
        self._terms = 0
        """How many were opened."""
        self._loop = asyncio.get_running_loop()
        self._open: dict[int, int] = {}
        """The number of the newest stream, by session."""
        self._broken: deque[tuple[float, Attachment]] = deque()
        """Those that no leader was told of, with the time at which they broke, the oldest first."""
        self._renewed_at: dict[int, float] = {}
        """By session."""
        self.call_end_callbacks: list[Callable[[int], None]] = []

    def renewed(self, attachments: Iterable[Attachment]) -> None:
        """Takes the numbers with which the leader answered keep-alives; 0: there is none."""
        now = self._loop.time()
        for session_id, number in attachments:
            if self._open.get(session_id) == number:
                self._renewed_at[session_id] = now
            elif (session := self._state.session(session_id)) is not None:
                self._renewed_at[session_id] = now
                if number and session.disconnect_grace_ms is not None:
                    self._open[session_id] = max(number, self._open.get(session_id, 0))

    def forget(self, ids: Iterable[int]) -> None:
        """Reports nothing about these sessions to later leaders, until they are renewed again."""
        for session_id in ids:
            self._open.pop(session_id, None)
            self._renewed_at.pop(session_id, None)

    def stale_wait_s(self, session_id: int, age_s: float) -> float:
        """See `Node.stale_wait_s`. `age_s`: the staleness of this member."""
        if (session := self._state.session(session_id)) is None:
            return 0.0
        ttl_s = session.ttl_ms / 1000
        # How long before the last news it was renewed. Its client may use other members, at the usual rate.
        before_s = ttl_s / 3
        if (at := self._renewed_at.get(session_id)) is not None:
            before_s = min(before_s, self._loop.time() - age_s - at)
        return PROMISE_SHARE * ttl_s - before_s

    def broke(self, attachments: Sequence[Attachment]) -> None:
        """Reports a broken stream. If no leader gets the report, the TTL applies."""
        now = self._loop.time()
        self._drop_old(now)
        for start in range(0, len(attachments), REPORT_LENGTH_MAX):
            part = tuple(attachments[start : start + REPORT_LENGTH_MAX])
            sent = self._send(ConnectionLost(part))
            for session_id, number in part:
                if self._open.get(session_id) == number:
                    del self._open[session_id]
                    if not sent:
                        self._broken.append((now, (session_id, number)))

    def call_ended(self, session_id: int) -> None:
        """See `Node.call_ended`."""
        payload = encode_message(ConnectionLost((), ended=(session_id,)))
        for peer in self._consensus.members:
            if peer.id != self._member_id:
                self._consensus.send(peer.id, payload)
        self._announce_end(session_id)

    def _announce_end(self, session_id: int) -> None:
        for callback in self.call_end_callbacks:
            callback(session_id)

    def term_opened(self, silent_s: Mapping[int, float]) -> None:
        """Called after applying a LeaderElected: reports to the new leader. `silent_s`: see `SilenceLedger`."""
        now = self._loop.time()
        self._drop_old(now)
        broken = tuple(each for _, each in self._broken)
        self._broken.clear()
        for start in range(0, len(broken), REPORT_LENGTH_MAX):
            self._send(ConnectionLost(broken[start : start + REPORT_LENGTH_MAX]))
        self._terms += 1
        self._jobs.add(self._report_renewed(self._terms, silent_s, now))

    def _report_renewed(self, terms: int, silent_s: Mapping[int, float], now: float) -> Job:
        for part in parts(list(self._renewed_at)):
            if terms != self._terms:
                return
            alive, renewed = list[Attachment](), list[int]()
            for i in part:
                session, at = self._state.session(i), self._renewed_at.get(i)
                if session is None or at is None:
                    self.forget((i,))
                    continue
                if i in self._open:
                    alive.append((i, self._open[i]))
                # The others would have expired, so they have been renewed through another member since.
                late_s = now - at - session.ttl_ms / 1000 - OUTAGE_S
                if late_s <= 0 or late_s <= silent_s.get(i, 0.0):
                    renewed.append(i)
            if alive or renewed:
                self._send(ConnectionLost((), tuple(alive), tuple(renewed)))
            yield len(part)

    def reported(self, member: int, message: ConnectionLost) -> None:
        """Takes the report of a member. Most of it concerns only a leader."""
        for session_id in message.ended:
            self._announce_end(session_id)
        self._expirer.reports.renewed_before(member, message.renewed)
        self._expirer.reports.still_attached(message.open)
        self._expirer.reports.connection_lost(message.attachments)

    def _drop_old(self, now: float) -> None:
        while self._broken and self._broken[0][0] < now - KEEP_S:
            self._broken.popleft()

    def _send(self, message: ConnectionLost) -> bool:
        """Returns False if the message certainly reaches no leader."""
        status = self._consensus.status
        if status.role is Role.LEADER:
            self.reported(self._member_id, message)
            return True
        return status.leader is not None and self._consensus.send(
            status.leader, encode_message(message)
        )
