"""`Core` alone. test_dispatch.py and test_engine.py test it together with other members."""

from pathlib import Path

import pysyncobj.syncobj
import pytest
from pysyncobj.node import Node

from coordinator.consensus.codec import Message, RequestVote, Vote
from coordinator.consensus.engine.core import (
    Core,
    JournalAdapter,
    NoPoller,
    SyncObjMember,
    TransportAdapter,
)
from coordinator.consensus.interface import Role
from coordinator.consensus.journal import MEMBERS, NO_OP, REGULAR, Journal
from coordinator.consensus.settings import EngineSettings
from coordinator.errors import FatalError
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import make_peers


class Callbacks:
    def __init__(self) -> None:
        self.calls: list[str] = []
        self.held: list[tuple[int, Message]] = []
        self.acknowledged: list[tuple[int, int]] = []
        self.quorum = 0
        self.campaigning = False
        self.transfer_term = 0
        self.changed: list[int] = []

    def send_when_durable(self, member: int, message: Message) -> None:
        self.held.append((member, message))

    def may_campaign(self) -> bool:
        return self.campaigning

    def is_transfer(self, term: int) -> bool:
        return term == self.transfer_term

    def log_changed(self, first_index: int) -> None:
        self.changed.append(first_index)

    def acknowledge(self, member: int, match: int) -> None:
        self.acknowledged.append((member, match))

    def send_heartbeats(self) -> None:
        self.calls.append("heartbeats")

    def apply_committed(self) -> None:
        self.calls.append("apply")

    def term_begins(self) -> None:
        self.calls.append("term begins")

    def leadership_ends(self) -> None:
        self.calls.append("leadership ends")

    def quorum_index(self) -> int:
        return self.quorum


def make(folder: Path, disk: FaultDisk | None = None) -> tuple[Core, Callbacks, Journal]:
    config = EngineSettings(
        name="n1", peers=make_peers(3), cluster_key=1, data_dir=folder, client_address=""
    )
    callbacks, journal = Callbacks(), Journal(disk or FaultDisk(), 1 << 20)
    return Core(config, journal, callbacks, {1, 2, 3}), callbacks, journal


def lead(core: Core, callbacks: Callbacks) -> None:
    callbacks.campaigning = True
    core.shorten_election_timeout(0)
    core.tick()
    core.handle_vote(2, core.term)


def test_a_new_log_begins_with_the_same_entry_everywhere(tmp_path: Path) -> None:
    core, _, journal = make(tmp_path)
    assert [(e.content, e.index, e.term) for e in journal.entries] == [(NO_OP, 1, 0)]
    assert (core.commit_index, core.applied_index, core.term, core.vote) == (1, 1, 0, None)
    assert core.role is Role.FOLLOWER
    assert core.leader is None
    assert sorted(core.others) == [2, 3]
    assert core.is_voter(2)
    assert not core.is_voter(1)
    assert not core.is_voter(9)


def test_the_journal_factory_is_restored(tmp_path: Path) -> None:
    factory = pysyncobj.syncobj.createJournal
    make(tmp_path)
    assert pysyncobj.syncobj.createJournal is factory


def test_a_candidate_requests_all_votes_and_records_its_own(tmp_path: Path) -> None:
    core, callbacks, journal = make(tmp_path)
    core.shorten_election_timeout(0)
    core.tick()
    assert not callbacks.held, "it may not campaign"
    callbacks.campaigning = True
    core.shorten_election_timeout(0)
    core.tick()
    assert core.role is Role.CANDIDATE
    assert sorted(callbacks.held, key=lambda held: held[0]) == [
        (member, RequestVote(1, 1, 0)) for member in (2, 3)
    ]
    assert (journal.term, journal.vote) == (1, 1)


def test_a_leader_appends_a_no_op_and_steps_down_without_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    core, callbacks, journal = make(tmp_path)
    lead(core, callbacks)
    assert core.leading
    assert core.leader == 1
    assert callbacks.calls[-2:] == ["term begins", "heartbeats"]
    assert journal.entries[-1].content == NO_OP
    assert not core.noop_committed
    # As long as the longest election timeout of the others.
    election_timeout_s = EngineSettings.election_timeout_ms_max / 1_000
    later = core.now() + 0.9 * election_timeout_s
    monkeypatch.setattr(pysyncobj.syncobj, "monotonicTime", lambda: later)
    core.tick()
    assert core.leading
    core.note_answer(2)
    later += 0.9 * election_timeout_s
    core.tick()
    assert core.leading, "one answer is a quorum of three"
    later += 1.2 * election_timeout_s
    core.tick()
    assert core.role is Role.FOLLOWER
    assert callbacks.calls.count("leadership ends") == 1
    core.tick()
    assert core.role.name == "FOLLOWER", "it gives the others time for an election"


