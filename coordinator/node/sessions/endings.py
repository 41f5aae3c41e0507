"""Proposes the `SessionExpire` commands that end expired sessions.

The command carries the leader's term, and has no effect in a later term. A session is *due* once the leader has found
that its deadline has passed. Until the command is proposed, a keep-alive still renews a session that is due. From then
on, keep-alives of the command's sessions wait for its outcome.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain

import structlog
from msgspec.structs import replace

from coordinator.errors import OutcomeUnknown, RequestError
from coordinator.metrics.measures import Measures
from coordinator.node.sessions.deadlines import Deadlines
from coordinator.node.sessions.policy import ExpiryPolicy, Inheritance
from coordinator.settings.core import Timing
from coordinator.state.commands import Explanation, SessionExpire
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, is_system
from coordinator.state.results import Outcome
from coordinator.work.jobs import Job, Jobs
from coordinator_common.key_ttl import MARK

EXPIRE_IDS_MAX = 100
"""The most sessions that one command ends, so that no entry takes long to apply."""

EXPIRE_KEYS_MAX = 1_000
"""The most keys that the sessions of one command own. A session with more is ended by a command of its own."""

UNDER_WAY_MAX = 2
"""The most `SessionExpire` commands in flight.

With two, the next command is replicated while the previous one is applied and its deletions are sent to watchers.
"""

CAUSES = {Cause.SESSION_EXPIRED: "silent", Cause.CONNECTION_LOST: "connection_lost"}
"""The label in the metrics for each cause of expiry."""
UNATTENDED = "unattended"
"""The label instead for sessions that no client is meant to keep alive. Their expiry is no sign of a fault."""

log = structlog.get_logger()


class Endings:
    """Tracks each session from the moment it is found due until it has ended or is renewed."""

    def __init__(
        self,
        state: StateMachine,
        timing: Timing,
        expire: Callable[[SessionExpire], asyncio.Future[Outcome]],
        policy: ExpiryPolicy,
        explain: Callable[[Sequence[int]], tuple[Explanation, ...]],
        deadlines: Deadlines,
        jobs: Jobs,
        measures: Measures,
    ) -> None:
        self._state = state
        self._timing = timing
        self._expire = expire
        self._policy = policy
        self._explain = explain
        self._deadlines = deadlines
        self._jobs = jobs
        self._measures = measures
        self._loop = asyncio.get_running_loop()
        # `due` has the sessions that were found due. `proposed` is the subset for which a command was proposed.
        self.due: set[int] = set()
        self.proposed: set[int] = set()
        self.settled = asyncio.Event()
        # Groups of sessions in `due` for which no command was proposed yet.
        self._groups_due: deque[tuple[list[int], Cause]] = deque()
        self._end_scheduled = False
        self._under_way: set[asyncio.Future[Outcome]] = set()

    def drop(self) -> None:
        """Ends no more sessions, as this member has stopped leading."""
        if self.due:
            self._jobs.add(self._settle(self.due))
        self.due = set()
        self.proposed.clear()
        self._groups_due.clear()
        self._under_way.clear()
        self._wake_keep_alives()

    def _settle(self, ids: set[int]) -> Job:
        while ids:
            self._policy.settled(self._state, ids.pop())
            yield 1

    def _wake_keep_alives(self) -> None:
        self.settled.set()
        self.settled.clear()

    def any_proposed(self, ids: Sequence[int]) -> bool:
        """Returns whether a proposed command, whose outcome is still open, may end any of these sessions."""
        return bool(self.proposed) and not self.proposed.isdisjoint(ids)

    def finish(self, ids: Iterable[int]) -> None:
        """Stops tracking sessions that have ended or do not expire after all, and wakes the waiting keep-alives."""
        for session_id in ids:
            if session_id in self.due:
                self.due.remove(session_id)
                self.proposed.discard(session_id)
                self._policy.settled(self._state, session_id)
        self._wake_keep_alives()

    def end(self, silent: list[int], lost: list[int]) -> Job:
        """A job (a generator that works in small steps) that ends sessions in `due`.

        `silent` lists the sessions whose TTL is over. `lost` lists the sessions whose keep-alive stream broke, and was
        not replaced within their disconnect grace period.
        """
        if silent or lost:
            due = filter(self.due.__contains__, chain(silent, lost))
            with _policy_may_fail():
                yield from self._policy.judge(
                    self._state, due, self._loop.time(), self._deadlines.overdue
                )
        for ids, cause in ((silent, Cause.SESSION_EXPIRED), (lost, Cause.CONNECTION_LOST)):
            for group in self._groups(ids):
                self._groups_due.append((group, cause))
                yield len(group)
        if not self._end_scheduled:
            self._end_next()

    def _end_next(self) -> None:
        """Proposes to end one group of sessions, unless too many commands are in flight. Schedules the next group."""
        self._end_scheduled = False
        if self._groups_due and len(self._under_way) < UNDER_WAY_MAX:
            group, cause = self._groups_due.popleft()
            # Leaves out the sessions that were renewed or have ended meanwhile. A new session may have reused the id of
            # an ended session.
            ids = [i for i in group if i in self.due and i not in self.proposed]
            self.proposed.update(ids)
            self._end(self._deadlines.term, ids, cause, repeated=False)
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
        """Proposes `SessionExpire`. If `repeated`, an earlier command for these sessions may still be applied."""
        ids = [session_id for session_id in ids if session_id in self.proposed]
        if not ids or term != self._deadlines.term:
            return
        inheritance = Inheritance()
        with _policy_may_fail():
            inheritance = self._policy.keep(self._state, ids, cause)
        command = SessionExpire(term, tuple(ids), cause, inheritance.successors, inheritance.kept)
        try:
            future = self._propose_explained(command) or self._expire(command)
        except RequestError:
            self._refused(ids, cause, repeated)
        else:
            self._under_way.add(future)
            # The sessions are gone when the outcome arrives, so their labels are chosen now.
            labels = [self._label(session_id, cause) for session_id in ids]
            future.add_done_callback(lambda f: self._ended(term, ids, cause, labels, f, repeated))

    def _label(self, session_id: int, cause: Cause) -> str:
        """Returns the label under which the metrics count the expiry of a session."""
        session = self._state.session(session_id)
        if session is not None and (MARK in session.metadata or is_system(session)):
            return UNATTENDED
        return CAUSES[cause]

    def _propose_explained(self, command: SessionExpire) -> asyncio.Future[Outcome] | None:
        """Proposes a command with explanations, for operators, of why its sessions expired.

        Returns None if that fails. The caller then proposes the command without explanations.
        """
        try:
            explained = replace(command, explanations=self._explain(command.ids))
        except Exception:
            log.exception("could not explain expiries")
            return None
        try:
            return self._expire(explained)
        except RequestError:
            # Without explanations, the command is much smaller, and may fit the limits.
            return None

    def _refused(self, ids: Sequence[int], cause: Cause, repeated: bool) -> None:
        """Handles a refused proposal.

        If an earlier command for these sessions may still be applied, the proposal is repeated. Otherwise the sessions'
        deadlines are restored.
        """
        if repeated:
            pause_s = self._timing.session_check_ms / 1000
            self._loop.call_later(pause_s, self._end, self._deadlines.term, ids, cause, True)
        else:
            self.restore(ids)

    def _ended(
        self,
        term: int,
        ids: Sequence[int],
        cause: Cause,
        labels: Sequence[str],
        future: asyncio.Future[Outcome],
        repeated: bool,
    ) -> None:
        """Handles the outcome of the command that ends these sessions."""
        self._under_way.discard(future)
        if future.cancelled():
            return
        error = future.exception()
        if self._deadlines.term != term:
            return  # This member has stopped leading in that term.
        if error is None:
            for label in labels:
                self._measures.sessions_expired[label] += 1
            self.finish(ids)
        elif isinstance(error, OutcomeUnknown):
            # The command may still be applied, so no keep-alive may be confirmed. Proposing it again does no harm.
            self._end(term, ids, cause, repeated=True)
        else:
            self._refused(ids, cause, repeated)
        self._schedule_end_next()

    def restore(self, ids: Sequence[int]) -> None:
        """Restores the deadlines of sessions that were certainly not ended."""
        for session_id in ids:
            if session_id in self._deadlines:
                self._deadlines.push(session_id)
        self.finish(ids)


@contextlib.contextmanager
def _policy_may_fail() -> Iterator[None]:
    """Logs and suppresses an error of the `ExpiryPolicy`, as such an error must not keep sessions from ending."""
    try:
        yield
    except Exception:
        log.exception("could not decide which keys of expired sessions to keep")
