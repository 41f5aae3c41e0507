"""Detects two faults that Raft assumes never happen: a member returns with an old copy of its data, or runs twice.

Such a member can help to elect a leader that lacks committed entries, which is called a *fork* of the history. So a
follower sends the leader a `LogCheck`, with fingerprints of some of its committed entries, on each new connection and
in each new term. The check arrives before the follower's other messages. If the logs differ, the leader's `LogDiffers`
therefore arrives before the reply to any read, and before any snapshot. The follower then stops with its data
unchanged. Members of earlier releases ignore the messages of this module, which are called notices.
"""

import logging
import math
import secrets
from collections.abc import Callable
from typing import NoReturn

from coordinator.consensus.codec import Send
from coordinator.consensus.engine.catching_up import CatchingUp
from coordinator.consensus.engine.core import Core
from coordinator.consensus.interface import Incident, IncidentKind, Peer
from coordinator.consensus.journal import Journal
from coordinator.consensus.log_checksums import Fingerprint, fingerprint
from coordinator.consensus.notices import (
    Forked,
    Greeting,
    LogCheck,
    LogDiffers,
    Notice,
    encode_notice,
)
from coordinator.errors import HistoryForked

SHRUNK_S = 900.0
"""For how long the leader reports a shrunken log: a follower's log that lacks entries that it had acknowledged.

The follower catches up at once, but an operator must still be told.
"""
CLONE_S = 60.0
"""For how long a clone (a second process that runs as the same member) is reported after its last sign of life."""
LOG_CHECKSUMS_SENT = 8
PROCESSES_MAX = 8
"""The number of processes that are remembered for each member, to detect clones."""

_log = logging.getLogger(__name__)