def test_the_commit_index_follows_match_indexes_up_to_the_quorum_index(tmp_path: Path) -> None:
    core, callbacks, _ = make(tmp_path)
    lead(core, callbacks)
    assert core.append(b"entry") == 3
    core.raise_match_index(2, 3)
    callbacks.quorum = 2
    core.tick()
    assert core.commit_index == 2
    assert core.noop_committed
    callbacks.quorum = 3
    core.tick()
    assert core.commit_index == 3
    core.raise_match_index(2, 1)
    assert core.match_index(2) == 3, "it never falls"


def test_entries_begin_with_their_kind(tmp_path: Path) -> None:
    core, callbacks, _ = make(tmp_path)
    lead(core, callbacks)
    entry = core.entry(core.append(b"mine"))
    assert entry is not None
    assert entry.content == REGULAR + b"mine"
    assert core.term_at(entry.index) == core.term
    with pytest.raises(FatalError):
        core.term_at(99)


def test_replaced_methods_of_syncobj_never_run(tmp_path: Path) -> None:
    core, _, _ = make(tmp_path)
    with pytest.raises(FatalError):
        core._applyCommand(b"", None)
    with pytest.raises(FatalError):
        core.setCodeVersion(0)
    with pytest.raises(FatalError):
        core._SyncObj__doApplyCommand(b"")
    with pytest.raises(FatalError):
        core._SyncObj__loadDumpFile(False)
    with pytest.raises(FatalError):
        core._SyncObj__sendNextNodeIdx(None, reset=True)
    with pytest.raises(FatalError):
        core._SyncObj__transport.send(None, {"type": "apply_command"})
    core._SyncObj__tryLogCompaction()
    core._SyncObj__parseChangeClusterRequest(b"\x02poison")


def test_a_recovered_commit_index_is_limited_to_the_journal(tmp_path: Path) -> None:
    """Later entries must not be committed at once."""
    disk = FaultDisk()
    _, _, journal = make(tmp_path, disk)
    for index in range(2, 11):
        journal.append(REGULAR, index, 1)
    journal.commit_index = 32
    journal.sync()
    core, callbacks, _ = make(tmp_path, disk)
    assert core.commit_index == 10
    core.follow_leader(2, 5, 4)
    assert core.commit_index == 10
    assert core.term == 5
    assert not callbacks.held


def test_the_term_is_at_least_that_of_the_log(tmp_path: Path) -> None:
    disk = FaultDisk()
    _, _, journal = make(tmp_path, disk)
    journal.append(REGULAR, 2, 7)
    journal.sync()
    core, _, _ = make(tmp_path, disk)
    assert core.term == 7
    assert core.vote is None


def test_adopting_a_snapshot(tmp_path: Path) -> None:
    core, _, journal = make(tmp_path)
    for index in range(2, 11):
        journal.append(REGULAR, index, 1)
    core.adopt_snapshot(5, 1)
    assert (core.applied_index, core.commit_index, core.last_index) == (5, 5, 10)
    core.adopt_snapshot(8, 2)
    assert (core.applied_index, core.commit_index, core.last_index) == (8, 8, 8)
    assert core.first_index == 8
    assert core.term == 2


def test_quorums(tmp_path: Path) -> None:
    core, _, _ = make(tmp_path)
    assert not core.is_quorum(0)
    assert core.is_quorum(1)


def test_vote_requests_of_a_leadership_transfer_are_marked(tmp_path: Path) -> None:
    core, callbacks, _ = make(tmp_path)
    callbacks.transfer_term = 1
    lead(core, callbacks)
    assert [held for _, held in callbacks.held[:2]] == [RequestVote(1, 1, 0, True)] * 2


def test_voters_can_be_added_and_removed(tmp_path: Path) -> None:
    core, callbacks, _ = make(tmp_path)
    lead(core, callbacks)
    core.raise_match_index(9, 1)
    core.set_voters({1, 2, 3, 9, 10}, may_lead=True)
    assert sorted(core.others) == [2, 3, 9, 10]
    assert not core.is_quorum(1) and core.is_quorum(2)
    assert core.match_index(9) == 1, "the match index of a learner is kept"
    assert core.match_index(10) == 0
    core.set_voters({2, 3}, may_lead=True)
    assert not core.voting and core.may_lead
    assert not core.is_quorum(1) and core.is_quorum(2)
    assert sorted(core.others) == [2, 3]


def test_a_member_set_is_in_effect_once_it_is_in_the_log(tmp_path: Path) -> None:
    core, callbacks, journal = make(tmp_path)
    lead(core, callbacks)
    index = core.append_members(b"configuration")
    assert journal.entries[-1].content == MEMBERS + b"configuration"
    assert callbacks.changed == [index]


