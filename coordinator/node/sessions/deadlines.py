"""The deadlines of sessions on the leader, their renewal, and the commands that end expired sessions.

A leader starts the deadlines only after it has applied the `LeaderElected` that opened its term; each session then has
its full TTL again, less the silence that earlier leaders have noted (`silences`). A keep-alive is recorded when it
arrives. Then a majority must confirm that this member still leads in the same term, and only then is it answered. So no
later leader can have started its deadlines earlier than the reply assumes. A command that ends sessions carries the
term. While its outcome is open, keep-alives of these sessions wait. Until it is proposed, they still renew them.

Time in which a member that a session depends on was overloaded counts neither towards its TTL nor towards its
disconnect grace (`excuses`, `roll_call`). After an outage, all sessions have their full TTL.

Whatever concerns many sessions runs as a job (`jobs`). Keep-alives have a queue of their own. Sessions are only ended
after all keep-alives and reports that arrived before the end of the roll call.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import math
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice

import msgspec
import structlog

from coordinator.consensus.interface import Consensus, ConsensusStatus, Role
from coordinator.errors import OutcomeUnknown, RequestError
from coordinator.metrics.measures import Measures, PostponedSessions
from coordinator.node.health.load import Load
from coordinator.node.messages import ONLY_LOOK, Renewal
from coordinator.node.sessions.excuses import NO_ROUTE, ROAMING_TTLS, Excuses, Route
from coordinator.node.sessions.expiry import ExpiryPolicy, Inheritance
from coordinator.node.sessions.roll_call import RollCall
from coordinator.node.sessions.silences import SilenceNotes
from coordinator.settings.core import Timing
from coordinator.state.commands import SessionExpire
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, Session, is_system
from coordinator.state.results import Applied, Outcome, SessionResult
from coordinator.thresholds import OUTAGE_S
from coordinator.work.jobs import PART_SESSIONS, Job, Jobs, parts

EXPIRE_IDS_MAX = 100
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

RESEND_S = 0.2
"""Silence in earlier terms ends no session this soon after an election, as keep-alives may have waited for that."""

SURVEY_S = 1.0
"""How long the list of postponements is used again."""
SURVEY_SESSIONS_MAX = 250
"""If more sessions may be postponed for one kind of reason, the list is estimated from at most this many."""

RENEWAL_SHARES = 3
"""Keep-alives get this many times as much of a turn as other jobs."""
RENEWAL_WAIT_S_MAX = 0.5
"""Keep-alives that have waited longer are refused: their answer would come too late, and so would all later ones."""
STEADY_PER_SESSION = 8
"""In a job, this many keep-alives that only move a deadline count as one session."""

_ENDING = -1
"""In place of the number of a stream: the session was not renewed, as it is about to end."""

log = structlog.get_logger()


class _Steady(msgspec.Struct, frozen=True, gc=False):
    """The last keep-alive of a session over a stream. Another like it only moves the deadline."""

    member: int
    ttl_s: float
    renewal: Renewal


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
        member_id: int,
        load: Load,
        jobs: Jobs,
        measures: Measures | None = None,
    ) -> None:
        self._consensus = consensus
        self._state = state
        self._timing = timing
        self._expire = expire
        self._policy = policy
        self._roll_call = roll_call
        self._member_id = member_id
        self._load = load
        self._jobs = jobs
        self._renewals = Jobs(RENEWAL_SHARES)
        self._measures = measures or Measures()
        self._loop = asyncio.get_running_loop()
        # The term in which this member runs the deadlines; 0: it does not.
        self._term = 0
        self._notes: SilenceNotes | None = None
        # When all deadlines were last started, and why.
        self._started_at = -math.inf
        self._started_for = "leader_change"
        self._spared_until = -math.inf
        # When the term was opened, and for how long sessions had been silent by then.
        self._opened_at = -math.inf
        self._silent_s: Mapping[int, float] = {}
        # The end of this leader's last outage. No TTL or grace counts from an earlier time.
        self._restarted_at = -math.inf
        # Since when this member has known no leader.
        self._leaderless_since: float | None = -math.inf
        # The term of the last LeaderElected that it applied, and that of the first leader after the last outage.
        self._opened_term = self._term_after_outage = 0
        # When the TTLs end, unless members were overloaded. Sessions of earlier terms are added by `_adopt`.
        self._deadlines: dict[int, float] = {}
        # Contains each session with its deadline at some time. When that is reached, the current deadline is checked.
        self._heap: list[tuple[float, int]] = []
        # The valid entry of the heap for each session; others are outdated.
        self._queued: dict[int, float] = {}
        # Sessions that were found due, and those of them that a command may end.
        self._ending: set[int] = set()
        self._proposed: set[int] = set()
        self._settled = asyncio.Event()
        # Whether sessions that are due are being looked for, or judged.
        self._checking = False
        # Groups of sessions in _ending for which no command was proposed yet.
        self._groups_due: deque[tuple[list[int], Cause]] = deque()
        # The number of the stream over which each session was last renewed.
        self._attachments: dict[int, int] = {}
        self._attachment_count = 0
        # Sessions to which nothing has happened since they were renewed over a stream.
        self._steady: dict[int, _Steady] = {}
        # When the streams of sessions broke whose grace is running.
        self._lost: dict[int, float] = {}
        # Until when the clients of broken streams are expected to be reconnecting.
        self._returning_until = -math.inf
        # When many streams last broke at once, and until when their clients were expected.
        self._scattered_at = self._scattered_until = -math.inf
        self._routes: dict[int, Route] = {}
        # Sessions that an excuse has kept from ending, and those that wait for the roll call.
        self._excused: set[int] = set()
        self._suspects: dict[int, None] = {}
        self._surveyed_at = -math.inf
        self._survey: tuple[PostponedSessions, ...] = ()
        self._end_scheduled = False
        self._under_way: set[asyncio.Future[Outcome]] = set()
        self._timer: asyncio.TimerHandle | None = None
        """Runs if a deadline is due before the next regular check."""

    def term_opened(self, term: int, silent_s: Mapping[int, float]) -> None:
        """Called after applying a LeaderElected: starts all deadlines if it is from this member, else drops them.

        `silent_s`: see `SilenceLedger.close_term`.
        """
        status, now = self._consensus.status, self._loop.time()
        outage = (
            self._term_after_outage > self._opened_term
            or now - self._load.outage_ended_at(now) < OUTAGE_S
        )
        self._opened_term = term
        self._drop()
        if status.role is not Role.LEADER or status.term != term:
            return
        self._term = term
        self._started_at, self._started_for = now, "outage" if outage else "leader_change"
        self._opened_at, self._silent_s = now, {} if outage else silent_s
        any_silent = any(self._silent_s.values())
        self._spared_until = now + RESEND_S if any_silent else now
        self._notes = SilenceNotes(
            term,
            any_silent,
            self._expire,
            lambda: self._consensus.status.applied_index,
            self._load,
            self._measures.journal_sync.last_s,
        )
        self._run(self._adopt_all())

    def _run(self, job: Job) -> None:
        """Adds a job that ends when the deadlines are dropped."""
        if self._notes is not None:
            self._jobs.add(self._while_leading(self._notes, job))

    def _while_leading(self, notes: SilenceNotes, job: Job) -> Job:
        while self._notes is notes and (count := next(job, None)) is not None:
            yield count

    def _recovering(self, job: Job, taken: Iterable[int]) -> Job:
        """Runs a part of a check. If it fails, the next check finds the sessions that were taken from the heap."""
        try:
            yield from job
        except Exception:
            self._checking = False
            self._restore_deadlines([i for i in taken if i not in self._proposed])
            raise

    def _adopt_all(self) -> Job:
        last = 0
        while part := list(islice(self._state.sessions(last), PART_SESSIONS)):
            for session in part:
                self._adopt(session)
            last = part[-1].id
            yield len(part)
        self._silent_s = {}

    def _adopt(self, session: Session) -> None:
        """Starts the deadline of a session of an earlier term, as of the opening of this one, unless it has one."""
        if session.id not in self._deadlines and self._notes is not None:
            silent_s = self._silent_s.get(session.id, 0.0)
            self._notes.add(session.id, silent_s)
            self._start(session, self._opened_at - silent_s)

    def _session(self, session_id: int) -> Session | None:
        """Returns a session, which has a deadline from now on; None if it does not exist."""
        session = self._state.session(session_id)
        if session is not None:
            self._adopt(session)
        return session

    def leadership_changed(self, status: ConsensusStatus) -> None:
        """Drops all deadlines when this member no longer leads in the term in which they were started."""
        now, since = self._loop.time(), self._leaderless_since
        if status.leader is None:
            self._leaderless_since = now if since is None else since
        elif since is not None:
            self._leaderless_since = None
            if now - since >= OUTAGE_S:
                self._term_after_outage = status.term
        if status.role is not Role.LEADER or status.term != self._term:
            self._drop()

    def peer_connected(self) -> None:
        """Called when another member has connected, which may have forgotten the notes of this term."""
        if self._notes is not None:
            self._notes.repeat()

    def _restart_after_outage(self) -> None:
        """Gives all sessions their full TTL if this member has stood still for long, as a new leader would."""
        now = self._loop.time()
        if self._notes is None or self._load.outage_ended_at(now) <= self._started_at:
            return
        self._started_at, self._started_for = now, "outage"
        self._notes.restart()
        self._restarted_at = now
        self._excused.clear()

    def stop(self) -> None:
        """Drops all deadlines, as this member stops."""
        self._drop()

    def state_replaced(self, term: int) -> None:
        """Drops all deadlines: a snapshot of this term has replaced the state, so this member is a follower."""
        self._opened_term = term
        self._drop()

    def _drop(self) -> None:
        self._term = 0
        self._surveyed_at = self._restarted_at = -math.inf
        notes, self._notes = self._notes, None
        if notes is not None:
            notes.stop(self._jobs)
        if self._ending:
            self._jobs.add(self._settle(self._ending))
        self._jobs.free(self._heap, self._deadlines, self._queued, self._attachments)
        self._jobs.free(self._steady, self._lost, self._routes, self._excused)
        self._heap, self._deadlines, self._queued, self._attachments = [], {}, {}, {}
        self._steady, self._lost, self._routes, self._excused = {}, {}, {}, set()
        self._ending, self._suspects, self._silent_s = set(), {}, {}
        self._checking = False
        self._proposed.clear()
        self._groups_due.clear()
        self._under_way.clear()
        self._roll_call.cancel()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._wake_keep_alives()

    def _settle(self, ids: set[int]) -> Job:
        while ids:
            self._policy.settled(self._state, ids.pop())
            yield 1

    def _wake_keep_alives(self) -> None:
        self._settled.set()
        self._settled.clear()

    def _start(self, session: Session, now: float) -> None:
        end = self._deadlines[session.id] = now + session.ttl_ms / 1000
        self._push(session.id, end)

    def _push(self, session_id: int, at: float | None = None) -> None:
        at = self._queued[session_id] = self._end_of(session_id) if at is None else at
        heapq.heappush(self._heap, (at, session_id))

    def _end_of(self, session_id: int, excuses: Excuses | None = None) -> float:
        """Returns when a session ends unless it is renewed. Without `excuses`: the earliest time."""
        session = self._state.session(session_id)
        if session is None:
            return self._deadlines[session_id]
        end = self._deadline_of(session)
        excuse = None if excuses is None else excuses.of(*self._way_of(session, excuses))
        if excuse is not None:
            end += excuse.since(end - session.ttl_ms / 1000)
        if session_id not in self._lost:
            return end
        began_at, grace_s = self._broke_at(session_id), (session.disconnect_grace_ms or 0) / 1000
        if excuse is not None:
            # Many clients take a while to arrive. That must not use up the grace, as they may then have to wait.
            began_at = max(began_at, self._scattered_until - grace_s)
            grace_s += excuse.since(began_at)
        return min(end, began_at + grace_s)

    def _deadline_of(self, session: Session) -> float:
        return max(self._deadlines[session.id], self._restarted_at + session.ttl_ms / 1000)

    def _broke_at(self, session_id: int) -> float:
        """Returns when the disconnect grace of a session began; infinite: it is not running."""
        return max(self._lost.get(session_id, math.inf), self._restarted_at)

    @property
    def _returned_at(self) -> float:
        """No disconnect grace ends before this time."""
        return self._returning_until - RETURNS_FREE * RETURN_S

    def _way_of(self, session: Session, excuses: Excuses) -> tuple[Route, bool]:
        """Returns the route of a session, and whether its client may be on its way to any member."""
        route, ttl_s = self._routes.get(session.id, NO_ROUTE), session.ttl_ms / 1000
        heard_at = self._deadline_of(session) - ttl_s
        if self._notes is not None and self._notes.unheard(session.id):
            heard_at -= ttl_s  # An earlier leader renewed it, up to that much before.
        scattered = self._broke_at(session.id) <= self._scattered_at
        return route, scattered or excuses.moving(route, heard_at)

    def applied(self, applied: Applied) -> None:
        """Takes the sessions that an applied entry opened and ended."""
        if self._notes is None:
            return
        now = self._loop.time()
        # In this order, so that a session whose id was ended and reused within one entry has a deadline.
        for session_id in applied.ended:
            self._deadlines.pop(session_id, None)
            self._queued.pop(session_id, None)
            self._attachments.pop(session_id, None)
            self._steady.pop(session_id, None)
            self._lost.pop(session_id, None)
            self._routes.pop(session_id, None)
            self._excused.discard(session_id)
            self._notes.ended(session_id)
        self._finish_ending(applied.ended)
        openers = {
            outcome.result.session.id: outcome.origin
            for outcome in applied.outcomes
            if isinstance(outcome.result, SessionResult)
        }
        for session in applied.opened:
            if self._state.session(session.id) is not None:
                self._start(session, now)
                self._routes[session.id] = Route(
                    openers.get(session.id, self._member_id), sure=False
                )

    def _finish_ending(self, ids: Iterable[int]) -> None:
        for session_id in ids:
            if session_id in self._ending:
                self._ending.remove(session_id)
                self._proposed.discard(session_id)
                self._policy.settled(self._state, session_id)
        self._wake_keep_alives()

    def check(self) -> None:
        """Proposes the end of sessions whose deadline has passed. Called every `session_check_ms`."""
        if self._notes is None:
            return
        self._restart_after_outage()
        self._notes.write()
        if self._heap and not self._checking and self._loop.time() >= self._spared_until:
            self._checking = True
            reached: list[int] = []
            self._run(self._recovering(self._find_due(reached), reached))

    def _check_again(self) -> None:
        self._timer = None
        self.check()

    def _prune_heap(self) -> Job:
        """Removes outdated entries if they are the majority. With a long TTL, they would pile up until it ends."""
        if len(self._heap) > 2 * len(self._queued) + PART_SESSIONS:
            entries, self._heap = self._heap, []
            while entries:
                at, session_id = entry = entries.pop()
                if self._queued.get(session_id) == at:
                    heapq.heappush(self._heap, entry)
                yield 1

    def _find_due(self, reached: list[int]) -> Job:
        """Takes the sessions from the heap that are due as far as overloads are known, and begins a roll call."""
        yield from self._prune_heap()
        now = self._loop.time()
        while self._heap and self._heap[0][0] <= now:
            if self._first_is_due(now):
                session_id = heapq.heappop(self._heap)[1]
                del self._queued[session_id]
                reached.append(session_id)
            yield 1
        suspects: dict[int, None] = {}
        for part in parts(reached):
            suspects.update(dict.fromkeys(self._still_due(part, now)))
            yield 2 * len(part)
        if suspects:
            self._suspects = suspects
            end_due = self._recovering(self._end_due(suspects, now), suspects)
            self._roll_call.begin(partial(self._end_after_renewals, end_due))
        else:
            yield from self._end_check()

    def _first_is_due(self, moment: float) -> bool:
        """Returns whether the first session of the heap may end by a moment. If not, removes it or moves it back."""
        queued, session_id = self._heap[0]
        if self._queued.get(session_id) != queued or session_id in self._ending:
            heapq.heappop(self._heap)
            return False
        end = self._deadlines[session_id]
        if end <= moment or session_id in self._lost:
            end = self._end_of(session_id)
        if end <= moment:
            return True
        self._queued[session_id] = end
        heapq.heapreplace(self._heap, (end, session_id))
        return False

    def _end_check(self) -> Job:
        """Sets a timer if a session may end before the next check. Moves renewed ones back, so that they need none."""
        next_at = self._loop.time() + self._timing.session_check_ms / 1000
        while self._timer is None and self._heap and (at := self._heap[0][0]) < next_at:
            if self._first_is_due(at):
                at = max(at, self._loop.time() + CHECK_PAUSE_S)
                self._timer = self._loop.call_at(at, self._check_again)
                break
            yield 1
        self._checking = False

    def _still_due(self, ids: list[int], now: float) -> list[int]:
        """Returns those of the sessions that are due in spite of overloads; puts the others back on the heap."""
        due: list[int] = []
        excuses = self._roll_call.excuses() if ids else None
        for session_id in ids:
            if session_id not in self._deadlines or session_id in self._ending:
                continue
            self._steady.pop(session_id, None)
            if (end := self._end_of(session_id, excuses)) > now:
                self._push(session_id, end)
                self._excused.add(session_id)
            else:
                due.append(session_id)
        return due

    def _end_after_renewals(self, job: Job) -> None:
        if self._notes is not None:
            self._renewals.then(partial(self._jobs.add, self._while_leading(self._notes, job)))

    def _end_due(self, suspects: Iterable[int], due_at: float) -> Job:
        """Runs after a roll call: ends the sessions that were due before it began."""
        silent, lost = list[int](), list[int]()
        for part in parts(suspects):
            self._restart_after_outage()
            for session_id in self._still_due(part, due_at):
                self._ending.add(session_id)
                (lost if session_id in self._lost else silent).append(session_id)
            yield 2 * len(part)
        self._suspects = {}
        if silent or lost:
            due = filter(self._ending.__contains__, chain(silent, lost))
            with _policy_may_fail():
                yield from self._policy.judge(self._state, due, self._loop.time())
        for ids, cause in ((silent, Cause.SESSION_EXPIRED), (lost, Cause.CONNECTION_LOST)):
            for group in self._groups(ids):
                self._groups_due.append((group, cause))
                yield len(group)
        if not self._end_scheduled:
            self._end_next()
        yield from self._end_check()

    def _end_next(self) -> None:
        """Ends one group of sessions. The next one follows in a later turn of the loop, while few commands are open."""
        self._end_scheduled = False
        if self._groups_due and len(self._under_way) < UNDER_WAY_MAX:
            group, cause = self._groups_due.popleft()
            # Leaves out sessions that were renewed meanwhile, or ended: a new one may have the same id by now.
            ids = [i for i in group if i in self._ending and i not in self._proposed]
            self._proposed.update(ids)
            self._end(self._term, ids, cause, repeated=False)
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

    def _end(self, term: int, ids: Sequence[int], cause: Cause, repeated: bool) -> None:
        """Proposes the end of sessions. `repeated`: an earlier command for them may still be applied."""
        ids = [session_id for session_id in ids if session_id in self._proposed]
        if not ids or term != self._term:
            return
        inheritance = Inheritance()
        with _policy_may_fail():
            inheritance = self._policy.keep(self._state, ids, cause)
        command = SessionExpire(term, tuple(ids), cause, inheritance.heirs, inheritance.kept)
        try:
            future = self._expire(command)
        except RequestError:
            self._refused(ids, cause, repeated)
        else:
            self._under_way.add(future)
            future.add_done_callback(lambda f: self._ended(term, ids, cause, f, repeated))

    def _refused(self, ids: Sequence[int], cause: Cause, repeated: bool) -> None:
        """Handles a command that is certainly not applied. That says nothing about an earlier one."""
        if repeated:
            pause_s = self._timing.session_check_ms / 1000
            self._loop.call_later(pause_s, self._end, self._term, ids, cause, True)
        else:
            self._restore_deadlines(ids)

    def _ended(
        self,
        term: int,
        ids: Sequence[int],
        cause: Cause,
        future: asyncio.Future[Outcome],
        repeated: bool,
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
            self._finish_ending(ids)
        elif isinstance(error, OutcomeUnknown):
            # It may still be applied, so no keep-alive may be confirmed. Ending the sessions again does no harm.
            self._end(term, ids, cause, repeated=True)
        else:
            self._refused(ids, cause, repeated)
        self._schedule_end_next()

    def _restore_deadlines(self, ids: Sequence[int]) -> None:
        """Restores the deadlines of sessions that were certainly not ended."""
        for session_id in ids:
            if session_id in self._deadlines:
                self._push(session_id)
        self._finish_ending(ids)

    async def keep_alive(
        self, ids: Sequence[int], attachments: Sequence[int], timeout_s: float, member: int = 0
    ) -> tuple[Renewal, ...] | None:
        """As leader: renews sessions; see `node.messages.KeepAlive` for the attachments.

        `member`: the one that received the keep-alives; 0: this one. Returns None if this member does not lead, or
        could not confirm in time that it does.
        """
        term, notes = self._term, self._notes
        if notes is None:
            return None
        deadline = self._loop.time() + timeout_s
        member = member or self._member_id
        # Before any wait, as the other sessions must not expire meanwhile.
        numbers = await self._renew_in_turn(ids, attachments, member, notes)
        if _ENDING in numbers:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    while self._notes is notes and self._any_ending(ids):
                        await self._settled.wait()
            numbers = await self._renew_in_turn(ids, attachments, member, notes)
        if self._notes is not notes or len(numbers) < len(ids) or _ENDING in numbers:
            return None
        if not await notes.retracted(ids, deadline):
            return None
        left = max(0.0, deadline - self._loop.time())
        if await self._consensus.confirm(left) != term or self._term != term:
            return None
        steady = self._steady
        if any(self._state.session(i) is None for i in ids if i not in steady):
            # It may have been opened by an entry that another member has applied, but this one has not yet.
            left = max(0.0, deadline - self._loop.time())
            if not await self._consensus.read_barrier(left) or self._term != term:
                return None
        if self._any_ending(ids):
            return None
        return tuple(
            known.renewal
            if (known := steady.get(i)) is not None and known.renewal.attachment == number
            else self._renewal(i, number, asked == ONLY_LOOK)
            for i, number, asked in zip(ids, numbers, attachments, strict=True)
        )

    def _any_ending(self, ids: Sequence[int]) -> bool:
        return bool(self._proposed) and not self._proposed.isdisjoint(ids)

    async def _renew_in_turn(
        self, ids: Sequence[int], attachments: Sequence[int], member: int, notes: SilenceNotes
    ) -> list[int]:
        numbers: list[int] = []
        renew = self._renew(ids, attachments, member, notes, numbers, self._loop.time())
        self._renewals.add(self._while_leading(notes, renew))
        await self._renewals.finished()
        return numbers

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

    def _renew(
        self,
        ids: Sequence[int],
        attachments: Sequence[int],
        member: int,
        notes: SilenceNotes,
        numbers: list[int],
        queued_at: float,
    ) -> Job:
        """Extends the deadlines of sessions, unless it is too late, and adds their streams' numbers to `numbers`."""
        now = self._loop.time()
        self._load.kept_waiting(queued_at, now)
        if now - queued_at > RENEWAL_WAIT_S_MAX:
            return
        for session_id, number in zip(ids, attachments, strict=True):
            known = self._steady.get(session_id)
            if known is not None and known.renewal.attachment == number and known.member == member:
                self._deadlines[session_id] = now + known.ttl_s
                numbers.append(number)
                continue
            yield 1
            now, session = self._loop.time(), self._session(session_id)
            if session_id in self._proposed:
                numbers.append(_ENDING)
                continue
            if session is None or is_system(session) or number == ONLY_LOOK:
                numbers.append(0)
                continue
            self._deadlines[session_id] = now + session.ttl_ms / 1000
            self._lost.pop(session_id, None)
            self._excused.discard(session_id)
            if session_id in self._ending:
                self._restore_deadlines((session_id,))
            notes.heard(session_id)
            route = self._routes.get(session_id, NO_ROUTE)
            if route.member != member or not route.sure:
                roams_s = ROAMING_TTLS * session.ttl_ms / 1000 if route.sure and number < 0 else 0
                self._routes[session_id] = Route(
                    member, True, now + roams_s if roams_s else -math.inf
                )
            if number >= 0 and (not number or self._attachments.get(session_id) != number):
                self._attachment_count += 1
                # With the term in the upper bits, no number of an earlier leader is used again.
                number = (self._term << 32) + self._attachment_count
                self._attachments[session_id] = number
            if number > 0:
                renewal = Renewal(session.ttl_ms, number, session.ttl_ms)
                self._steady[session_id] = _Steady(member, session.ttl_ms / 1000, renewal)
            else:
                self._steady.pop(session_id, None)
            numbers.append(max(number, 0))
        yield len(ids) // STEADY_PER_SESSION

    def renewed_before(self, member: int, ids: Sequence[int]) -> None:
        """Takes the sessions that an earlier leader renewed through a member."""
        if ids and self._notes is not None:
            self._run(self._take_routes(member, ids, self._notes))

    def _take_routes(self, member: int, ids: Sequence[int], notes: SilenceNotes) -> Job:
        only, several = Route(member, False), Route(member, False, math.inf)
        for session_id in ids:
            # All sessions were adopted by an earlier job.
            if notes.unheard(session_id):
                other = self._routes.get(session_id, NO_ROUTE).member not in (0, member)
                self._routes[session_id] = several if other else only
            yield 1

    def still_attached(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Takes open streams that an earlier leader numbered, so that the end of older ones has no effect."""
        if attachments:
            self._run(self._take_open(attachments))

    def _take_open(self, attachments: Sequence[tuple[int, int]]) -> Job:
        for session_id, number in attachments:
            yield 1
            if number <= self._attachments.get(session_id, 0):
                continue
            if (session := self._session(session_id)) is None:
                continue
            self._attachments[session_id] = number
            self._steady.pop(session_id, None)
            if session_id in self._lost and session_id not in self._ending:
                del self._lost[session_id]
                self._start(session, self._loop.time())

    def connection_lost(self, attachments: Sequence[tuple[int, int]]) -> None:
        """Applies the disconnect grace of sessions whose stream broke, if they have one and no newer stream."""
        if attachments:
            self._run(self._take_broken(attachments, self._loop.time()))

    def _take_broken(self, attachments: Sequence[tuple[int, int]], now: float) -> Job:
        """`now`: when the report arrived."""
        any_lost = False
        for session_id, number in attachments:
            yield 2
            session = self._session(session_id)
            if (
                session is None
                or number < self._attachments.get(session_id, 1)
                or session_id in self._ending
                or self._deadlines[session_id] > now + session.ttl_ms / 1000  # Renewed since.
            ):
                continue
            self._steady.pop(session_id, None)
            self._routes[session_id] = self._routes.get(session_id, NO_ROUTE).unsure()
            if session.disconnect_grace_ms is None:
                continue
            self._attachments[session_id] = number
            deadline = now + session.disconnect_grace_ms / 1000
            if deadline < self._end_of(session_id):
                any_lost = any_lost or session_id not in self._lost
                self._lost[session_id] = now
                self._push(session_id)
        if any_lost:
            returning_until = max(self._returning_until, now) + RETURN_S
            self._returning_until = min(returning_until, now + RETURNS_S_MAX)
            if self._returned_at > now:
                self._scattered_at, self._scattered_until = now, self._returned_at

    def postponements(self) -> tuple[PostponedSessions, ...]:
        """Returns why sessions have not ended that would have without the cluster's own trouble."""
        now = self._loop.time()
        if now - self._surveyed_at >= SURVEY_S:
            counts = defaultdict[tuple[str, int], float](float)
            delays_s = defaultdict[tuple[str, int], float](float)
            for cause, member, delay_s, count in self._postponed(now):
                counts[cause, member] += count
                delays_s[cause, member] = max(delays_s[cause, member], delay_s)
            self._surveyed_at = now
            self._survey = tuple(
                PostponedSessions(cause, member, round(count), delays_s[cause, member])
                for (cause, member), count in sorted(counts.items())
            )
        return self._survey

    def _postponed(self, now: float) -> Iterator[tuple[str, int, float, float]]:
        """Yields the cause, the member and the delay of postponed sessions, and for how many each one stands."""
        if self._notes is None:
            return
        excuses, excused = self._roll_call.excuses(), self._excused
        suspects = self._suspects if self._roll_call.under_way else {}
        waiting = (each for each in _sample(suspects) if each[0] not in excused)
        for session_id, count in chain(_sample(excused), waiting):
            session = self._state.session(session_id)
            if session is None or session_id in self._ending:
                continue
            if (delay_s := now - self._end_of(session_id)) <= 0:
                continue
            if session_id not in excused:
                yield "silent_member", self._roll_call.slowest(), delay_s, count
            elif session_id in self._lost and self._returned_at > now:
                yield "reconnects", 0, delay_s, count
            else:
                heard_at = self._deadline_of(session) - session.ttl_ms / 1000
                member = excuses.cause(*self._way_of(session, excuses), heard_at)
                yield "overload", member, delay_s, count
        # Of these, nobody knows when they were due. Live clients would have renewed them by now.
        for session_id, count in _sample(self._notes.all_unheard()):
            session = self._renewable(session_id)
            if session is None or session_id in excused or session_id in suspects:
                continue
            if self._deadline_of(session) - now < session.ttl_ms / 2000:
                yield self._started_for, 0, 0.0, count


@contextlib.contextmanager
def _policy_may_fail() -> Iterator[None]:
    """Logs an error of the expiry policy, which must not keep sessions from ending."""
    try:
        yield
    except Exception:
        log.exception("could not decide which keys of expired sessions to keep")


def _sample(ids: Collection[int]) -> Iterator[tuple[int, float]]:
    """Yields evenly spaced sessions, each with the number of those that it stands for."""
    some = list(islice(ids, 0, None, max(math.ceil(len(ids) / SURVEY_SESSIONS_MAX), 1)))
    return ((session_id, len(ids) / len(some)) for session_id in some)
