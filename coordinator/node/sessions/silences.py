"""Tells the next leader how long sessions have been silent, so that frequent elections can't keep them alive.

A session is silent while no keep-alive arrives for it. A leader does not know when its predecessor last renewed a
session, but it knows which sessions it has not renewed itself. It declares these sessions silent in a *note*, which is
an entry in the Raft log. Further notes say how much time has passed on the leader's *clock*, which starts at 0 with its
term. The next leader deducts that silence from their TTLs.

A keep-alive of a declared session is answered only after a note in the log says that the session was *heard*, so that
no later leader deducts its silence. This delay occurs at most once for each session and term. Once all sessions have
been heard, no more notes are written.

The notes are not part of the state. A member that has loaded a snapshot lacks the earlier notes, and would give those
sessions their full TTL if it became leader. So the leader repeats its declarations when a member connects.

For example, a session has a TTL of 10 s, and its client sends the last keep-alive at 0 s:

     2.0 s  A is elected. It can't know of that keep-alive, so the TTL runs until 12.0 s.
     2.1 s  A declares the session: silent since 0 on its clock, which began with the term.
     7.5 s  A's last note says that its clock reads 5.5 s.
     8.0 s  A fails. The 0.5 s since the note are forgotten.
     9.0 s  B is elected, and deducts 5.5 s: the session ends at 13.5 s, not at 19.0 s.

Had a keep-alive reached A at 7.0 s, A would have noted "heard" before it answered, and B would wait until 19.0 s.
"""

import asyncio
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import islice

from coordinator.errors import RequestError
from coordinator.node.health.load import Overloads, Period
from coordinator.state.commands import SessionExpire, Silences
from coordinator.state.machine import StateMachine
from coordinator.state.results import Applied, Outcome
from coordinator.thresholds import OUTAGE_S
from coordinator.work.jobs import Jobs

DECLARED_IDS_MAX = 2_000
HEARD_IDS_MAX = 5_000
"""The maximum numbers of sessions that one note declares silent, and that it reports as heard."""
DECLARED_BESIDE_HEARD_MAX = 250
"""The most sessions that a note declares silent if it also reports sessions as heard.

Keep-alives wait for such a note, so it is kept small. Most of the remaining sessions will soon be heard anyway.
"""

NOTE_PAUSE_S = 0.1
NOTE_PAUSE_SHARE = 1 / 8
NOTE_PAUSE_S_MAX = 30.0
"""These three constants determine the time between two notes.

The time is `NOTE_PAUSE_SHARE` of the term's length so far, but at least `NOTE_PAUSE_S` and at most `NOTE_PAUSE_S_MAX`.
The next leader does not learn of the silence since the last note.
"""

FIRST_NOTE_SYNCS = 3
"""The delay of a term's first note, as a multiple of the duration of a disk sync.

The delay lets live sessions be heard before they are declared silent. Otherwise their keep-alives would wait for two
commits: the declaration, and the note that they were heard. On a slow disk, that is too long after an election that has
used up much of their TTL.
"""

COUNTED_SHARE_MIN = 0.1
"""The minimum rate of the leader's clock, as a share of real time.

Time in which the leader lags (can't keep up with its clients) or waits for returning clients (`disruptions`) does not
count as silence. The minimum rate ensures that silence still grows if that is the case all the time.
"""


class _SilentSeconds(Mapping[int, float]):
    """For how long each session had been silent at a reading of the leader's clock."""

    def __init__(self, silent_from_ms: dict[int, int], clock_ms: int) -> None:
        self._silent_from_ms = silent_from_ms
        self._clock_ms = clock_ms

    def __getitem__(self, session_id: int) -> float:
        return (self._clock_ms - self._silent_from_ms[session_id]) / 1000

    def __iter__(self) -> Iterator[int]:
        return iter(self._silent_from_ms)

    def __len__(self) -> int:
        return len(self._silent_from_ms)


class SilenceLedger:
    """Collects the notes about silent sessions from the applied entries. Every member has a ledger."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state
        self._clock_ms = 0
        self._silent_from_ms: dict[int, int] = {}
        """For each silent session, the reading of the leader's clock at which its silence began."""
        self._opened_at: dict[int, int] = {}
        """For each session that was opened in this term, the index of the entry that opened it."""
        self._loaded_at = 0
        """The index of the snapshot that was loaded last."""

    def applied(self, index: int, applied: Applied) -> None:
        """Takes the notes of an entry, and the sessions that it opened and ended."""
        for session in applied.opened:
            self._opened_at[session.id] = index
        for session_id in applied.ended:
            self._silent_from_ms.pop(session_id, None)
            if self._state.session(session_id) is None:
                self._opened_at.pop(session_id, None)
        for note in applied.silences:
            self._clock_ms = note.clock_ms
            for session_id, from_ms in note.silent:
                # A session that was opened after the note was made is not the session that the leader meant: it only
                # reuses the id.
                meant = self._opened_at.get(session_id, self._loaded_at) <= note.index
                if meant and self._state.session(session_id) is not None:
                    self._silent_from_ms[session_id] = from_ms
            for session_id in note.heard:
                self._silent_from_ms.pop(session_id, None)

    def close_term(self) -> Mapping[int, float]:
        """Returns each session's silence in seconds at the end of a term, and clears the ledger.

        The ledger must be cleared because the next leader may renew the sessions without writing any notes.
        """
        silent_from_ms, self._silent_from_ms, self._opened_at = self._silent_from_ms, {}, {}
        return _SilentSeconds(silent_from_ms, self._clock_ms)

    def state_replaced(self, index: int) -> None:
        """Forgets everything, as the entries that the snapshot replaces may say that sessions were heard."""
        self.close_term()
        self._loaded_at = index


