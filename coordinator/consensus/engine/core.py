"""The only module that accesses the private members of `SyncObj`, PySyncObj's implementation of Raft.

`Core` is a subclass of `SyncObj` that uses our journal (the Raft log on disk) and our transport. It exposes Raft's
state under typed names, and has methods for the operations that the rest of this package needs. Where its overrides of
`SyncObj`'s methods need the rest of the engine, they call `CoreCallbacks`. DESIGN.md lists every private name of
`SyncObj` that is used here, with the reason. A test compares that list and this file with the release that
`check_release` requires.
"""

import hashlib
from collections.abc import Collection
from pathlib import Path
from typing import Any, Protocol, overload

import pysyncobj.syncobj as syncobj
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.journal import Journal as SyncObjJournal
from pysyncobj.node import Node
from pysyncobj.transport import Transport as SyncObjTransport

from coordinator.consensus.codec import Append, Message, RequestVote, Vote
from coordinator.consensus.interface import Role
from coordinator.consensus.journal import APPLICATION_KINDS, MEMBERS, NO_OP, Entry, Journal
from coordinator.consensus.settings import EngineSettings
from coordinator.errors import FatalError

VERSION = "0.3.17"
"""The only release of PySyncObj that the overrides below are written for and tested with."""
SOURCE_SHA256 = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
"""The SHA-256 of the file pysyncobj/syncobj.py in that release."""

EXTENSIONS_MAX = 2
"""The number of times in a row that a leader may restart the check-quorum timeout of a silent follower.

A leader restarts these timeouts after its own process was paused, because answers may be waiting unread. Without this
limit, a leader that is partitioned and keeps pausing would never step down. It would go on telling the followers on its
side of the partition that they are up to date.
"""


def check_release() -> None:
    """Raises FatalError unless the installed PySyncObj is exactly the release `VERSION`.

    The overrides in `Core` depend on how the other methods of `SyncObj` are implemented. So another release could break
    them even if it had the same names and signatures.
    """
    version = syncobj.VERSION
    if version != VERSION:
        raise FatalError(
            f"pysyncobj {version} is installed, and this program works with {VERSION} only: "
            f"install pysyncobj=={VERSION}"
        )
    source = Path(syncobj.__file__).read_bytes()
    if hashlib.sha256(source).hexdigest() != SOURCE_SHA256:
        raise FatalError(
            f"the installed pysyncobj {VERSION} is not the released one: install it again from the "
            "package index"
        )


class CoreCallbacks(Protocol):
    """The callbacks that a `Core` uses in place of the parts of `SyncObj` that it overrides."""

    def send_when_durable(self, member: int, message: Message) -> None:
        """Sends a message, but only after the journal's current content has been synced."""
        ...

    def may_campaign(self) -> bool:
        """Called after an election timeout; returns whether to start an election."""
        ...

    def is_transfer(self, term: int) -> bool:
        """Returns whether the leader asked for the election of this term, to transfer its leadership."""
        ...

    def log_changed(self, first_index: int) -> None:
        """Called when the entries from `first_index` on have changed."""
        ...

    def acknowledge(self, member: int, match: int) -> None:
        """Acknowledges to the leader that this member's log matches the leader's log up to `match`."""
        ...

    def send_heartbeats(self) -> None:
        """Called when heartbeats are due."""
        ...

    def apply_committed(self) -> None: ...

    def term_begins(self) -> None:
        """Called when this member has been elected, before its no-op is appended to the log."""
        ...

    def leadership_ends(self) -> None: ...

    def quorum_index(self) -> int:
        """Returns the highest index that this leader knows to be on the disks of a quorum."""
        ...


_ROLES = (Role.FOLLOWER, Role.CANDIDATE, Role.LEADER)
_FOLLOWER: int = syncobj._RAFT_STATE.FOLLOWER
_LEADER: int = syncobj._RAFT_STATE.LEADER


