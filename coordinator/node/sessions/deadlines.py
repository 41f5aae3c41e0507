"""When each session ends unless it is renewed, and a heap that finds the next one.

A leader starts the deadlines only after it has applied the `LeaderElected` that opened its term; each session then has
its full TTL again, less the silence that earlier leaders have noted (`silences`).

Time in which a member that a session depends on was overloaded counts neither towards its TTL nor towards its
disconnect grace (`excuses`, `roll_call`). After an outage, all sessions have their full TTL.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Collection, Mapping
from itertools import islice

from coordinator.node.health.load import Load
from coordinator.node.sessions.excuses import NO_ROUTE, Excuses, Route
from coordinator.node.sessions.silences import SilenceNotes
from coordinator.node.sessions.streams import Streams
from coordinator.state.machine import StateMachine
from coordinator.state.model import Session, is_system
from coordinator.work.jobs import PART_SESSIONS, Job, Jobs


class Deadlines:
    """The deadlines of all sessions; empty on a member that does not lead."""

    def __init__(self, state: StateMachine, streams: Streams, load: Load, jobs: Jobs) -> None:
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
        self.heap: list[tuple[float, int]] = []
        # The valid entry of the heap for each session; others are outdated.
        self.queued: dict[int, float] = {}
        self.routes: dict[int, Route] = {}
        # Sessions that an excuse has kept from ending.
        self.excused: set[int] = set()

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
        self.run(self.adopt_all())

    def ended(self, session_id: int) -> None:
        """Forgets a session."""
        self.ends.pop(session_id, None)
        self.queued.pop(session_id, None)
        self.routes.pop(session_id, None)
        self.excused.discard(session_id)

    def drop(self) -> None:
        """Forgets all sessions, and ends the jobs of this term."""
        self.term = 0
        self.restarted_at = -math.inf
        notes, self.notes = self.notes, None
        if notes is not None:
            notes.stop(self._jobs)
        self._jobs.free(self.heap, self.ends, self.queued, self.routes, self.excused)
        self.heap, self.ends, self.queued = [], {}, {}
        self.routes, self.excused, self._silent_s = {}, set(), {}

    def run(self, job: Job) -> None:
        """Adds a job that ends when the deadlines are dropped."""
        if self.notes is not None:
            self._jobs.add(self.while_leading(self.notes, job))

    def while_leading(self, notes: SilenceNotes, job: Job) -> Job:
        """Returns a job that ends when the term of these notes does."""
        while self.notes is notes and (count := next(job, None)) is not None:
            yield count

    def adopt_all(self) -> Job:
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
            self.start(session, self._opened_at - silent_s)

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
        self.excused.clear()

    def start(self, session: Session, now: float) -> None:
        """Starts the TTL of a session."""
        end = self.ends[session.id] = now + session.ttl_ms / 1000
        self.push(session.id, end)

    def push(self, session_id: int, at: float | None = None) -> None:
        """Has a session checked at a time; by default the earliest at which it may end."""
        at = self.queued[session_id] = self.end_of(session_id) if at is None else at
        heapq.heappush(self.heap, (at, session_id))

    def end_of(self, session_id: int, excuses: Excuses | None = None) -> float:
        """Returns when a session ends unless it is renewed. Without `excuses`: the earliest time."""
        session = self._state.session(session_id)
        if session is None:
            return self.ends[session_id]
        end = self.deadline_of(session)
        excuse = None if excuses is None else excuses.of(*self.way_of(session, excuses))
        if excuse is not None:
            end += excuse.since(end - session.ttl_ms / 1000)
        if session_id not in self._streams.lost:
            return end
        began_at, grace_s = self._broke_at(session_id), (session.disconnect_grace_ms or 0) / 1000
        if excuse is not None:
            # Many clients take a while to arrive. That must not use up the grace, as they may then have to wait.
            began_at = max(began_at, self._streams.scattered_until - grace_s)
            grace_s += excuse.since(began_at)
        return min(end, began_at + grace_s)

    def deadline_of(self, session: Session) -> float:
        """Returns when the TTL of a session ends, unless members were overloaded."""
        return max(self.ends[session.id], self.restarted_at + session.ttl_ms / 1000)

    def _broke_at(self, session_id: int) -> float:
        """Returns when the disconnect grace of a session began; infinite: it is not running."""
        return max(self._streams.lost.get(session_id, math.inf), self.restarted_at)

    def way_of(self, session: Session, excuses: Excuses) -> tuple[Route, bool]:
        """Returns the route of a session, and whether its client may be on its way to any member."""
        route, ttl_s = self.routes.get(session.id, NO_ROUTE), session.ttl_ms / 1000
        heard_at = self.deadline_of(session) - ttl_s
        if self.notes is not None and self.notes.unheard(session.id):
            heard_at -= ttl_s  # An earlier leader renewed it, up to that much before.
        scattered = self._broke_at(session.id) <= self._streams.scattered_at
        return route, scattered or excuses.moving(route, heard_at)

    def prune_heap(self) -> Job:
        """Removes outdated entries if they are the majority. With a long TTL, they would pile up until it ends."""
        if len(self.heap) > 2 * len(self.queued) + PART_SESSIONS:
            entries, self.heap = self.heap, []
            while entries:
                at, session_id = entry = entries.pop()
                if self.queued.get(session_id) == at:
                    heapq.heappush(self.heap, entry)
                yield 1

    def first_is_due(self, moment: float, ending: Collection[int]) -> bool:
        """Returns whether the first session of the heap may end by a moment. If not, removes it or moves it back."""
        queued, session_id = self.heap[0]
        if self.queued.get(session_id) != queued or session_id in ending:
            heapq.heappop(self.heap)
            return False
        end = self.ends[session_id]
        if end <= moment or session_id in self._streams.lost:
            end = self.end_of(session_id)
        if end <= moment:
            return True
        self.queued[session_id] = end
        heapq.heapreplace(self.heap, (end, session_id))
        return False
