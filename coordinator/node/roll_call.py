"""Before the leader ends sessions, it asks the members when they were overloaded.

An overloaded member may hold keep-alives that it has not read yet, and it can't say so until it runs again. So the
leader waits for its reply. A member that does not reply in time counts as failed: its clients move on, and later
roll calls don't wait for it until it replies again. Members before 0.2.0 reply, but report no overloads.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from itertools import chain

from coordinator.consensus.interface import Consensus
from coordinator.node.load import PERIODS_MAX, Load, Overloads, Period
from coordinator.node.messages import Progress, ProgressQuestion, encode_message

REPLY_S = 2.0
"""How long a roll call waits for a member."""


def reported_overloads(load: Load, now: float) -> tuple[tuple[int, int], ...]:
    """Returns the overloads of this member for `Progress.overloads`."""
    return tuple(
        (round(1000 * (now - start)), round(1000 * (now - end)))
        for start, end in load.overloads(now)
    )


class RollCall:
    """One roll call at a time, and what the members replied last."""

    def __init__(self, consensus: Consensus, member_id: int, load: Load) -> None:
        self._consensus = consensus
        self._member_id = member_id
        self._load = load
        self._loop = asyncio.get_running_loop()
        # Random, so that replies to other questions are not mistaken for these.
        self._first = self._number = secrets.randbits(62)
        self._reported: dict[int, list[Period]] = {}
        self._awaited: set[int] = set()
        self._absent: set[int] = set()
        self._done: Callable[[], None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def under_way(self) -> bool:
        """Whether replies are awaited."""
        return self._done is not None

    def overloads(self) -> Overloads:
        """Returns when members were overloaded, as far as is known."""
        now = self._loop.time()
        return Overloads(chain(self._load.overloads(now), *self._reported.values()), now)

    def begin(self, done: Callable[[], None]) -> None:
        """Asks the other members; calls `done` when they have replied, or had enough time."""
        self._number += 1
        question = encode_message(ProgressQuestion(self._number, overloads=True))
        others = [peer.id for peer in self._consensus.members if peer.id != self._member_id]
        self._reported = {id: self._reported[id] for id in others if id in self._reported}
        self._awaited = {id for id in others if self._consensus.send(id, question)} - self._absent
        if self._awaited:
            self._done = done
            self._timer = self._loop.call_later(REPLY_S, self._finish)
        else:
            done()

    def answered(self, member: int, message: Progress) -> None:
        """Takes the reply of another member, which may be late."""
        if not self._first < message.number <= self._number:
            return
        now = self._loop.time()
        self._reported[member] = [
            (now - start_ms / 1000, now - end_ms / 1000)
            for start_ms, end_ms in message.overloads[-PERIODS_MAX:]
            if start_ms > end_ms >= 0
        ]
        self._absent.discard(member)
        if message.number == self._number:
            self.peer_lost(member)

    def peer_lost(self, member: int) -> None:
        """Waits no longer for a member."""
        self._awaited.discard(member)
        if not self._awaited:
            self._finish()

    def _finish(self) -> None:
        done = self._done
        self._absent |= self._awaited
        self.cancel()
        if done is not None:
            done()

    def cancel(self) -> None:
        """Ends the roll call without calling `done`."""
        self._awaited, self._done = set(), None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