class Core(SyncObj):  # type: ignore[misc]  # pysyncobj has no types
    """`SyncObj` with typed names, our journal and our transport."""

    _SyncObj__otherNodes: set[Any]
    _SyncObj__raftElectionDeadline: float
    _SyncObj__newAppendEntriesTime: float
    _SyncObj__raftState: int
    _SyncObj__raftCurrentTerm: int
    _SyncObj__raftCommitIndex: int
    _SyncObj__raftLastApplied: int
    _SyncObj__raftMatchIndex: dict[int, int]

    def __init__(
        self,
        settings: EngineSettings,
        journal: Journal,
        callbacks: CoreCallbacks,
        voters: Collection[int],
    ) -> None:
        self._journal = journal
        self._callbacks = callbacks
        self._quorum_index = 0
        self._nodes: dict[int, Any] = {}
        self._extensions: dict[int, int] = {}
        """For each follower, how often `reset_answer_times` has restarted its timeout since its last answer."""
        self.leading = False
        """Whether this member leads. It is updated at each change of the role."""
        self.this = settings.this.id
        self.voting = self.this in voters
        """Whether this member votes."""
        self.may_lead = self.voting
        """Whether this member may become leader.

        A voter may, and so may a removed voter until it knows that its removal is committed. A member that has lost the
        end of its journal may not, until it has caught up.
        """
        others = [self._node(member) for member in sorted(voters) if member != self.this]
        self._adapter = JournalAdapter(journal)
        make_journal = syncobj.createJournal
        syncobj.createJournal = lambda _: self._adapter
        try:
            super().__init__(
                self._node(self.this),
                others,
                conf=_syncobj_conf(settings),
                nodeClass=SyncObjMember,
                transport=TransportAdapter(callbacks),
            )
        finally:
            syncobj.createJournal = make_journal
        self._poller = NoPoller()

    def _node(self, member: int) -> Any:
        """Returns the object that represents a member inside `SyncObj`."""
        node = self._nodes.get(member)
        if node is None:
            node = self._nodes[member] = SyncObjMember(member)
        return node

    def set_voters(self, voters: Collection[int], *, may_lead: bool) -> None:
        """Sets the voters, and whether this member may become leader."""
        self.voting = self.this in voters
        self.may_lead = may_lead
        others: set[Any] = {self._node(member) for member in voters if member != self.this}
        for node in others - self._SyncObj__otherNodes:
            # A promoted learner keeps its match index.
            self._SyncObj__raftMatchIndex.setdefault(node, 0)
            self._SyncObj__lastResponseTime[node] = self.now()
        self._SyncObj__otherNodes = others

    # State.

    @staticmethod
    def now() -> float:
        """Returns the time in seconds, from the clock that all deadlines of the engine use."""
        now: float = syncobj.monotonicTime()
        return now

    @property
    def role(self) -> Role:
        return _ROLES[self._SyncObj__raftState]

    @property
    def term(self) -> int:
        return self._SyncObj__raftCurrentTerm

    @property
    def vote(self) -> int | None:
        """The member that this one voted for in the current term."""
        return self._SyncObj__votedForNodeId  # type: ignore[no-any-return]  # pysyncobj has no types

    @property
    def vote_is_synced(self) -> bool:
        """Whether the current term and the vote in it are on disk."""
        return self._adapter.vote_mark <= self._journal.synced_mark

    @property
    def leader(self) -> int | None:
        node = self._SyncObj__raftLeader
        return None if node is None else int(node)

    @property
    def commit_index(self) -> int:
        return self._SyncObj__raftCommitIndex

    @property
    def applied_index(self) -> int:
        return self._SyncObj__raftLastApplied

    @applied_index.setter
    def applied_index(self, index: int) -> None:
        self._SyncObj__raftLastApplied = index

    @property
    def first_index(self) -> int:
        """Index of the oldest entry in the log; earlier ones are in a snapshot."""
        return self._journal.first_index

    @property
    def last_index(self) -> int:
        return self._journal.last_index

    @property
    def others(self) -> list[int]:
        """The other voters."""
        return [node.id for node in self._SyncObj__otherNodes]

    @property
    def noop_committed(self) -> bool:
        """Whether the no-op of this leader's term is committed, and with it all earlier entries (Ongaro 2014, 6.4)."""
        no_op = self._SyncObj__noopIDx
        return no_op is not None and self.commit_index >= no_op

    def is_voter(self, member: int) -> bool:
        """Whether another member votes."""
        return self._nodes.get(member) in self._SyncObj__otherNodes

    def is_quorum(self, others: int) -> bool:
        """Whether this many other voters, plus this member if it votes, are a majority."""
        return 2 * (others + self.voting) > len(self._SyncObj__otherNodes) + self.voting

    def entry(self, index: int) -> Entry | None:
        return self._journal.entry(index)

    def term_at(self, index: int) -> int:
        """Returns the term of an entry that must be in the log. Raises FatalError."""
        entry = self._journal.entry(index)
        if entry is None:
            raise FatalError(f"entry {index} is not in the log")
        return entry.term

    # What a leader knows about its followers.

    def match_index(self, member: int) -> int:
        """Returns the highest index up to which a follower's log is known to match this leader's and be on disk."""
        return self._SyncObj__raftMatchIndex.get(member, 0)

    def match_indexes(self) -> list[int]:
        """Returns `match_index` of each other voter."""
        matches = self._SyncObj__raftMatchIndex
        return [matches.get(node, 0) for node in self._SyncObj__otherNodes]

    def raise_match_index(self, member: int, index: int) -> None:
        if index > self.match_index(member):
            self._SyncObj__raftMatchIndex[self._node(member)] = index

    def forget_match_index(self, member: int) -> None:
        self._SyncObj__raftMatchIndex[self._node(member)] = 0

    def note_answer(self, member: int) -> None:
        """Records that a follower just answered; a leader without answers from a quorum steps down (check-quorum)."""
        self._extensions[member] = 0
        self._SyncObj__lastResponseTime[self._node(member)] = self.now()

    def answered_within(self, member: int, seconds: float) -> bool:
        """Whether a follower has answered this leader within the last `seconds`."""
        answered_at = self._SyncObj__lastResponseTime.get(self._node(member), 0.0)
        return bool(answered_at > self.now() - seconds)

    def quorum_answered_within(self, seconds: float) -> bool:
        """Whether a quorum has answered within the last `seconds`. The leader counts itself if it is a voter."""
        return self.is_quorum(sum(self.answered_within(m, seconds) for m in self.others))

    def reset_answer_times(self) -> None:
        """Treats the followers as if they had just answered. Called after this leader's own process was paused."""
        for member in self.others:
            if (extensions := self._extensions.get(member, 0)) < EXTENSIONS_MAX:
                self.note_answer(member)
                self._extensions[member] = extensions + 1

    def postpone_heartbeats(self) -> None:
        """Sets the next heartbeat one period from now."""
        self._SyncObj__newAppendEntriesTime = self.now() + self.conf.appendEntriesPeriod

    # Events.

    def tick(self) -> None:
        """Runs elections, the commit rule, check-quorum and heartbeats."""
        if not self.leading and self.now() < self._SyncObj__raftElectionDeadline:
            # Before a follower's or candidate's election timeout, `doTick` would do nothing but apply entries.
            self._callbacks.apply_committed()
            return
        self._quorum_index = self._callbacks.quorum_index() if self.leading else 0
        self.doTick(0)
        # In its check-quorum, `SyncObj` always counts the leader itself, even if the leader is no longer a voter. So
        # check the quorum again for such a leader.
        answered = self.voting or self.quorum_answered_within(self.conf.leaderFallbackTimeout)
        if self.leading and not answered:
            self._step_down()
        if not self.leading and self._SyncObj__raftElectionDeadline < self.now():
            # The election timeout has passed without word from a leader, and no election could be started. So forget
            # the leader.
            self._SyncObj__raftLeader = None

    def append(self, content: bytes, version: int = 1) -> int:
        """Appends an application's entry in this leader's term and returns its index. See `Consensus.propose`."""
        index = self._journal.last_index + 1
        self._journal.append(APPLICATION_KINDS[version - 1] + content, index, self.term)
        return index

    def append_members(self, content: bytes) -> int:
        """Appends a member set, which takes effect at once, and returns its index."""
        index = self._journal.last_index + 1
        self._journal.append(MEMBERS + content, index, self.term)
        self._callbacks.log_changed(index)
        return index

    @property
    def due_at(self) -> float:
        """On a leader, the time of the next heartbeat; on other members, the end of the election timeout."""
        if self.leading:
            return self._SyncObj__newAppendEntriesTime
        return self._SyncObj__raftElectionDeadline

    def shorten_election_timeout(self, seconds: float) -> None:
        """Makes the election timeout end no later than `seconds` from now."""
        deadline = min(self._SyncObj__raftElectionDeadline, self.now() + seconds)
        self._SyncObj__raftElectionDeadline = deadline if seconds > 0 else 0

    def extend_election_timeout(self, seconds: float) -> None:
        """Makes the election timeout end no earlier than `seconds` from now."""
        deadline = max(self._SyncObj__raftElectionDeadline, self.now() + seconds)
        self._SyncObj__raftElectionDeadline = deadline

    def reset_election_timeout(self) -> None:
        """Starts a new, random election timeout."""
        deadline = self.now() + self._SyncObj__generateRaftTimeout()
        self._SyncObj__raftElectionDeadline = deadline

    def follow_term(self, term: int) -> None:
        """Enters a newer term as a follower without a known leader."""
        self._SyncObj__setCurrentTerm(term, None)
        self._step_down()

    def _step_down(self) -> None:
        self._SyncObj__setState(_FOLLOWER)
        self._SyncObj__raftLeader = None

    def handle_vote_request(self, member: int, request: RequestVote) -> None:
        self._deliver(
            member,
            {
                "type": "request_vote",
                "term": request.term,
                "last_log_index": request.last_index,
                "last_log_term": request.last_term,
            },
        )

    def handle_vote(self, member: int, term: int) -> None:
        self._deliver(member, {"type": "response_vote", "term": term})

    def follow_leader(self, member: int, term: int, commit_index: int = 0) -> None:
        """Records a sign of life of this term's leader and adopts its commit index; the log does not change."""
        if (
            self._SyncObj__raftState == _FOLLOWER
            and self._SyncObj__raftLeader == member
            and self._SyncObj__raftCurrentTerm == term
            and self._SyncObj__raftCommitIndex >= commit_index
        ):
            self.reset_election_timeout()  # Nothing is new, so `SyncObj` would do nothing else.
            return
        self._deliver(
            member, {"type": "append_entries", "term": term, "commit_index": commit_index}
        )

    def handle_entries(self, member: int, append: Append, skip: int) -> None:
        """Makes the log match the leader's up to the end of `append`, whose first `skip` entries already match."""
        previous = append.prev_index + skip
        entries = [
            (content, previous + 1 + position, term)
            for position, (term, content) in enumerate(append.entries[skip:])
        ]
        self._deliver(
            member,
            {
                "type": "append_entries",
                "term": append.term,
                "commit_index": min(append.commit_index, previous + len(entries)),
                "prevLogIdx": previous,
                "prevLogTerm": self.term_at(previous),
                "entries": entries,
            },
        )
        self._callbacks.log_changed(previous + 1)

    def adopt_snapshot(self, index: int, term: int) -> None:
        """Moves Raft's state forward to a snapshot that the application has restored.

        The log is kept if it contains the snapshot's last entry. Otherwise the whole log is replaced by one no-op with
        the index and the term of that entry.
        """
        entry = self._journal.entry(index)
        if entry is None or entry.term != term:
            self._journal.clear()
            self._journal.append(NO_OP, index, term)
        self._SyncObj__raftLastApplied = index
        commit_index = max(index, min(self.commit_index, self.last_index))
        self._SyncObj__raftCommitIndex = self._journal.commit_index = commit_index
        if term > self.term:
            self._SyncObj__setCurrentTerm(term, None)

    def _deliver(self, member: int, message: dict[str, Any]) -> None:
        SyncObj._SyncObj__onMessageReceived(self, self._node(member), message)

    # Overrides of `SyncObj`. Python mangles private names, so these begin with `_SyncObj`.

    def _applyCommand(self, *_: Any) -> None:
        raise FatalError("entries are appended to the log, not queued")

    def _checkCommandsToApply(self) -> None:
        pass

    def _SyncObj__getEntries(
        self, fromIDx: int, count: int | None = None, maxSizeBytes: int | None = None
    ) -> list[Row]:
        if count == 1 and fromIDx > self._quorum_index:
            return []
        return SyncObj._SyncObj__getEntries(self, fromIDx, count, maxSizeBytes)  # type: ignore[no-any-return]  # pysyncobj has no types

    def _SyncObj__getCurrentLogIndex(self) -> int:
        return self._journal.last_index

    def _SyncObj__sendAppendEntries(self) -> None:
        self.postpone_heartbeats()
        self._callbacks.send_heartbeats()

    def _SyncObj__sendNextNodeIdx(
        self,
        node: Any,
        reset: bool = False,
        nextNodeIdx: int | None = None,
        success: bool = False,
    ) -> None:
        if reset or not success or nextNodeIdx is None:
            raise FatalError("pysyncobj refused entries that were checked before")
        self._callbacks.acknowledge(node.id, nextNodeIdx - 1)

    def _SyncObj__applyLogEntries(self) -> bool:
        self._callbacks.apply_committed()
        return False

    def _SyncObj__connectedToAnyone(self) -> bool:
        return self._callbacks.may_campaign()

    def _SyncObj__onBecomeLeader(self) -> None:
        # `SyncObj` only resets the match indexes of voters. A learner's match index from an earlier term of this leader
        # is no longer valid either.
        self._SyncObj__raftMatchIndex.clear()
        self._extensions.clear()
        self._callbacks.term_begins()
        SyncObj._SyncObj__onBecomeLeader(self)

    def _SyncObj__setState(self, newState: int) -> None:
        led, self.leading = self.leading, newState == _LEADER
        SyncObj._SyncObj__setState(self, newState)
        if led and not self.leading:
            # The election deadline was set before this member led. Without a new deadline, the member would campaign at
            # the next tick.
            self.reset_election_timeout()
            self._callbacks.leadership_ends()

    def _SyncObj__tryLogCompaction(self) -> None:
        pass

    def _SyncObj__doApplyCommand(self, command: bytes) -> None:
        raise FatalError("entries are applied by the engine, not by pysyncobj")

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:
        raise FatalError("snapshots are loaded by the engine, not by pysyncobj")

    def _SyncObj__parseChangeClusterRequest(self, command: bytes) -> None:
        return None


