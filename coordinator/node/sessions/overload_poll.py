"""The overload poll: before the leader ends sessions, it asks the members when they were overloaded.

Overload extends the TTLs of sessions, because an overloaded member may have keep-alives that it has not read yet. Such
a member can't report its overload until it runs again. So the leader waits for its reply. A member that does not reply
in time counts as failed: its clients are assumed to move to other members, and later polls don't wait for it until it
replies again.
"""

import asyncio
import math
import secrets
from collections.abc import Callable

from coordinator.consensus.interface import Consensus
from coordinator.node.health.load import Load
from coordinator.node.health.load_reports import moment_of, periods_of
from coordinator.node.messages import Progress, ProgressQuestion, encode_message
from coordinator.node.sessions.extensions import Extensions, Report

REPLY_S = 2.0
"""How long a member may take to reply, counted from the first question that it has not replied to.

An election does not restart this time.
"""


class OverloadPoll:
    """Runs one overload poll at a time, and keeps the last reply of each member."""

    def __init__(self, consensus: Consensus, member_id: int, load: Load) -> None:
        self._consensus = consensus
        self._member_id = member_id
        self._load = load
        self._loop = asyncio.get_running_loop()
        # Question numbers start at a random value, so that replies to other kinds of `ProgressQuestion` are not
        # mistaken for replies to this poll.
        self._first = self._number = secrets.randbits(62)
        self._reported: dict[int, Report] = {}
        self._awaited: set[int] = set()
        self._asked_at: dict[int, float] = {}
        """When each member was asked the first question that it has not replied to."""
        self._lost_at: dict[int, float] = {}
        """When the connection to each member last broke."""
        self._restarted_at = -math.inf
        self._done: Callable[[], None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def under_way(self) -> bool:
        """Whether replies are awaited."""
        return self._done is not None

    def restarted(self) -> None:
        """Called after a restart, as this member has then forgotten which sessions were renewed through it."""
        self._restarted_at = self._loop.time()

    def slowest(self) -> int:
        """Returns the member whose reply has been awaited longest. A poll must be under way."""
        return min(self._awaited, key=self._asked_at.__getitem__)

    def extensions(self) -> Extensions:
        """Returns the TTL extensions that follow from this member's load and the last replies of the other members."""
        now, load, members = self._loop.time(), self._load, self._consensus.members
        reports = {peer.id: self._report_of(peer.id, now) for peer in members}
        reports[self._member_id] = Report(
            load.overloads(now),
            load.lags(now),
            load.left_at(now),
            self._restarted_at,
            load.arrived_at,
        )
        return Extensions(
            reports, self._member_id, [peer.id for peer in members if peer.voter], now
        )

    def _report_of(self, member: int, now: float) -> Report:
        report = self._reported.get(member, Report())
        failed = self._absent(member, now) or not self._consensus.connected(member)
        lost_at = math.inf if failed else self._lost_at.get(member, -math.inf)
        return report._replace(
            left_at=max(report.left_at, lost_at), forgot_at=max(report.forgot_at, lost_at)
        )

    def _absent(self, member: int, now: float) -> bool:
        return now >= self._asked_at.get(member, math.inf) + REPLY_S

    def begin(self, done: Callable[[], None]) -> None:
        """Asks the other members; calls `done` when they have replied, or had enough time."""
        self._number += 1
        now = self._loop.time()
        question = encode_message(ProgressQuestion(self._number, overloads=True))
        others = [peer.id for peer in self._consensus.members if peer.id != self._member_id]
        self._reported = {id: self._reported[id] for id in others if id in self._reported}
        for id in others:
            if self._consensus.send(id, question) and not self._absent(id, now):
                self._asked_at.setdefault(id, now)
                self._awaited.add(id)
        self._done = done
        self._wait()

    def answered(self, member: int, message: Progress) -> None:
        """Takes the reply of another member, which may be late."""
        if not self._first < message.number <= self._number:
            return
        now = self._loop.time()
        self._reported[member] = Report(
            periods_of(message.overloads, now),
            periods_of(message.lags or (), now),
            moment_of(message.left_ms, now),
            -math.inf,
            moment_of(message.arrived_ms, now),
        )
        self._asked_at.pop(member, None)
        if message.number == self._number:
            self._awaited.discard(member)
        elif member in self._awaited:
            self._asked_at[member] = now
        self._wait()

    def peer_lost(self, member: int) -> None:
        """Stops waiting for a member whose connection broke."""
        self._lost_at[member] = self._loop.time()
        self._asked_at.pop(member, None)
        self._awaited.discard(member)
        self._wait()

    def _wait(self) -> None:
        """Ends the poll, unless a member still has time to reply."""
        if self._timer is not None:
            self._timer.cancel()
        if self._awaited:
            ends_at = max(self._asked_at[id] for id in self._awaited) + REPLY_S
            self._timer = self._loop.call_at(ends_at, self._finish)
        else:
            self._finish()

    def _finish(self) -> None:
        done = self._done
        for id in self._awaited:
            self._asked_at[id] = -math.inf
        self.cancel()
        if done is not None:
            done()

    def cancel(self) -> None:
        """Ends the poll without calling `done`."""
        self._awaited, self._done = set(), None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