class HistoryCheck:
    """Compares logs, as a follower and as a leader, and keeps the incidents (faults found in other members)."""

    def __init__(
        self,
        core: Core,
        journal: Journal,
        send: Send,
        members: Callable[[], tuple[Peer, ...]],
        catching_up: CatchingUp,
    ) -> None:
        self._core = core
        self._journal = journal
        self._send = send
        self._members = members
        self._catching_up = catching_up
        self._process = secrets.randbits(62)
        self._processes: dict[int, list[int]] = {}
        """For each member, the ids of its processes, in the order in which the processes first connected.

        A process picks a random id when it starts.
        """
        self._checked: tuple[int, int, bool] | None = None
        """The receiver, the term and `abstains` of the last `LogCheck`, or None once its connection has ended."""
        self._abstaining_in: dict[int, int] = {}
        """For each follower, the term in which it has reported that it counts toward no quorum, or 0 if it counts."""
        self._acknowledged: dict[int, int] = {}
        """For each member, the highest committed index that it had acknowledged before its present connection.

        A restart forgets these indexes, so a log that shrinks meanwhile is not reported. The comparison of logs reads
        the journal, and still finds a fork.
        """
        self._incidents: dict[tuple[int, IncidentKind], tuple[str, float]] = {}
        """For each member and kind of incident, the message and the time until which the incident is reported."""

    @property
    def incidents(self) -> tuple[Incident, ...]:
        """See `interface.Condition`."""
        if not self._incidents:
            return ()
        now, members = self._core.now(), {peer.id for peer in self._members()}
        self._incidents = {
            key: found
            for key, found in self._incidents.items()
            if key[0] in members and now < found[1]
        }
        return tuple(Incident(kind, id, text) for (id, kind), (text, _) in self._incidents.items())

    def note_connection(self, member: int, connected: bool) -> None:
        """Called when a connection was made or lost, before any of its messages is handled."""
        core = self._core
        if self._checked and self._checked[0] == member:
            self._checked = None
        if core.leading:
            known = min(core.match_index(member), core.commit_index)
            self._acknowledged[member] = max(self._acknowledged.get(member, 0), known)
        if connected:
            self._send(member, encode_notice(Greeting(self._process, confirms_votes=True)))
            if member == core.leader:
                # Open reads are sent again at once, and must not overtake the check.
                self.note_leader(member)

    def receive(self, member: int, notice: Notice) -> None:
        """Handles a notice. Raises HistoryForked."""
        match notice:
            case Greeting():
                self._note_process(member, notice.process)
            case LogCheck():
                self._compare(member, notice)
            case LogDiffers():
                self.stop(member, notice.index)
            case Forked():
                self._report_fork(member, notice.commit_index)

    # The follower.

    def note_leader(self, leader: int) -> None:
        """Sends a `LogCheck` if one is due. Call this before each message of the leader is handled."""
        core, journal = self._core, self._journal
        abstains = not self._catching_up.may_count_for(leader)
        if self._checked == (leader, core.term, abstains):
            return
        last = core.commit_index
        committed = (
            *self._fingerprint(last),
            *journal.log_checksums.up_to(last)[-LOG_CHECKSUMS_SENT:],
        )
        check = LogCheck(core.term, core.last_index, committed, self._catching_up.active, abstains)
        if self._send(leader, encode_notice(check)):
            self._checked = (leader, core.term, abstains)

    def stop(self, leader: int, index: int) -> NoReturn:
        """Stops this member by raising HistoryForked, because the leader lacks its committed entry at `index`.

        The other members are told of the fork first.
        """
        commit_index = self._core.commit_index
        for peer in self._members():
            if peer.id != self._core.this:
                self.tell_of_fork(peer.id)
        raise HistoryForked(
            f"this member has committed entries up to {commit_index}, and its leader {self.name_of(leader)} lacks "
            f"entry {index}, or has another one"
        )

    def tell_of_fork(self, member: int) -> None:
        self._send(member, encode_notice(Forked(self._core.commit_index)))

    # The leader.

    def abstains(self, member: int) -> bool:
        """Whether a follower has told this leader that it counts toward no quorum until it has caught up."""
        return self._abstaining_in.get(member) == self._core.term

    def _compare(self, member: int, check: LogCheck) -> None:
        """Compares a follower's log with this leader's, and reports a forked history or a shrunken log.

        A leader has all entries that were committed in its term or before (Ongaro 2014, section 3.6.3). So if it lacks
        a committed entry of the follower, the history has forked.
        """
        if not self._core.leading or self._core.term < check.term:
            return
        self._abstaining_in[member] = check.term if check.abstains else 0
        if check.catching_up:
            # The follower may lack entries that it has acknowledged. It only has to catch up with the entries that are
            # committed now, so its old acknowledgements must not commit further ones.
            self._core.forget_match_index(member)
        for theirs in check.committed:
            if self._lacks(theirs):
                self._send(member, encode_notice(LogDiffers(theirs.index)))
                self._report_fork(member, check.committed[0].index)
                return
        acknowledged = self._acknowledged.pop(member, 0)
        if check.last_index < acknowledged:
            message = (
                f"the log of {self.name_of(member)} has shrunk: it ends at entry {check.last_index}, but that member "
                f"had acknowledged entry {acknowledged}"
            )
            if check.catching_up:
                # The follower knows of its loss, and votes for no candidate that lacks the lost entries.
                _log.warning("%s", message)
            else:
                self._report(member, "shrunk-log", message, SHRUNK_S)

    def _lacks(self, theirs: Fingerprint) -> bool:
        journal = self._journal
        if theirs.index > journal.last_index:
            return True
        nearest = self._fingerprint(max(theirs.index, journal.first_index))
        return any(mine.contradicts(theirs) for mine in (*nearest, *journal.log_checksums))

    def _fingerprint(self, index: int) -> list[Fingerprint]:
        """Returns a list with the fingerprint of the entry at `index`; it is empty if the entry is not in memory."""
        entry = self._journal.entry(index)
        return [] if entry is None else [fingerprint(index, entry.term, entry.content)]

    # Every member.

    def _note_process(self, member: int, process: int) -> None:
        """Records which process a member has connected from, and reports a clone if an earlier process returns.

        A new process normally means a restart. If an earlier process connects again afterwards, both are running.
        """
        seen = self._processes.setdefault(member, [])
        if process not in seen:
            seen.append(process)
            del seen[:-PROCESSES_MAX]
            # The member has restarted, so its fork may have been repaired. If the fork remains, the member will stop
            # again, and the fork will be reported again.
            self._incidents.pop((member, "forked-history"), None)
        elif process != seen[-1]:
            self.note_clone(member)

    def note_clone(self, member: int) -> None:
        """Reports that two processes run as one member."""
        message = f"two processes run as member {self.name_of(member)}"
        self._report(member, "clone", message, CLONE_S)

    def _report_fork(self, member: int, commit_index: int) -> None:
        message = (
            f"{self.name_of(member)} has stopped, because it has committed entries, up to {commit_index}, that its "
            "leader lacks: the members have two different histories"
        )
        self._report(member, "forked-history", message, math.inf)

    def _report(self, member: int, kind: IncidentKind, message: str, seconds: float) -> None:
        if not any((each.member, each.kind) == (member, kind) for each in self.incidents):
            _log.error("%s", message)
        self._incidents[member, kind] = message, self._core.now() + seconds

    def name_of(self, member: int) -> str:
        """Returns the name of a member, or its id if it is not known."""
        return next((peer.name for peer in self._members() if peer.id == member), str(member))
