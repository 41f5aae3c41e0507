"""Checks every message from another member, and dispatches it to the part of the engine that handles it.

`SyncObj`, the Raft implementation of the library PySyncObj, does not validate the messages that it receives. So this
module first checks each message's sender, its term, and how it fits this member's log. As a result, `SyncObj` only
receives messages that it handles correctly.
"""

import logging
from collections.abc import Callable
from typing import Protocol

from coordinator.consensus.codec import (
    Append,
    AppendAck,
    ConfirmingReadRequest,
    FolderRefusal,
    Message,
    Payload,
    PreVote,
    PreVoteGrant,
    Probe,
    ProbeAck,
    ReadReply,
    ReadRequest,
    RemovalNotice,
    RequestVote,
    Send,
    SnapshotAck,
    SnapshotChunk,
    TermNotice,
    TimeoutNow,
    Vote,
)
from coordinator.consensus.engine.catching_up import CatchingUp
from coordinator.consensus.engine.core import Core
from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.engine.elections import Elections
from coordinator.consensus.engine.history_check import HistoryCheck
from coordinator.consensus.engine.leadership_transfer import LeadershipTransfer
from coordinator.consensus.engine.reads import Reads
from coordinator.consensus.engine.replication import Replication
from coordinator.consensus.engine.resignation import Resignation
from coordinator.consensus.engine.snapshot_transfer import SnapshotReceiver, SnapshotSender
from coordinator.consensus.engine.staleness import Staleness
from coordinator.consensus.engine.vote_count import VoteCount
from coordinator.consensus.interface import Role
from coordinator.consensus.journal import KINDS, MEMBERS, NO_OP, Journal
from coordinator.consensus.member_set import read_members
from coordinator.consensus.notices import read_notice
from coordinator.errors import FatalError, FolderReplaced, MemberRemoved

_log = logging.getLogger(__name__)


class _Inbox(Protocol):
    def message_received(self, member: int, payload: bytes) -> None: ...


