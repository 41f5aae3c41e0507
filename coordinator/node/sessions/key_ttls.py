"""Lets the leader end the sessions that exist only to give keys a TTL (`key_ttl.MARK`), once they own no key.

The leader uses an ordinary `SessionExpire`, which members of all releases apply in the same way. That command is
unconditional, so it would delete a key that a write earlier in the log has just given to the session. Therefore the
command never waits in a queue. It is made at the moment at which it is appended to the log, and it leaves out each
session that an unapplied entry may refer to. A write that comes later in the log fails with `SESSION_NOT_FOUND`.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from itertools import islice

from coordinator.consensus.interface import ConsensusStatus, Role
from coordinator.node.sessions.endings import EXPIRE_IDS_MAX
from coordinator.state.commands import SessionExpire, may_name_session
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, Session
from coordinator.state.results import Applied
from coordinator.work.jobs import TURN_SESSIONS, Job, Jobs, parts
from coordinator_common.key_ttl import MARK

FIRST_KEY_WAIT_S = 10.0
"""How long a session may wait for its first key. A client whose put takes longer opens another session."""
SEARCH_SIZE_BYTES_MAX = 4 * 1024 * 1024
"""The most bytes that are searched for one command, unless the search for a single session already takes more."""


class KeyTtls:
    """Finds the marked sessions that own no key. It does nothing on a member that does not lead."""

    def __init__(self, state: StateMachine, jobs: Jobs, append_soon: Callable[[], None]) -> None:
        """`append_soon` asks for a call of `next_command`."""
        self._state = state
        self._jobs = jobs
        self._append_soon = append_soon
        self._loop = asyncio.get_running_loop()
        self._term = 0
        """The term in which this member leads, or 0 if it does not lead."""
        self._waiting = OrderedDict[int, float]()
        """The time until which each session may wait for its first key, in ascending order."""
        self._due = OrderedDict[int, None]()
        """The sessions that are to end, unless they get a key first."""

    def term_opened(self, term: int, status: ConsensusStatus) -> None:
        """Begins a scan of all sessions if this member was elected. Called after applying `LeaderElected`."""
        self._term = term
        self.leadership_changed(status)
        self._jobs.add(self._scan(term))

    def _scan(self, term: int) -> Job:
        after = 0
        while self._term == term and (part := next(parts(self._state.sessions(after)), None)):
            # The state does not record whether a session has had a key, so its first put may still be on its way.
            self._wait_for_keys(part)
            after = part[-1].id
            yield len(part)

    def leadership_changed(self, status: ConsensusStatus) -> None:
        """Forgets all sessions if this member has stopped leading."""
        if status.role is not Role.LEADER or status.term != self._term:
            self._term = 0
            self._waiting.clear()
            self._due.clear()

    def applied(self, applied: Applied) -> None:
        """Takes note of the sessions that an entry has opened, ended or left without keys."""
        if not self._term:
            return
        for id in applied.ended:
            self._waiting.pop(id, None)
            self._due.pop(id, None)
        self._wait_for_keys(applied.opened)
        self._end_unused(applied.emptied)

    def check(self) -> None:
        """Ends the sessions whose first key has not come in time, and tries again for those that are due."""
        now, late = self._loop.time(), list[int]()
        while self._waiting and len(late) < TURN_SESSIONS:
            if next(iter(self._waiting.values())) > now:
                break
            late.append(self._waiting.popitem(last=False)[0])
        self._end_unused(late)

    def next_command(self, unapplied: Iterable[bytes]) -> SessionExpire | None:
        """Returns a command that ends unused sessions, or None if none can end now.

        `unapplied` has the entries of the log that are not applied yet. The command must directly follow them.
        """
        if not self._due:
            return None
        entries = list(unapplied)
        affordable = SEARCH_SIZE_BYTES_MAX // (1 + sum(map(len, entries)))
        ids = []
        for id in list(islice(self._due, max(1, min(affordable, EXPIRE_IDS_MAX)))):
            if not self._is_unused(id):
                del self._due[id]
                continue
            # The session stays due until its end is applied. Meanwhile, the command itself is an unapplied entry that
            # names the session, so it is not repeated.
            self._due.move_to_end(id)
            if not may_name_session(entries, id):
                ids.append(id)
        return SessionExpire(self._term, tuple(ids), Cause.SESSION_CLOSED) if ids else None

    def _is_unused(self, id: int) -> bool:
        if self._state.session_key_count(id):
            return False
        session = self._state.session(id)
        return session is not None and MARK in session.metadata

    def _wait_for_keys(self, sessions: Sequence[Session]) -> None:
        until = self._loop.time() + FIRST_KEY_WAIT_S
        for session in sessions:
            if self._is_unused(session.id):
                self._waiting.setdefault(session.id, until)

    def _end_unused(self, ids: Sequence[int]) -> None:
        for id in filter(self._is_unused, ids):
            self._due[id] = None
        if self._due:
            self._append_soon()