Row = tuple[bytes, int, int]
"""Content, index and term of an entry, in the form that `SyncObj` uses."""


class JournalAdapter(SyncObjJournal):  # type: ignore[misc]  # pysyncobj has no types
    """Our journal with the interface of PySyncObj's journal. Never waits for the disk.

    PySyncObj addresses entries by their position in the log, our journal by their index.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.vote_mark = 0
        """The journal's change counter (`Journal.mark`) after the last change of the term or the vote."""

    def __len__(self) -> int:
        return len(self._journal.entries)

    @overload
    def __getitem__(self, position: int) -> Row: ...

    @overload
    def __getitem__(self, position: slice) -> list[Row]: ...

    def __getitem__(self, position: int | slice) -> Row | list[Row]:
        found = self._journal.entries[position]
        if isinstance(found, list):
            return [(entry.content, entry.index, entry.term) for entry in found]
        return found.content, found.index, found.term

    def add(self, command: bytes, idx: int, term: int) -> None:
        self._journal.append(command, idx, term)

    def clear(self) -> None:
        self._journal.clear()

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        if entryFrom < len(self):
            self._journal.cut(self._journal.entries[entryFrom].index)

    def deleteEntriesTo(self, entryTo: int) -> None:
        if 0 < entryTo < len(self):
            self._journal.drop_before(self._journal.entries[entryTo].index)

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        self._journal.commit_index = raftCommitIndex

    def getRaftCommitIndex(self) -> int:
        # A commit index beyond the end of the log would commit entries that don't exist yet.
        return max(1, min(self._journal.commit_index, self._journal.last_index))

    def setCurrentTerm(self, term: int, votedForNodeId: int | None) -> None:
        self._journal.set_state(term, votedForNodeId or 0)
        self.vote_mark = self._journal.mark

    def getCurrentTerm(self) -> int:
        return self._journal.term

    def getVotedForNodeId(self) -> int | None:
        return self._journal.vote or None

    def _destroy(self) -> None:
        self._journal.close()