class Dispatcher:
    """Handles the messages of other members."""

    def __init__(
        self,
        core: Core,
        journal: Journal,
        durability: Durability,
        replication: Replication,
        elections: Elections,
        reads: Reads,
        sender: SnapshotSender,
        receiver: SnapshotReceiver,
        staleness: Staleness,
        resignation: Resignation,
        transfer: LeadershipTransfer,
        history_check: HistoryCheck,
        catching_up: CatchingUp,
        inbox: _Inbox,
        send: Send,
        removed: Callable[[int], bool],
        irreplaceable: Callable[[], bool],
    ) -> None:
        """`removed` returns whether the removal of a member is committed.

        `irreplaceable` returns whether this member leads, and no other one can be elected without its vote.
        """
        self._core = core
        self._journal = journal
        self._durability = durability
        self._replication = replication
        self._elections = elections
        self._reads = reads
        self._sender = sender
        self._receiver = receiver
        self._staleness = staleness
        self._resignation = resignation
        self._transfer = transfer
        self._history_check = history_check
        self._catching_up = catching_up
        self._inbox = inbox
        self._send = send
        self._removed = removed
        self._irreplaceable = irreplaceable
        self._vote_count = VoteCount(core, send)

    def receive(self, member: int, message: Message) -> None:
        """Handles a message. If this method raises an exception, the caller must stop this member.

        The sender may not be in this member's Raft configuration yet. Messages from leaders and candidates are accepted
        anyway, because their logs may be newer. Votes, and replies to a leader, count toward a quorum only if they come
        from voters.
        """
        match message:
            case Append():
                self._handle_append(member, message)
            case AppendAck():
                if self._is_current_reply(message.term):
                    self._replication.handle_ack(member, message)
            case Payload():
                if (notice := read_notice(message)) is None:
                    self._inbox.message_received(member, message.content)
                else:
                    self._history_check.receive(member, notice)
                    self._vote_count.receive(member, notice)
            case TimeoutNow() if self._catching_up.active:
                pass
            case RequestVote():
                if (request := self._catching_up.admit(member, message)) is not None:
                    self._handle_vote_request(member, request)
            case Vote():
                self._note_term(message.term)
                self._vote_count.handle_vote(member, message.term)
            case PreVote():
                self._handle_pre_vote(member, message)
            case PreVoteGrant():
                # Once a quorum has granted pre-votes, the engine starts the election in its next round of work.
                self._elections.handle_grant(member, message.term)
            case TimeoutNow():
                self._transfer.note_handover(member)
                self._elections.handle_timeout_now(member, message.term)
            case RemovalNotice():
                raise MemberRemoved
            case FolderRefusal():
                raise FolderReplaced
            case TermNotice():
                self._note_term(message.term)
            case Probe():
                if (
                    self._accept_leader(member, message.term)
                    and not self._resignation.dropped_out
                    and self._catching_up.may_count_for(member)
                ):
                    self._send(member, ProbeAck(message.term, message.round))
            case ProbeAck():
                if self._is_current_reply(message.term):
                    self._core.note_answer(member)
                    if self._core.is_voter(member):
                        self._reads.handle_probe_ack(member, message.round)
            case ConfirmingReadRequest() if self._reads.is_confirmed_by(member, message.term):
                self._send(member, ReadReply(message.round, self._core.commit_index))
            case ReadRequest() if self._history_check.abstains(member) and self._irreplaceable():
                # The sender needs this read to catch up, and would not answer a probe until then.
                self._send(member, ReadReply(message.round, self._core.commit_index))
            case ReadRequest():
                self._reads.handle_request(member, message.round)
            case ReadReply():
                self._reads.handle_reply(member, message.round, message.index)
            case SnapshotChunk():
                if self._accept_leader(member, message.term) and not self._resignation.dropped_out:
                    self._receiver.handle_chunk(member, message)
            case SnapshotAck():
                if self._is_current_reply(message.term):
                    self._core.note_answer(member)
                    self._sender.handle_ack(member, message)
            case _:
                _log.warning("member %d sent an unexpected message", member)

    def _note_term(self, term: int) -> bool:
        """Enters `term` as a follower if it is newer than the current term. Returns whether it was newer."""
        if term <= self._core.term:
            return False
        self._core.follow_term(term)
        return True

    def _is_current_reply(self, term: int) -> bool:
        """Whether a reply belongs to this leader's current term. Older replies don't count."""
        return not self._note_term(term) and term == self._core.term and self._core.leading

    # Elections.

    def _handle_pre_vote(self, member: int, question: PreVote) -> None:
        core = self._core
        if self._removed(member):
            # Tell the removed member directly. A leader that was elected after the removal sends it no entries, so it
            # would never learn of its removal from the log.
            self._send(member, RemovalNotice())
        elif question.term <= core.term:
            self._send(member, TermNotice(core.term))
        else:
            admitted = self._catching_up.admit(member, question)
            if admitted is not None and self._elections.would_vote_for(member, admitted):
                self._send(member, PreVoteGrant(question.term))

    def _handle_vote_request(self, member: int, request: RequestVote) -> None:
        core = self._core
        if request.term < core.term:
            self._send(member, TermNotice(core.term))
            return
        if self._elections.ignores_vote_request(request):
            return
        if request.transfer and request.term > core.term:
            self._transfer.note_handover(core.leader)
        if request.term == core.term and core.vote == member and core.role is Role.FOLLOWER:
            # This member has already voted for the candidate. Repeat the vote, as the reply may have been lost.
            self._durability.hold(member, Vote(core.term))
            return
        core.handle_vote_request(member, request)

    # Entries.

    def _accept_leader(self, member: int, term: int) -> bool:
        """Returns whether the sender leads the current term, and if so, records its sign of life."""
        core = self._core
        if term < core.term:
            self._send(member, TermNotice(core.term))
            return False
        if core.leading and term == core.term:
            raise FatalError(f"member {member} and this one both lead term {term}")
        core.follow_leader(member, term)
        self._elections.note_leader()
        self._history_check.note_leader(member)
        return True

    def _handle_append(self, member: int, append: Append) -> None:
        if not self._accept_leader(member, append.term):
            return
        if append.prev_index:
            self._staleness.note_commit(append.commit_index)
        else:
            self._staleness.note_snapshot_needed()
        if self._resignation.dropped_out:
            return
        for _, content in append.entries:
            if content[:1] not in KINDS:
                raise FatalError(
                    f"member {member} sent an entry of a kind that this version does not know: run "
                    "the same version on all members"
                )
            if content[:1] == MEMBERS:
                read_members(content)
        core = self._core
        if append.prev_index < core.first_index:
            self._handle_old_append(member, append)
            return
        previous = core.entry(append.prev_index)
        if previous is None:
            self._reject(member, append.prev_index, core.last_index + 1)
        elif previous.term != append.prev_term:
            if previous.index <= core.commit_index:
                self._history_check.stop(member, previous.index)
            self._reject(member, append.prev_index, self._term_start(previous.index))
        else:
            self._handle_entries(member, append)

    def _handle_old_append(self, member: int, append: Append) -> None:
        """Handles a message that begins before the first entry of this member's log.

        The earlier entries are in the snapshot. So they are committed, and equal to the leader's entries.
        """
        core = self._core
        known = core.first_index - append.prev_index
        if known >= len(append.entries):
            self._acknowledge_known(member, append.prev_index + len(append.entries), append)
            return
        self._handle_entries(
            member,
            Append(
                append.term,
                core.first_index,
                core.term_at(core.first_index),
                append.commit_index,
                append.entries[known:],
                append.notice,
            ),
        )

    def _handle_entries(self, member: int, append: Append) -> None:
        """Appends new entries. Matching entries are never truncated, however old the message is."""
        core = self._core
        matching = 0
        for term, content in append.entries:
            mine = core.entry(append.prev_index + 1 + matching)
            if mine is None or mine.term != term:
                break
            if mine.content != content and mine.content != NO_OP:
                # Two different entries have the same index and term, so the term was used twice. A no-op in this
                # member's log is exempt, because installing a snapshot puts a no-op in place of the snapshot's last
                # entry.
                self._history_check.stop(member, mine.index)
            matching += 1
        if matching == len(append.entries):
            self._acknowledge_known(member, append.prev_index + matching, append)
            return
        if append.prev_index + 1 + matching <= core.commit_index:
            self._history_check.stop(member, append.prev_index + 1 + matching)
        core.handle_entries(member, append, matching)

    def _acknowledge_known(self, member: int, end: int, append: Append) -> None:
        """Handles an `Append` that contains no new entries.

        The message only proves that the logs match up to the index `end`, so its commit index is capped at `end`.

        The reply is also a sign of life, so it does not wait for the disk: it acknowledges only the entries that are
        already synced.
        """
        core = self._core
        core.follow_leader(member, append.term, min(append.commit_index, end))
        if append.notice:
            return
        if 0 < append.commit_index <= end and not self._catching_up.may_count_for(member):
            # This member lacks no committed entry. A reply would only keep a leader in office that may be unable to
            # commit. A heartbeat without a commit index precedes a snapshot, and needs its reply.
            return
        end = self._acknowledgeable(member, end)
        synced = min(end, self._journal.synced_index)
        self._send(member, AppendAck(core.term, False, append.prev_index, synced))
        if synced < end:
            self.acknowledge(member, end)

    def acknowledge(self, member: int, match: int) -> None:
        """Acknowledges that this member's log matches the leader's up to `match`, once those entries are on disk."""
        match = self._acknowledgeable(member, match)
        self._durability.hold(member, AppendAck(self._core.term, False, 0, match))

    def _acknowledgeable(self, leader: int, match: int) -> int:
        """Limits `match` to the committed entries if this member must not help the leader to commit others."""
        if self._catching_up.may_count_for(leader):
            return match
        return min(match, self._core.commit_index)

    def _reject(self, member: int, prev_index: int, next_index: int) -> None:
        self._send(member, AppendAck(self._core.term, True, prev_index, next_index))

    def _term_start(self, index: int) -> int:
        """Returns the first uncommitted index with the same term as the entry at `index`."""
        core = self._core
        term = core.term_at(index)
        while index > core.commit_index + 1:
            before = core.entry(index - 1)
            if before is None or before.term != term:
                break
            index -= 1
        return index