def test_a_follower_without_contact_forgets_its_leader(tmp_path: Path) -> None:
    core, _, _ = make(tmp_path)
    core.follow_leader(2, 1)
    core.tick()
    assert core.leader == 2
    core.shorten_election_timeout(0)  # with no other member to campaign with
    core.tick()
    assert core.leader is None and core.role is Role.FOLLOWER and core.term == 1
    core.follow_leader(2, 1)
    assert core.leader == 2


def test_a_known_leader_postpones_the_election_and_its_news_still_count(tmp_path: Path) -> None:
    core, callbacks, journal = make(tmp_path)
    callbacks.campaigning = True
    journal.append(REGULAR, 2, 1)
    core.follow_leader(2, 1)
    core.shorten_election_timeout(0)
    core.follow_leader(2, 1)
    core.tick()
    assert (core.role, core.term, callbacks.calls) == (Role.FOLLOWER, 1, ["apply"])
    core.follow_leader(2, 1, 2)
    assert core.commit_index == journal.commit_index == 2
    core.follow_leader(2, 3)
    assert core.term == journal.term == 3


def test_a_member_node_equals_its_id() -> None:
    one, same, other = SyncObjMember(2**40), SyncObjMember(2**40), SyncObjMember(3)
    assert isinstance(one, Node) and one.id == 2**40 and type(one.id) is int
    assert one == same and hash(one) == hash(2**40) and one != other
    assert list({other, one}) == list({SyncObjMember(3), SyncObjMember(2**40)}), (
        "order is always the same"
    )


def test_only_votes_and_vote_requests_of_syncobj_are_sent() -> None:
    callbacks = Callbacks()
    callbacks.transfer_term = 7
    transport = TransportAdapter(callbacks)
    for term in (6, 7):
        request = {"type": "request_vote", "term": term, "last_log_index": 4, "last_log_term": 3}
        assert transport.send(SyncObjMember(2), request)
    assert transport.send(SyncObjMember(3), {"type": "response_vote", "term": 6})
    assert callbacks.held == [
        (2, RequestVote(6, 4, 3, False)),
        (2, RequestVote(7, 4, 3, True)),
        (3, Vote(6)),
    ]
    with pytest.raises(FatalError, match="append_entries"):
        transport.send(SyncObjMember(2), {"type": "append_entries"})


def test_polling_does_nothing() -> None:
    assert NoPoller().poll(0.0) is None  # type: ignore[func-returns-value]  # None is what the test expects


def make_adapter() -> tuple[JournalAdapter, Journal, FaultDisk]:
    disk = FaultDisk()
    journal = Journal(disk, 1 << 20)
    adapter = JournalAdapter(journal)
    for index in range(1, 6):
        adapter.add(b"%d" % index, index, 1)
    return adapter, journal, disk


def test_entries_are_addressed_by_position() -> None:
    adapter, journal, _ = make_adapter()
    journal.drop_before(3)
    assert len(adapter) == 3
    assert adapter[0] == (b"3", 3, 1)
    assert adapter[-1] == (b"5", 5, 1)
    assert adapter[1:] == [(b"4", 4, 1), (b"5", 5, 1)]


def test_deleting_by_position() -> None:
    adapter, journal, _ = make_adapter()
    adapter.deleteEntriesTo(2)
    assert (journal.first_index, journal.last_index) == (3, 5)
    adapter.deleteEntriesFrom(1)
    assert (journal.first_index, journal.last_index) == (3, 3)
    adapter.deleteEntriesFrom(9)
    adapter.deleteEntriesTo(9)
    adapter.deleteEntriesTo(0)
    assert len(adapter) == 1
    adapter.clear()
    assert len(adapter) == 0


def test_no_vote_is_none() -> None:
    adapter, _, _ = make_adapter()
    assert adapter.getVotedForNodeId() is None
    adapter.setCurrentTerm(3, 2)
    assert (adapter.getCurrentTerm(), adapter.getVotedForNodeId()) == (3, 2)
    adapter.setCurrentTerm(4, None)
    assert adapter.getVotedForNodeId() is None


def test_the_journal_adapter_never_syncs() -> None:
    adapter, _, disk = make_adapter()
    adapter.setCurrentTerm(3, 2)
    adapter.setRaftCommitIndex(2)
    assert disk.operations == 0


def test_the_commit_index_is_limited_to_the_log() -> None:
    adapter, journal, _ = make_adapter()
    adapter.setRaftCommitIndex(99)
    assert adapter.getRaftCommitIndex() == 5
    journal.commit_index = 0
    assert adapter.getRaftCommitIndex() == 1