class SilenceNotes:
    """Writes the notes of one term, on its leader."""

    def __init__(
        self,
        term: int,
        any_silent: bool,
        propose: Callable[[SessionExpire], asyncio.Future[Outcome]],
        applied_index: Callable[[], int],
        excused: Callable[[float], Iterable[Period]],
        sync_s: float = 0.0,
    ) -> None:
        """`any_silent` is whether earlier leaders have noted silence. If so, the first note is written without delay.

        `excused` takes the present time, and returns the recent periods that don't count as silence.
        `sync_s` is how long a sync of the journal takes.
        """
        self._term = term
        self._propose = propose
        self._applied_index = applied_index
        self._excused = excused
        self._loop = asyncio.get_running_loop()
        self._began_at = self._read_at = self._loop.time()
        self._clock_s = 0.0
        self._restarted_ms: int | None = None
        """The clock's reading after this leader's last outage (a long pause). Earlier silence does not count."""
        self._unheard: dict[int, int] = {}
        """The sessions that were not renewed in this term, with the clock's reading when their silence began."""
        self._to_declare: set[int] = set()
        self._declared: set[int] = set()
        """The sessions that the log may list as silent."""
        self._to_retract: set[int] = set()
        """The sessions that were declared silent and have been heard since. A note must still report them as heard."""
        pause_s = min(max(FIRST_NOTE_SYNCS * sync_s, NOTE_PAUSE_S), OUTAGE_S)
        self._due_at = self._began_at + (0 if any_silent else pause_s)
        self._writing = self._stopped = False
        self._progressed = asyncio.Event()

    def add(self, session_id: int, silent_s: float) -> None:
        """Adds a session from an earlier term. `silent_s` is how long it had been silent before this term."""
        self._unheard[session_id] = -int(1000 * silent_s)
        self._to_declare.add(session_id)

    def stop(self, jobs: Jobs) -> None:
        """Writes no more notes."""
        self._stopped = True
        self._progressed.set()
        jobs.free(self._unheard, self._to_declare, self._declared)
        self._unheard, self._to_declare, self._declared = {}, set(), set()

    def unheard(self, session_id: int) -> bool:
        """Returns whether a session is from an earlier term, and was not renewed in this one."""
        return session_id in self._unheard

    def all_unheard(self) -> Collection[int]:
        """Returns all sessions from earlier terms that were not renewed in this term."""
        return self._unheard

    def heard(self, session_id: int) -> None:
        """Called when a keep-alive of a session arrives."""
        if self._unheard.pop(session_id, None) is not None:
            self._to_declare.discard(session_id)
            if session_id in self._declared:
                self._to_retract.add(session_id)

    def ended(self, session_id: int) -> None:
        """Forgets a session."""
        self._unheard.pop(session_id, None)
        for ids in (self._to_declare, self._declared, self._to_retract):
            ids.discard(session_id)

    async def retracted(self, ids: Iterable[int], deadline: float) -> bool:
        """Waits until the log says that these sessions were heard, if it had declared them silent.

        Returns False if the deadline passes or the term ends first.
        """
        try:
            while self._to_retract and not self._to_retract.isdisjoint(ids):
                if self._stopped:
                    return False
                self.write()
                async with asyncio.timeout_at(deadline):
                    await self._progressed.wait()
        except TimeoutError:
            return False
        return True

    def restart(self) -> None:
        """Resets the silence of all sessions to zero, after an outage of this leader."""
        self._restarted_ms = self._read_clock_ms()
        self.repeat()

    def repeat(self) -> None:
        """Declares all silent sessions again."""
        self._to_declare = set(self._unheard)
        self._due_at = min(self._due_at, self._loop.time() + NOTE_PAUSE_S)

    def _read_clock_ms(self) -> int:
        now = self._loop.time()
        passed_s = now - self._read_at
        behind_s = Overloads(self._excused(now), now).since(self._read_at)
        self._clock_s += max(passed_s - behind_s, COUNTED_SHARE_MIN * passed_s)
        self._read_at = now
        return math.floor(1000 * self._clock_s)

    def write(self) -> None:
        """Proposes a note if one is due.

        Notes can't overtake each other, as a leader's proposals enter its log in order.
        """
        now = self._loop.time()
        due = bool(self._unheard) and now >= self._due_at
        if self._writing or self._stopped or not (due or self._to_retract):
            return
        count = DECLARED_BESIDE_HEARD_MAX if self._to_retract else DECLARED_IDS_MAX
        silent = tuple(
            (id, self._unheard[id] if self._restarted_ms is None else self._restarted_ms)
            for id in islice(self._to_declare, count)
        )
        heard = tuple(islice(self._to_retract, HEARD_IDS_MAX))
        note = Silences(self._applied_index(), self._read_clock_ms(), silent, heard)
        try:
            written = self._propose(SessionExpire(self._term, (), silences=note))
        except RequestError:
            return  # The next check tries again.
        self._writing = True
        self._declared.update(id for id, _ in silent)
        self._to_declare.difference_update(id for id, _ in silent)
        pause_s = NOTE_PAUSE_SHARE * (now - self._began_at)
        if not self._to_declare:
            self._due_at = now + min(max(pause_s, NOTE_PAUSE_S), NOTE_PAUSE_S_MAX)
        written.add_done_callback(lambda _: self._written(note, written))

    def _written(self, note: Silences, written: asyncio.Future[Outcome]) -> None:
        self._writing = False
        if written.cancelled() or written.exception() is not None:
            self.repeat()
            return
        self._declared.difference_update(note.heard)
        self._to_retract.difference_update(note.heard)
        if not self._stopped:
            self._progressed.set()
            self._progressed.clear()
            self.write()
