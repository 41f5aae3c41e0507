"""The cluster's time: the median of the voters' wall clocks, so that no single clock is trusted.

A member regularly asks the voters for their wall clocks, and advances each answer by its own monotonic clock until the
next one arrives. So if one wall clock jumps, even the member's own, the other clocks outvote it at once. `../DESIGN.md`
lists the features that depend on the time.
"""

import asyncio
import secrets
import time
from collections.abc import Callable

import structlog

from coordinator.consensus.interface import Consensus
from coordinator.node.messages import Progress, ProgressQuestion, encode_message
from coordinator.state.machine import StateMachine

PERIOD_S = 5.0
"""How often the voters are asked for their wall clocks."""
RETRY_S = 0.5
"""How soon the voters are asked again after this machine's clock has jumped, or after a slow answer."""
TOLERANCE_S = 1.0
"""Two clocks agree if they differ by at most this much.

An answer that takes longer than this is too imprecise to replace an earlier answer.
"""
WARN_S = 2 * TOLERANCE_S
FIRST_ANSWERS_WAIT_S = 1.0
"""How long a new leader waits for the clocks of a majority. After that, it uses the clocks that it knows."""
JUMP_S_MIN = 60.0
"""A jump of the cluster's time is logged if it is at least this large."""

log = structlog.get_logger()


class ClusterClock:
    """The cluster's time, as far as this member knows it.

    Each wall clock is stored as its *base*: the clock's time minus the time of this member's event loop. A base stays
    constant unless its clock drifts or is set.
    """

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        member_id: int,
        wants_ages: Callable[[], bool],
    ) -> None:
        """`wants_ages` returns whether the voters should also be asked how old their revisions are (`ages.py`).

        These ages then travel with the next questions about the clocks, and need no messages of their own.
        """
        self._wants_ages = wants_ages
        self._consensus = consensus
        self._state = state
        self._member_id = member_id
        self._loop = asyncio.get_running_loop()
        self._bases: dict[int, float] = {}
        """The clock bases of the other voters that have answered, by id, including voters that are down now."""
        self._asked: dict[int, tuple[int, float]] = {}
        """By member: the number of the open question, and when it was sent."""
        self._number = secrets.randbits(62)
        self._ask_at = 0.0
        self._own_s = self._base_s = time.time() - self._loop.time()
        """The bases of this machine's clock and of the cluster's time, as of the last call of `_decide`."""
        self._agreed_s: float | None = None
        """The last base on which a majority of the voters agreed; None if they have not agreed since the start."""
        self._by_state = False
        """Whether the median is ambiguous: the two middle clocks disagree, and no majority has agreed on a time yet.

        The clock that is closer to the state's time (the timestamp of the last write) is then chosen. The state's time
        changes with writes, so the choice must be made again whenever the cluster's time is read.
        """
        self._known = False
        self._awaited_until: float | None = None
        self._warned = False

    # --- reading ----------------------------------------------------------------------------------

    def now_s(self) -> float:
        """Returns the cluster's time in seconds since 1970.

        That is the time of this machine's clock if it agrees with the voters' median, and the median otherwise.
        """
        wall_s, loop_s = time.time(), self._loop.time()
        if abs(wall_s - loop_s - self._own_s) > TOLERANCE_S:
            self._ask_at = min(self._ask_at, loop_s + RETRY_S)
            self._decide()
        elif self._by_state:
            self._decide()
        return wall_s if abs(self._own_s - self._base_s) <= TOLERANCE_S else loop_s + self._base_s

    def now_ms(self) -> int:
        """Returns the cluster's time in milliseconds since 1970."""
        return int(self.now_s() * 1000)

    @property
    def known(self) -> bool:
        """Whether this member has learned the clocks of a majority of the voters since it started."""
        if not self._known:
            self._decide()
        return self._known

    @property
    def disputed(self) -> bool:
        """Whether the median of the known clocks is ambiguous, and a voter that could settle it has yet to answer."""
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
        """How many seconds the state's time, which gives changes their timestamps, is ahead of the cluster's time.

        It is 0 if the difference is too small to be corrected, or if the cluster's time is not known yet.
        """
        now_ms, stamps = self.now_ms(), self._state.time
        return (
            (stamps.time_ms - now_ms) / 1000 if self.known and stamps.is_ahead_of(now_ms) else 0.0
        )

    # --- measuring --------------------------------------------------------------------------------

    def check(self, now: float) -> None:
        """Asks the voters for their clocks when that is due. Must be called regularly."""
        self.now_s()
        if now >= self._ask_at:
            self._decide()
            self._ask_at = now + PERIOD_S
            ages = self._wants_ages()
            for peer in self._consensus.members:
                if peer.voter:
                    self.ask(peer.id, ages=ages)

    def ask(self, member: int, *, ages: bool = False) -> None:
        """Asks a member for its clock.

        If this is called as soon as a connection is made, the answer arrives before any vote of that member. So a newly
        elected leader normally knows the clocks of the members that voted for it.
        """
        self._number += 1
        question = encode_message(ProgressQuestion(self._number, ages=ages))
        if member != self._member_id and self._consensus.send(member, question):
            self._asked[member] = self._number, self._loop.time()

    def awaits_answers(self) -> bool:
        """Returns whether a new leader must still wait for the clocks of a majority. Asks again for missing clocks.

        A leader can be elected without knowing these clocks: a congested connection drops a question or its answer, but
        may carry a vote a moment later.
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
        """Records the clock in another member's reply, and recomputes the cluster's time."""
        number, asked_at = self._asked.get(member, (None, 0.0))
        if number != message.number or message.time_s is None:
            return
        del self._asked[member]
        now = self._loop.time()
        if now - asked_at > TOLERANCE_S:
            self._ask_at = min(self._ask_at, now + RETRY_S)
            if member in self._bases:
                return
        self._bases[member] = message.time_s - (asked_at + now) / 2
        self._decide()
        # Only warn about this machine's clock once at least half of the voters' answers are new. All clocks may have
        # been set at the same time, and old answers would then make this machine's clock look wrong.
        if 2 * len(self._asked) <= len(self._bases):
            self._log_offset(self._own_s - self._base_s)

    def _decide(self) -> None:
        now = self._loop.time()
        self._own_s = time.time() - now
        voters = {peer.id for peer in self._consensus.members if peer.voter}
        self._bases = {member: base for member, base in self._bases.items() if member in voters}
        heard = self._bases | ({self._member_id: self._own_s} if self._member_id in voters else {})
        bases = sorted(heard.values()) or [self._own_s]
        # With an even number of clocks, there are two medians. Choose the one that is closer to the time used so far.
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