class TransportAdapter(SyncObjTransport):  # type: ignore[misc]  # pysyncobj has no types
    """Converts the few messages that originate in `SyncObj` to our message types, and passes them on for sending."""

    def __init__(self, callbacks: CoreCallbacks) -> None:
        super().__init__(None, None, [])
        self._callbacks = callbacks

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        kind = message["type"]
        if kind == "request_vote":
            term = message["term"]
            request = RequestVote(
                term,
                message["last_log_index"],
                message["last_log_term"],
                self._callbacks.is_transfer(term),
            )
            self._callbacks.send_when_durable(node.id, request)
        elif kind == "response_vote":
            self._callbacks.send_when_durable(node.id, Vote(message["term"]))
        else:
            raise FatalError(f"pysyncobj tried to send {kind!r}, which does not exist here")
        return True


class SyncObjMember(int, Node):  # type: ignore[misc]  # pysyncobj has no types
    """Represents a member inside `SyncObj`. It is an `int` for speed, as it is hashed and compared very often."""

    id = property(int.__int__)


class NoPoller:
    """Replaces the poller of `SyncObj`, which has no sockets here."""

    def poll(self, _: float) -> None:
        """Does nothing."""


def _syncobj_conf(settings: EngineSettings) -> SyncObjConf:
    election_s_max = settings.election_timeout_ms_max / 1_000
    return SyncObjConf(
        autoTick=False,
        appendEntriesUseBatch=True,
        commandsWaitLeader=False,
        dynamicMembershipChange=False,
        fullDumpFile=None,
        useFork=False,
        raftMinTimeout=settings.election_timeout_ms_min / 1_000,
        raftMaxTimeout=election_s_max,
        appendEntriesPeriod=settings.heartbeat_ms / 1_000,
        leaderFallbackTimeout=election_s_max,
        connectionTimeout=settings.silence_ms_max / 1_000,
    )
