"""The deadlines of sessions on the leader, their renewal, and the commands that end expired sessions.

A leader starts the deadlines only after it has applied the `LeaderElected` that opened its term; each session then has
its full TTL again. A keep-alive is recorded when it arrives. Then a majority must confirm that this member still leads
in the same term, and only then is it answered. So no later leader can have started its deadlines earlier than the reply
assumes. A command that ends sessions carries the term. While its outcome is open, keep-alives of these sessions wait.

Time in which any member was overloaded counts neither towards a TTL nor towards a disconnect grace (`roll_call`).
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from coordinator.consensus.interface import Consensus, ConsensusStatus, Role
from coordinator.errors import OutcomeUnknown, RequestError
from coordinator.metrics.measures import Measures
from coordinator.node.expiry import ExpiryPolicy, is_system
from coordinator.node.load import Overloads
from coordinator.node.messages import ONLY_LOOK, Renewal
from coordinator.node.roll_call import RollCall
from coordinator.settings.core import Timing
from coordinator.state.commands import SessionExpire
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, Session
from coordinator.state.results import Outcome

EXPIRE_IDS_MAX = 250
"""The most sessions that one command ends, so that no entry takes long to apply."""

EXPIRE_KEYS_MAX = 1_000
"""The most keys that the sessions of one command own. A session with more is ended by a command of its own."""

UNDER_WAY_MAX = 2
"""Open commands that end sessions: while one is applied and sent to watchers, the next one can be replicated."""

CAUSES = {Cause.SESSION_EXPIRED: "silent", Cause.CONNECTION_LOST: "connection_lost"}
"""In the metrics, why sessions expired."""

CHECK_PAUSE_S = 0.005
"""The shortest time between two checks of the deadlines."""

RETURN_S = 0.005
"""When many streams break at once, as with a proxy, their clients get this long for each before any grace ends."""
RETURNS_FREE = 20
"""So many streams may break at once without that."""
RETURNS_S_MAX = 10.0


class SessionExpirer:
    """The deadlines of all sessions; empty on a member that does not lead."""

    def __init__(
        self,
        consensus: Consensus,
        state: StateMachine,
        timing: Timing,
        expire: Callable[[SessionExpire], asyncio.Future[Outcome]],
        policy: ExpiryPolicy,
        roll_call: RollCall,
        measures: Measures | None = None,
    ) -> None:
        self._consensus = consensus
        self._state = state
        self._timing = timing
        self._expire = expire
        self._policy = policy
        self._roll_call = roll_call
        self._measures = measures or Measures()
        self._loop = asyncio.get_running_loop()
        # The term in which this member runs the deadlines; 0: it does not.
        self._term = 0
        # When the TTLs end, unless members were overloaded.
        self._deadlines: dict[int, float] = {}
        # Contains each session with its deadline at some time. When that is reached, the current deadline is checked.
        self._heap: list[tuple[float, int]] = []
        # The valid entry of the heap for each session; others are outdated.
        self._queued: dict[int, float] = {}
        self._ending: dict[int, asyncio.Future[None]] = {}
        # Groups of sessions in _ending for which no command was proposed yet.
        self._groups_due: deque[tuple[list[int], Cause]] = deque()
        # The number of the stream over which each session was last renewed.
        self._attachments: dict[int, int] = {}
        self._attachment_count = 0
        # When the streams of sessions broke whose grace is running.
        self._lost: dict[int, float] = {}
        # Until when the clients of broken streams are expected to be reconnecting.
        self._returning_until = -math.inf
        self._end_scheduled = False
        self._under_way: set[asyncio.Future[Outcome]] = set()
        self._timer: asyncio.TimerHandle | None = None
        """Runs if a deadline is due before the next regular check."""

    def term_opened(self, term: int) -> None:
        """Called after applying a LeaderElected: starts all deadlines if it is from this member, else drops them."""
        status = self._consensus.status
        self._drop()
        if status.role is Role.LEADER and status.term == term:
            self._term = term
            now = self._loop.time()
            for session in self._state.sessions():
                self._start(session, now)

    def leadership_changed(self, status: ConsensusStatus) -> None:
        """Drops all deadlines when this member no longer leads in the term in which they were started."""
        if status.role is not Role.LEADER or status.term != self._term:
            self._drop()

    def stop(self) -> None:
        """Drops all deadlines, as this member stops."""
        self._drop()

    def state_replaced(self) -> None:
        """Drops all deadlines: a snapshot has replaced the state, so this member is a follower."""
        self._drop()

    def _drop(self) -> None:
        self._term = 0
        self._deadlines.clear()
        self._heap.clear()
        self._queued.clear()
        self._attachments.clear()
        self._lost.clear()
        self._groups_due.clear()
        self._under_way.clear()
        self._roll_call.cancel()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        for session_id in list(self._ending):
            self._finish_ending(session_id)

    def _start(self, session: Session, now: float) -> None:
        self._deadlines[session.id] = now + session.ttl_ms / 1000
        self._push(session.id)

    def _push(self, session_id: int, at: float | None = None) -> None:
        at = self._queued[session_id] = self._end_of(session_id) if at is None else at
        heapq.heappush(self._heap, (at, session_id))

    def _end_of(self, session_id: int, overloads: Overloads | None = None) -> float:
        """Returns when a session ends unless it is renewed. Without `overloads`: the earliest time."""
        session = self._state.session(session_id)
        end = self._deadlines[session_id]
        if session is None:
            return end
        if overloads is not None:
            end += overloads.since(end - session.ttl_ms / 1000)
        broke_at = self._lost.get(session_id)
        if broke_at is None:
            return end
        grace_end = broke_at + (session.disconnect_grace_ms or 0) / 1000
        if overloads is not None:
            returned_at = self._returning_until - RETURNS_FREE * RETURN_S
            grace_end = max(grace_end + overloads.since(broke_at), returned_at)
        return min(end, grace_end)

    def applied(self, opened: Iterable[Session], ended: Iterable[int]) -> None:
        """Takes the sessions that an applied entry opened and ended."""
        if not self._term:
            return
        now = self._loop.time()
        # In this order, so that a session whose id was ended and reused within one entry has a deadline.
        for session_id in ended:
            self._deadlines.pop(session_id, None)
            self._queued.pop(session_id, None)
            self._attachments.pop(session_id, None)
            self._lost.pop(session_id, None)
            self._finish_ending(session_id)
        for session in opened:
            if self._state.session(session.id) is not None:
                self._start(session, now)

    def _finish_ending(self, session_id: int) -> None:
        future = self._ending.pop(session_id, None)
        if future is None:
            return
        self._policy.settled(self._state, session_id)
        if not future.done():
            future.set_result(None)

    def check(self) -> None:
        """Proposes the end of sessions whose deadline has passed. Called every `session_check_ms`."""
        if self._roll_call.under_way:
            return
        now = self._loop.time()
        if suspects := self._take_due(now):
            self._roll_call.begin(partial(self._end_due, suspects, now))
        else:
            self._check_soon()

    def _check_soon(self) -> None:
        now, period_s = self._loop.time(), self._timing.session_check_ms / 1000
        if self._timer is None and self._any_due_before(now + period_s):
            at = max(self._heap[0][0], now + CHECK_PAUSE_S)
            self._timer = self._loop.call_at(at, self._check_again)

    def _any_due_before(self, moment: float) -> bool:
        """Returns whether a session may end before a moment. Moves renewed ones back, so that they need no timer."""
        while self._heap and self._heap[0][0] < moment:
            queued, session_id = self._heap[0]
            valid = self._queued.get(session_id) == queued and session_id not in self._ending
            if valid and self._end_of(session_id) <= queued:
                return True
            heapq.heappop(self._heap)
            if valid:
                self._push(session_id)
        return False

    def _check_again(self) -> None:
        self._timer = None
        self.check()

    def _take_due(self, now: float) -> list[int]:
        """Removes from the heap, and returns, the sessions that are due as far as overloads are known."""
        reached: list[int] = []
        while self._heap and self._heap[0][0] <= now:
            queued, session_id = heapq.heappop(self._heap)
            if self._queued.get(session_id) == queued and session_id not in self._ending:
                del self._queued[session_id]
                if self._end_of(session_id) > now:
                    self._push(session_id)
                else:
                    reached.append(session_id)
        return self._still_due(reached, now)

    def _still_due(self, ids: list[int], now: float) -> list[int]:
        """Returns those of the sessions that are due in spite of overloads; puts the others back on the heap."""
        due: list[int] = []
        overloads = self._roll_call.overloads() if ids else None
        for session_id in ids:
            if session_id not in self._deadlines or session_id in self._ending:
                continue
            if (end := self._end_of(session_id, overloads)) > now:
                self._push(session_id, end)
            else:
                due.append(session_id)
        return due

    def _end_due(self, suspects: list[int], asked_at: float) -> None:
        """Called after a roll call: ends the sessions that were due when it began."""
        due = self._still_due(suspects, asked_at)
        self._check_soon()
        if not due:
            return
        self._policy.judge(self._state, due, self._loop.time())
        silent = [i for i in due if i not in self._lost]
        lost = [i for i in due if i in self._lost]
        for ids, cause in ((silent, Cause.SESSION_EXPIRED), (lost, Cause.CONNECTION_LOST)):
            for session_id in ids:
                self._ending.setdefault(session_id, self._loop.create_future())
            self._groups_due.extend((some, cause) for some in self._groups(ids))
        if not self._end_scheduled:
            self._end_next()

    def _end_next(self) -> None:
        """Ends one group of sessions. The next one follows in a later turn of the loop, while few commands are open."""
        self._end_scheduled = False
        if self._groups_due and len(self._under_way) < UNDER_WAY_MAX:
            self._end(*self._groups_due.popleft())
            self._schedule_end_next()

    def _schedule_end_next(self) -> None:
        if self._groups_due and not self._end_scheduled:
            self._end_scheduled = True
            self._loop.call_soon(self._end_next)

    def _groups(self, ids: Iterable[int]) -> Iterator[list[int]]:
        """Yields the sessions in groups that one command may end."""
        group: list[int] = []
        keys = 0
        for session_id in ids:
            count = self._state.session_key_count(session_id)
            if group and (len(group) == EXPIRE_IDS_MAX or keys + count > EXPIRE_KEYS_MAX):
                yield group
                group, keys = [], 0
            group.append(session_id)
            keys += count
        if group:
            yield group

    def _end(self, ids: Sequence[int], cause: Cause) -> None:
        # Leaves out sessions that ended meanwhile, as a new session may have the same id by now.
        ids = [session_id for session_id in ids if session_id in self._ending]
        if not ids:
            return
        term = self._term
        inheritance = self._policy.keep(self._state, ids, cause)
        command = SessionExpire(term, tuple(ids), cause, inheritance.heirs, inheritance.kept)
        try:
            future = self._expire(command)
        except RequestError:
            self._restore_deadlines(ids)
        else:
            self._under_way.add(future)
            future.add_done_callback(lambda f: self._ended(term, ids, cause, f))

    def _ended(
        self, term: int, ids: Sequence[int], cause: Cause, future: asyncio.Future[Outcome]
    ) -> None:
        """Handles the outcome of the command that ends these sessions."""
        self._under_way.discard(future)
        if future.cancelled():
            return
        error = future.exception()
        if self._term != term:
            return  # The deadlines were dropped since.
        if error is None:
            self._measures.sessions_expired[CAUSES[cause]] += len(ids)
            for session_id in ids:
                self._finish_ending(session_id)
        elif isinstance(error, OutcomeUnknown):
            # It may still be applied, so no keep-alive may be confirmed. Ending the sessions again does no harm.
            self._end(ids, cause)
        else:
            self._restore_deadlines(ids)
        self._schedule_end_next()

    def _restore_deadlines(self, ids: Sequence[int]) -> None:
        """Restores the deadlines of sessions that were certainly not ended."""
        for session_id in ids:
            if session_id in self._deadlines:
                self._push(session_id)
            self._finish_ending(session_id)

    async def keep_alive(
        self, ids: Sequence[int], attachments: Sequence[int], timeout_s: float
    ) -> tuple[Renewal, ...] | None:
        """As leader: renews sessions; see `node.messages.KeepAlive` for the attachments.

        Returns None if this member does not lead, or could not confirm in time that it does.
        """
        term = self._term
        if not term:
            return None
        deadline = self._loop.time() + timeout_s
        ending = [self._ending[i] for i in ids if i in self._ending]
        if ending:
            await asyncio.wait(ending, timeout=timeout_s)
            if self._term != term:
                return None
        numbers = self._renew(ids, attachments)
        left = max(0.0, deadline - self._loop.time())
        if await self._consensus.confirm(left) != term or self._term != term:
            return None
        if any(self._state.session(i) is None for i in ids):
            # It may have been opened by an entry that another member has applied, but this one has not yet.
            left = max(0.0, deadline - self._loop.time())
            if not await self._consensus.read_barrier(left) or self._term != term:
                return None
        if any(i in self._ending for i in ids):
            return None
        return tuple(
            self._renewal(i, number, asked == ONLY_LOOK)
            for i, number, asked in zip(ids, numbers, attachments, strict=True)
        )

    def _renewal(self, session_id: int, number: int, looked: bool) -> Renewal:
        session = self._state.session(session_id) if looked else self._renewable(session_id)
        if session is None or session_id not in self._deadlines:
            return Renewal(0, number)
        left_s = max(self._end_of(session_id) - self._loop.time(), 0.0)
        return Renewal(session.ttl_ms, number, round(1000 * left_s))

    def _renewable(self, session_id: int) -> Session | None:
        """Returns a session; None if it does not exist or belongs to the cluster, so that no client can renew it."""
        session = self._state.session(session_id)
        return None if session is None or is_system(session) else session

    def _renew(self, ids: Sequence[int], attachments: Sequence[int]) -> list[int]:
        """Extends the deadlines of sessions; returns the numbers of their streams."""
        now = self._loop.time()
        numbers = []
        for session_id, number in zip(ids, attachments, strict=True):
            session = self._renewable(session_id)
            if session is None or session_id in self._ending or number == ONLY_LOOK:
                numbers.append(0)
                continue
            self._deadlines[session_id] = now + session.ttl_ms / 1000
            self._lost.pop(session_id, None)
            if number >= 0 and (not number or self._attachments.get(session_id) != number):
                self._attachment_count += 1
                # With the term in the upper bits, no number of an earlier leader is used again.
                number = (self._term << 32) + self._attachment_count
                self._attachments[session_id] = number
            numbers.append(max(number, 0))
        return numbers

    def still_attached(self, attachments: Iterable[tuple[int, int]]) -> None:
        """Takes open streams that an earlier leader numbered, so that the end of older ones has no effect."""
        if not self._term:
            return
        for session_id, number in attachments:
            session = self._state.session(session_id)
            if session is None or number <= self._attachments.get(session_id, 0):
                continue
            self._attachments[session_id] = number
            if session_id in self._lost and session_id not in self._ending:
                del self._lost[session_id]
                self._start(session, self._loop.time())

    def connection_lost(self, attachments: Iterable[tuple[int, int]]) -> None:
        """Applies the disconnect grace of sessions whose stream broke, if they have one and no newer stream."""
        if not self._term:
            return
        now, lost = self._loop.time(), len(self._lost)
        for session_id, number in attachments:
            session = self._state.session(session_id)
            if (
                session is None
                or session.disconnect_grace_ms is None
                or number < self._attachments.get(session_id, 1)
                or session_id in self._ending
            ):
                continue
            self._attachments[session_id] = number
            deadline = now + session.disconnect_grace_ms / 1000
            if deadline < self._end_of(session_id):
                self._lost[session_id] = now
                self._push(session_id)
        if len(self._lost) > lost:
            returning_until = max(self._returning_until, now) + RETURN_S
            self._returning_until = min(returning_until, now + RETURNS_S_MAX)
