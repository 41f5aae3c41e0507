"""Counts a candidate's votes, and makes sure that no voter has forgotten its vote before the others cast theirs.

A member that restarts with a shortened journal may have forgotten its vote, and may then support the previous leader
again. So a candidate that needs more than one vote besides its own asks its voters to confirm their votes once it has a
majority. DESIGN.md has the proof, under "Forgotten votes".
"""

from coordinator.consensus.codec import Send
from coordinator.consensus.engine.core import Core
from coordinator.consensus.interface import Role
from coordinator.consensus.notices import Greeting, Notice, VoteCheck, VoteConfirmed, encode_notice


class VoteCount:
    """Collects votes and their confirmations as a candidate, and confirms this member's vote as a voter."""

    def __init__(self, core: Core, send: Send) -> None:
        self._core = core
        self._send = send
        self._processes: dict[int, int | None] = {}
        """The id of each member's current process, or None if its release can't confirm votes."""
        self._term = 0
        """The term to which `_votes` and `_confirmed` belong."""
        self._votes: dict[int, int | None] = {}
        """The members that have voted for this one, each with its value in `_processes` at that time."""
        self._confirmed: list[set[int]] = []
        """For each round of checks, the voters that have confirmed their votes or need not do so."""

    def handle_vote(self, member: int, term: int) -> None:
        """Counts a vote. From a majority on, each vote begins a round of checks, as an earlier voter may be down."""
        core = self._core
        if not self._campaigns_in(term) or not core.is_voter(member):
            return
        if self._term != term:
            self._term, self._votes, self._confirmed = term, {}, []
        self._votes.setdefault(member, self._processes.get(member))
        if not core.is_quorum(len(self._votes)):
            return
        check = VoteCheck(term, round=len(self._confirmed))
        self._confirmed.append(set())
        core.reset_election_timeout()
        for voter, process in self._votes.items():
            if process is None or len(self._votes) == 1:
                self._confirm(voter, check.round)
            else:
                self._send(voter, encode_notice(check))

    def receive(self, member: int, notice: Notice) -> None:
        """Handles a notice if it concerns votes."""
        core = self._core
        match notice:
            case Greeting():
                self._processes[member] = notice.process if notice.confirms_votes else None
            case VoteCheck() if (core.term, core.vote) == (notice.term, member):
                core.reset_election_timeout()
                self._send(member, encode_notice(VoteConfirmed(notice.term, notice.round)))
            case VoteConfirmed() if notice.term == self._term and member in self._votes:
                restarted = self._votes[member] != self._processes.get(member)
                if not restarted and notice.round < len(self._confirmed):
                    self._confirm(member, notice.round)

    def _campaigns_in(self, term: int) -> bool:
        return term == self._core.term and self._core.role is Role.CANDIDATE

    def _confirm(self, member: int, round_: int) -> None:
        """Counts a confirmation. `SyncObj` gets the votes, and so wins, when a quorum has confirmed in one round."""
        confirmed = self._confirmed[round_]
        confirmed.add(member)
        if self._campaigns_in(self._term) and self._core.is_quorum(len(confirmed)):
            for voter in confirmed:
                self._core.handle_vote(voter, self._term)
