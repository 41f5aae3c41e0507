"""When each session ends unless it is renewed, and a heap that finds the next one.

A leader starts the deadlines only after it has applied the `LeaderElected` that opened its term; each session then has
its full TTL again, less the silence that earlier leaders have noted (`silences`).

Time in which a member that a session depends on was overloaded counts neither towards its TTL nor towards its
disconnect grace (`extensions`, `overload_poll`). After an outage, all sessions have their full TTL.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Callable, Collection, Generator, Iterable, Mapping
from itertools import islice

from coordinator.node.health.load import Load
from coordinator.node.sessions.expiry import Silence
from coordinator.node.sessions.extensions import NO_ROUTE, ROAMING_TTLS, Extensions, Route
from coordinator.node.sessions.silences import SilenceNotes
from coordinator.node.sessions.streams import Streams
from coordinator.state.machine import StateMachine
from coordinator.state.model import Session, is_system
from coordinator.work.jobs import PART_SESSIONS, Job, Jobs

OVERDUE_SHARE = 1 / 2
"""A session is overdue after this share of its TTL without a keep-alive. Clients send one after a third."""


class Deadlines:
    """The deadlines of all sessions; empty on a member that does not lead.

    All changes go through its methods, except that `Renewer` moves the `ends` of steady sessions itself, for speed.
    """

    def __init__(
        self,
        state: StateMachine,
        streams: Streams,
        load: Load,
        jobs: Jobs,
        now_ms: Callable[[], int],
    ) -> None:
        """`now_ms` returns the cluster's time."""
        self._now_ms = now_ms
        self._state = state
        self._streams = streams
        self._load = load
        self._jobs = jobs
        self._loop = asyncio.get_running_loop()
        # The term in which this member runs the deadlines; 0: it does not.
        self.term = 0
        self.notes: SilenceNotes | None = None
        # When all deadlines were last started, and why.
        self.started_at = -math.inf
        self.started_for = "leader_change"
        # When the term was opened, and for how long sessions had been silent by then.
        self._opened_at = -math.inf
        self._silent_s: Mapping[int, float] = {}
        # The end of this leader's last outage. No TTL or grace counts from an earlier time.
        self.restarted_at = -math.inf
        # When the TTLs end, unless members were overloaded. Sessions of earlier terms are added by `_adopt`.
        self.ends: dict[int, float] = {}
        # Contains each session with its deadline at some time. When that is reached, the current deadline is checked.
        self._heap: list[tuple[float, int]] = []
        # The valid entry of the heap for each session; others are outdated.
        self._queued: dict[int, float] = {}
        self._routes: dict[int, Route] = {}
        self._extended: set[int] = set()

    def __contains__(self, session_id: int) -> bool:
        return session_id in self.ends

    @property
    def any_queued(self) -> bool:
        """Whether a check may find anything."""
        return bool(self._heap)

    @property
    def extended(self) -> Collection[int]:
        """The sessions that an excuse has kept from ending."""
        return self._extended

    def begin(
        self,
        term: int,
        notes: SilenceNotes,
        silent_s: Mapping[int, float],
        outage: bool,
        now: float,
    ) -> None:
        """Starts all deadlines, as this member has opened its term."""
        self.term, self.notes = term, notes
        self.started_at, self.started_for = now, "outage" if outage else "leader_change"
        self._opened_at, self._silent_s = now, silent_s
        self.run(self._adopt_all())

    def opened(self, session: Session, member: int, now: float) -> None:
        """Starts the deadline of a session that was opened through a member."""
        self._start(session, now)
        self._routes[session.id] = Route(member, sure=False)

    def renewed(self, session: Session, number: int, member: int, now: float) -> int:
        """Takes a keep-alive that a member received; see `Streams.renewed` for the numbers."""
        self.ends[session.id] = now + session.ttl_ms / 1000
        self._extended.discard(session.id)
        route = self._routes.get(session.id, NO_ROUTE)
        if route.member != member or not route.sure:
            roams_s = ROAMING_TTLS * session.ttl_ms / 1000 if route.sure and number < 0 else 0
            self._routes[session.id] = Route(member, True, now + roams_s if roams_s else -math.inf)
        return self._streams.renewed(session, number, member, self.term)

    def renewed_before(self, member: int, ids: Iterable[int]) -> Job:
        """Takes the sessions that an earlier leader renewed through a member."""
        only, several = Route(member, False), Route(member, False, math.inf)
        for session_id in ids:
            # All sessions were adopted by an earlier job.
            if self.notes is not None and self.notes.unheard(session_id):
                other = self._routes.get(session_id, NO_ROUTE).member not in (0, member)
                self._routes[session_id] = several if other else only
            yield 1

    def attached(self, streams: Iterable[tuple[int, int]], ending: Collection[int]) -> Job:
        """Takes sessions with the numbers of open streams. It is too late to stop the grace of those in `ending`."""
        for session_id, number in streams:
            yield 1
            if number <= self._streams.number_of(session_id):
                continue
            if (session := self.session(session_id)) is None:
                continue
            self._streams.attached(session_id, number)
            if session_id not in ending and self._streams.stop_grace(session_id):
                self._start(session, self._loop.time())

    def broke(self, streams: Iterable[tuple[int, int]], ending: Collection[int], now: float) -> Job:
        """The same for the broken stream of one client. `now`: when the report arrived."""
        any_lost = False
        for session_id, number in streams:
            yield 2
            session = self.session(session_id)
            if (
                session is None
                or number < max(self._streams.number_of(session_id), 1)
                or session_id in ending
                or self.ends[session_id] > now + session.ttl_ms / 1000  # Renewed since.
            ):
                continue
            self._routes[session_id] = self._routes.get(session_id, NO_ROUTE).unsure()
            if session.disconnect_grace_ms is None:
                self._streams.unsettle(session_id)
                continue
            self._streams.attached(session_id, number)
            if now + session.disconnect_grace_ms / 1000 < self.end_of(session_id):
                any_lost |= self._streams.start_grace(session_id, now)
                self.push(session_id)
        if any_lost:
            self._streams.expect_return(now)

    def ended(self, session_id: int) -> None:
        """Forgets a session."""
        self.ends.pop(session_id, None)
        self._queued.pop(session_id, None)
        self._routes.pop(session_id, None)
        self._extended.discard(session_id)
        self._streams.ended(session_id)
        if self.notes is not None:
            self.notes.ended(session_id)

    def drop(self) -> None:
        """Forgets all sessions, and ends the jobs of this term."""
        self.term = 0
        self.restarted_at = -math.inf
        notes, self.notes = self.notes, None
        if notes is not None:
            notes.stop(self._jobs)
        self._jobs.free(self._heap, self.ends, self._queued, self._routes, self._extended)
        self._heap, self.ends, self._queued = [], {}, {}
        self._routes, self._extended, self._silent_s = {}, set(), {}
        self._streams.drop()

    def run(self, job: Job) -> None:
        """Adds a job that ends when the deadlines are dropped."""
        if self.notes is not None:
            self._jobs.add(self.while_leading(self.notes, job))

    def while_leading(self, notes: SilenceNotes, job: Job) -> Job:
        """Returns a job that ends when the term of these notes does."""
        while self.notes is notes and (count := next(job, None)) is not None:
            yield count

    def _adopt_all(self) -> Job:
        """Starts the deadlines of all sessions of earlier terms."""
        last = 0
        while part := list(islice(self._state.sessions(last), PART_SESSIONS)):
            for session in part:
                self._adopt(session)
            last = part[-1].id
            yield len(part)
        self._silent_s = {}

    def _adopt(self, session: Session) -> None:
        """Starts the deadline of a session of an earlier term, as of the opening of this one, unless it has one."""
        if session.id not in self.ends and self.notes is not None:
            silent_s = self._silent_s.get(session.id, 0.0)
            self.notes.add(session.id, silent_s)
            self._start(session, self._opened_at - silent_s)

    def session(self, session_id: int) -> Session | None:
        """Returns a session, which has a deadline from now on; None if it does not exist."""
        session = self._state.session(session_id)
        if session is not None:
            self._adopt(session)
        return session

    def renewable(self, session_id: int) -> Session | None:
        """Returns a session; None if it does not exist or belongs to the cluster, so that no client can renew it."""
        session = self._state.session(session_id)
        return None if session is None or is_system(session) else session

    def restart_after_outage(self) -> None:
        """Gives all sessions their full TTL if this member has stood still for long, as a new leader would."""
        now = self._loop.time()
        if self.notes is None or self._load.outage_ended_at(now) <= self.started_at:
            return
        self.started_at, self.started_for = now, "outage"
        self.notes.restart()
        self.restarted_at = now
        self._extended.clear()

    def _start(self, session: Session, now: float) -> None:
        """Starts the TTL of a session."""
        end = self.ends[session.id] = now + session.ttl_ms / 1000
        self.push(session.id, end)

    def push(self, session_id: int, at: float | None = None) -> None:
        """Has a session checked at a time; by default the earliest at which it may end."""
        at = self._queued[session_id] = self.end_of(session_id) if at is None else at
        heapq.heappush(self._heap, (at, session_id))

    def end_of(self, session_id: int, extensions: Extensions | None = None) -> float:
        """Returns when a session ends unless it is renewed. Without `extensions`: the earliest time."""
        session = self._state.session(session_id)
        if session is None:
            return self.ends[session_id]
        end = self.deadline_of(session)
        extension = None if extensions is None else extensions.of(*self.way_of(session, extensions))
        if extension is not None:
            end += extension.since(end - session.ttl_ms / 1000)
        if not self._streams.is_lost(session_id):
            return end
        began_at, grace_s = self._broke_at(session_id), (session.disconnect_grace_ms or 0) / 1000
        if extension is not None:
            # Many clients take a while to arrive. That must not use up the grace, as they may then have to wait.
            began_at = max(began_at, self._streams.scattered_until - grace_s)
            grace_s += extension.since(began_at)
        return min(end, began_at + grace_s)

    def heard_at(self, session: Session) -> float:
        """Returns when a session was last renewed, as far as this leader knows."""
        return self.ends[session.id] - session.ttl_ms / 1000

    def overdue(self, session_id: int) -> Silence | None:
        """Returns the silence of a session whose grace is running, or that has missed a keep-alive; else None."""
        session = self.renewable(session_id)
        if session is None or self.notes is None or session_id not in self.ends:
            return None
        now, ttl_s = self._loop.time(), session.ttl_ms / 1000
        broke_at = self._streams.broke_at(session_id)
        overdue_at = self.deadline_of(session) - (1 - OVERDUE_SHARE) * ttl_s
        if broke_at is not None and broke_at < overdue_at:
            contact_at = overdue_at = broke_at
        elif overdue_at > now:
            return None
        else:
            # An earlier leader may have renewed it long before this one started its TTL.
            contact_at = self.heard_at(session) - ttl_s * self.notes.unheard(session_id)
        base_ms = self._now_ms() - 1000 * now
        contact_ms, overdue_ms = (round(base_ms + 1000 * at) for at in (contact_at, overdue_at))
        return Silence(contact_ms, overdue_ms, session.ttl_ms)

    def deadline_of(self, session: Session) -> float:
        """Returns when the TTL of a session ends, unless members were overloaded."""
        return max(self.ends[session.id], self.restarted_at + session.ttl_ms / 1000)

    def _broke_at(self, session_id: int) -> float:
        """Returns when the disconnect grace of a session began; infinite: it is not running."""
        broke_at = self._streams.broke_at(session_id)
        return math.inf if broke_at is None else max(broke_at, self.restarted_at)

    def way_of(self, session: Session, extensions: Extensions) -> tuple[Route, bool]:
        """Returns the route of a session, and whether its client may be on its way to any member."""
        route, ttl_s = self._routes.get(session.id, NO_ROUTE), session.ttl_ms / 1000
        heard_at = self.deadline_of(session) - ttl_s
        if self.notes is not None and self.notes.unheard(session.id):
            heard_at -= ttl_s  # An earlier leader renewed it, up to that much before.
        scattered = self._streams.scattered_since(self._broke_at(session.id))
        return route, scattered or extensions.moving(route, heard_at)

    def take_due(self, taken: list[int], ending: Collection[int]) -> Generator[int, None, float]:
        """A job that moves the sessions to `taken` that are due unless they are excused; returns as of when."""
        yield from self._prune_heap()
        now = self._loop.time()
        while self._heap and self._heap[0][0] <= now:
            if self._first_is_due(now, ending):
                session_id = heapq.heappop(self._heap)[1]
                del self._queued[session_id]
                taken.append(session_id)
            yield 1
        return now

    def postpone(self, session_id: int, extensions: Extensions | None, now: float) -> bool:
        """Puts a session that was taken back on the heap, unless it is due in spite of overloads; returns if it did."""
        self._streams.unsettle(session_id)
        if (end := self.end_of(session_id, extensions)) <= now:
            return False
        self.push(session_id, end)
        self._extended.add(session_id)
        return True

    def next_due(self, before: float, ending: Collection[int]) -> Generator[int, None, float]:
        """A job that returns when the next session may end, or `before` if that is earlier."""
        while self._heap and (at := self._heap[0][0]) < before:
            if self._first_is_due(at, ending):
                return at
            yield 1
        return before

    def _prune_heap(self) -> Job:
        """Removes outdated entries if they are the majority. With a long TTL, they would pile up until it ends."""
        if len(self._heap) > 2 * len(self._queued) + PART_SESSIONS:
            entries, self._heap = self._heap, []
            while entries:
                at, session_id = entry = entries.pop()
                if self._queued.get(session_id) == at:
                    heapq.heappush(self._heap, entry)
                yield 1

    def _first_is_due(self, moment: float, ending: Collection[int]) -> bool:
        """Returns whether the first session of the heap may end by a moment. If not, removes it or moves it back."""
        queued, session_id = self._heap[0]
        if self._queued.get(session_id) != queued or session_id in ending:
            heapq.heappop(self._heap)
            return False
        end = self.ends[session_id]
        if end <= moment or self._streams.is_lost(session_id):
            end = self.end_of(session_id)
        if end <= moment:
            return True
        self._queued[session_id] = end
        heapq.heapreplace(self._heap, (end, session_id))
        return False
