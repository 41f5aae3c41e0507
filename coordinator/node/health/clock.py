"""The cluster's time: the median of the voters' wall clocks, so that no single one is trusted.

A member asks the voters for their clocks now and then, and lets each answer run on with its monotonic clock. So when a
wall clock jumps, its own too, it is outvoted at once. `../DESIGN.md` lists what depends on the time.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable

import structlog

from coordinator.consensus.interface import Consensus
from coordinator.node.messages import Progress, ProgressQuestion, encode_message
from coordinator.state.machine import StateMachine

PERIOD_S = 5.0
"""How often the voters are asked."""
RETRY_S = 0.5
"""How soon they are asked again after a change of this machine's clock, or a slow answer."""
TOLERANCE_S = 1.0
"""Clocks that differ by less agree. An answer that takes longer is too vague to replace an earlier one."""
WARN_S = 2 * TOLERANCE_S
FIRST_ANSWERS_WAIT_S = 1.0
"""How long a leader that has not heard the clocks of a majority waits for them, before it trusts its own."""
JUMP_S_MIN = 60.0
"""A step of the cluster's time that is at least this long is logged."""

log = structlog.get_logger()


class ClusterClock:
    """Tells the time as this member knows it. A clock is kept as its *base*: its time minus that of the event loop."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        member_id: int,
        wants_ages: Callable[[], bool],
    ) -> None:
        """`wants_ages`: whether a round of questions asks for ages, too, which then need no messages of their own."""
        self._wants_ages = wants_ages
        self._consensus = consensus
        self._state = state
        self._member_id = member_id
        self._loop = asyncio.get_running_loop()
        self._bases: dict[int, float | None] = {}
        """Of the other voters that have answered, also if they are down now; None: its release tells no time."""
        self._asked: dict[int, tuple[int, float]] = {}
        """By member: the number of the open question, and when it was sent."""
        self._number = secrets.randbits(62)
        self._ask_at = 0.0
        self._own_s = self._base_s = time.time() - self._loop.time()
        """The bases of this machine's clock and of the cluster's time, as of the last decision."""
        self._agreed_s: float | None = None
        """The last base on which a majority agreed."""
        self._by_state = False
        """Whether two clocks differ and only the time of the state, which changes, decides between them."""
        self._known = False
        self._awaited_until: float | None = None
        self._warned = False

    # --- reading ----------------------------------------------------------------------------------

    def now_s(self) -> float:
        """Returns the time since 1970. That is this machine's clock, unless the voters' median differs from it."""
        wall_s, loop_s = time.time(), self._loop.time()
        if abs(wall_s - loop_s - self._own_s) > TOLERANCE_S:
            self._ask_at = min(self._ask_at, loop_s + RETRY_S)
            self._decide()
        elif self._by_state:
            self._decide()
        return wall_s if abs(self._own_s - self._base_s) <= TOLERANCE_S else loop_s + self._base_s

    def now_ms(self) -> int:
        """Returns the same in milliseconds."""
        return int(self.now_s() * 1000)

    @property
    def known(self) -> bool:
        """Whether a majority of the voters has been heard since the start."""
        if not self._known:
            self._decide()
        return self._known

    @property
    def disputed(self) -> bool:
        """Whether the clocks that were heard leave a tie, which that of a further voter can break."""
        self._decide()
        others = (p.id for p in self._consensus.members if p.voter and p.id != self._member_id)
        return self._by_state and any(member not in self._bases for member in others)

    @property
    def offset_s(self) -> float:
        """How far this machine's clock is ahead of the cluster's time."""
        self.now_s()
        return self._own_s - self._base_s

    @property
    def stamps_ahead_s(self) -> float:
        """How far the time with which the state stamps changes is ahead of the cluster's; 0: not much."""
        now_ms, stamps = self.now_ms(), self._state.time
        return (
            (stamps.time_ms - now_ms) / 1000 if self.known and stamps.is_ahead_of(now_ms) else 0.0
        )

    # --- measuring --------------------------------------------------------------------------------

    def check(self, now: float) -> None:
        """Must be called regularly."""
        self.now_s()
        if now >= self._ask_at:
            self._decide()
            self._ask_at = now + PERIOD_S
            ages = self._wants_ages()
            for peer in self._consensus.members:
                if peer.voter:
                    self.ask(peer.id, ages=ages)

    def ask(self, member: int, *, ages: bool = False) -> None:
        """Asks a member for its clock. On a new connection, the answer arrives before that member's vote."""
        self._number += 1
        question = encode_message(ProgressQuestion(self._number, ages=ages))
        if member != self._member_id and self._consensus.send(member, question):
            self._asked[member] = self._number, self._loop.time()

    def awaits_answers(self) -> bool:
        """Returns whether a new leader must wait for the clocks of a majority, and asks for them again.

        A connection whose window is full drops a question or its answer, but may carry a vote a moment later.
        """
        if self.known:
            return False
        now = self._loop.time()
        if self._awaited_until is None:
            self._awaited_until = now + FIRST_ANSWERS_WAIT_S
            self._asked.clear()
        for peer in self._consensus.members:
            if peer.voter and peer.id not in self._bases.keys() | self._asked.keys():
                self.ask(peer.id)
        return now < self._awaited_until

    def answered(self, member: int, message: Progress) -> None:
        """Takes the reply of another member."""
        number, asked_at = self._asked.get(member, (None, 0.0))
        if number != message.number:
            return
        del self._asked[member]
        now = self._loop.time()
        if now - asked_at > TOLERANCE_S:
            self._ask_at = min(self._ask_at, now + RETRY_S)
            if member in self._bases:
                return
        wall_s = message.time_s
        self._bases[member] = None if wall_s is None else wall_s - (asked_at + now) / 2
        self._decide()
        # Not by old answers: all clocks may have been set at once.
        if 2 * len(self._asked) <= len(self._bases):
            self._log_offset(self._own_s - self._base_s)

    def _decide(self) -> None:
        now = self._loop.time()
        self._own_s = time.time() - now
        voters = {peer.id for peer in self._consensus.members if peer.voter}
        self._bases = {member: base for member, base in self._bases.items() if member in voters}
        heard = self._bases | ({self._member_id: self._own_s} if self._member_id in voters else {})
        bases = sorted(base for base in heard.values() if base is not None) or [self._own_s]
        # Of two in the middle, the one is taken that continues the time so far.
        last_s = self._state.time.time_ms / 1000 - now if self._agreed_s is None else self._agreed_s
        middle = bases[(len(bases) - 1) // 2], bases[len(bases) // 2]
        self._by_state = self._agreed_s is None and middle[1] - middle[0] > TOLERANCE_S
        before_s, self._base_s = self._base_s, min(middle, key=lambda base: abs(base - last_s))
        if self._known and abs(self._base_s - before_s) >= JUMP_S_MIN:
            log.warning("the cluster's time has jumped", seconds=round(self._base_s - before_s))
        self._known = self._known or 2 * len(heard) > len(voters)
        if 2 * sum(abs(base - self._base_s) <= TOLERANCE_S for base in bases) > len(voters):
            self._agreed_s = self._base_s

    def _log_offset(self, offset_s: float) -> None:
        if not self._warned and abs(offset_s) > WARN_S:
            self._warned = True
            log.warning(
                "this machine's clock differs from the cluster's time, which the node uses instead: run NTP",
                ahead_s=round(offset_s, 1),
            )
        elif self._warned and abs(offset_s) <= TOLERANCE_S:
            self._warned = False
            log.info("this machine's clock agrees with the cluster's time again")
