"""Restricts the part that a member takes in elections after it has lost the end of its journal (its log on disk).

The restrictions last until the member again has every entry that it may have acknowledged. Until then, the member does
not campaign. It votes only for a candidate that certainly has all of the lost entries that were committed. DESIGN.md
has the proof, under "Votes after a loss".

A separate file records where the journal ended before the loss (`journal_end.py`). The member follows a leader, and has
caught up when its log on disk is at least as up to date as that record. If the record may be outdated, as after a power
failure, the member must also complete a linearizable read, which proves that it has all entries that were committed
before it started. Until then, it counts toward no quorum, except in a cluster of two.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from coordinator.consensus.codec import PreVote, RequestVote
from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.engine.reads import Reads, Waiter
from coordinator.consensus.folder import Storage, partner_of
from coordinator.consensus.member_set import ConfigurationHistory
from coordinator.consensus.recovery import Recovery

_log = logging.getLogger(__name__)


def _partner(
    this: int, recovery: Recovery, history: ConfigurationHistory, met: Iterable[int]
) -> int | None:
    member_sets = (history.at(recovery.journal.commit_index), history.newest)
    partner = partner_of(this, member_sets, {*met, *recovery.unmet_voters})
    return None if partner in recovery.removed_partners else partner


def admitted_position(
    this: int,
    recovery: Recovery,
    history: ConfigurationHistory,
    met: Iterable[int],
    *,
    candidate: int,
    theirs: tuple[int, int],
) -> tuple[int, int] | None:
    """Returns the log position to use for the candidate in Raft's up-to-date check, or None to refuse the vote.

    A position is the term and the index of a log's last entry. `theirs` is the candidate's real position. `met` has the
    ids of all members that this member was ever connected to.
    """
    journal, lost = recovery.journal, recovery.lost
    if lost is None:
        return theirs
    if lost.exact and theirs >= lost.position:
        return theirs
    committed = max(journal.commit_index, lost.commit_index)
    if candidate != _partner(this, recovery, history, met) or theirs[1] < committed:
        return None
    # The cluster has only two members, so a commit needs both, and entries that the candidate lacks were never
    # committed. The candidate is the only member that can lead now. So it must get the vote even if this member has
    # such entries.
    return max(theirs, journal.position)


class CatchingUp:
    """Knows whether this member may lead, and for whom it may vote."""

    def __init__(
        self,
        this: int,
        storage: Storage,
        durability: Durability,
        reads: Reads,
        ended: Callable[[], None],
    ) -> None:
        """`ended` is called when this member has caught up."""
        self._this = this
        self._storage = storage
        self._recovery = recovery = storage.recovery
        self._durability = durability
        self._reads = reads
        self._ended = ended
        self.active = recovery.lost is not None
        self.done = asyncio.Event()
        """This event is set when the member has caught up, or from the start if it has lost nothing."""
        self._read: Waiter | None = None
        self._mark: int | None = None
        """The journal's change counter (`Journal.mark`) when the log had caught up in memory; None until then.

        The member has caught up once the journal is synced up to this change.
        """
        self._ending = False
        self._partner = self._find_partner()
        """The other member, once the cluster was found to have only two members; otherwise None.

        It is kept if the log later adds a member, because the partner may need this member to commit that change.
        """
        if not self.active:
            self.done.set()

    def admit[Request: (PreVote, RequestVote)](
        self, candidate: int, request: Request
    ) -> Request | None:
        """Returns the request to judge by the usual election rules, or None if the candidate must get no vote."""
        if not self.active:
            return request
        history, met = self._storage.history, self._storage.folder_ids.members
        theirs = (request.last_term, request.last_index)
        position = admitted_position(
            self._this, self._recovery, history, met, candidate=candidate, theirs=theirs
        )
        if position is None:
            return None
        return replace(request, last_term=position[0], last_index=position[1])

    def may_count_for(self, leader: int) -> bool:
        """Whether this member may help `leader` to commit entries and to confirm its leadership.

        With an outdated record, this member may have forgotten that it helped to replace that leader. That can't happen
        in a cluster of two, where the other member takes part in every election.
        """
        lost = self._recovery.lost
        if not self.active or lost is None or lost.exact:
            return True
        self._partner = self._partner or self._find_partner()
        return leader == self._partner

    def record_voters(self, previous: set[int], voters: frozenset[int]) -> None:
        """Records a change of the voters outside the journal, so that no loss can make them look like a pair.

        `previous` has the other voters before the change. Most new voters are already recorded, with the ids of their
        data folders. Each other one gets a file, and so does a voter whose removal leaves this member as the only one.
        The journal's thread writes these files before it syncs the new entries, and thus before they are acknowledged.
        """
        recovery, write_file = self._recovery, self._durability.write_file
        known = {self._this, *self._storage.folder_ids.members, *recovery.unmet_voters}
        for voter in sorted(voters - previous - known):
            recovery.unmet_voters.add(voter)
            write_file(partial(recovery.store_unmet_voter, voter), lambda: None)
        if voters == {self._this}:
            for voter in sorted(previous):
                recovery.removed_partners.add(voter)
                write_file(partial(recovery.store_removed_partner, voter), lambda: None)

    def _find_partner(self) -> int | None:
        storage = self._storage
        return _partner(self._this, self._recovery, storage.history, storage.folder_ids.members)

    def tick(self) -> None:
        """Checks whether this member has caught up. While `active`, each round of the engine's work must call this."""
        journal, lost = self._recovery.journal, self._recovery.lost
        assert lost is not None
        if self._read is None and not lost.exact:
            self._read = self._reads.add_read()
        confirmed = self._read is None or self._read.done()
        if self._mark is None and confirmed and journal.position >= lost.position:
            self._mark = journal.mark
        if self._mark is not None and journal.synced_mark >= self._mark and not self._ending:
            self._ending = True
            self._durability.write_file(self._recovery.forget_loss, self._end)

    def _end(self) -> None:
        _log.warning("this member has caught up after the loss in its journal")
        self.active = False
        self.done.set()
        self._ended()
