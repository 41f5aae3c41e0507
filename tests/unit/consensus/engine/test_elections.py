"""When a member starts an election. test_dispatch.py tests which candidates it accepts."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from pysyncobj import syncobj

from coordinator.consensus.codec import (
    Append,
    AppendAck,
    PreVote,
    PreVoteGrant,
    RequestVote,
    TermNotice,
    TimeoutNow,
    Vote,
)
from coordinator.consensus.engine.elections import (
    REFUSED_S_MAX,
    START_HEARTBEATS_MAX,
    START_HEARTBEATS_MIN,
    SUSPICION_SHARE_MAX,
)
from coordinator.consensus.interface import Peer, Role
from coordinator.consensus.journal import MEMBERS
from coordinator.consensus.member_set import encode_member_set, member_set_of, without
from coordinator.errors import MemberRemoved
from coordinator.metrics.measures import DiskLatency
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import Stage, make_peers


async def ask(stage: Stage) -> PreVote:
    """Ends the election timeout; returns the request for pre-votes."""
    stage.engine.replica.core.shorten_election_timeout(0)
    await stage.until(lambda: len(stage.kept(PreVote)) >= len(stage.transport.peers))
    return stage.take(PreVote)[0]


async def test_the_term_rises_only_after_a_majority_of_pre_votes(tmp_path: Path) -> None:
    async with Stage(tmp_path, 5) as stage:
        question = await ask(stage)
        assert question == PreVote(1, 1, 0)
        for member in (2, 2, 9):
            stage.connect(member)
            stage.receive(member, PreVoteGrant(1))
        stage.receive(3, PreVoteGrant(2))
        await stage.settle()
        assert (stage.engine.status.term, stage.role()) == (0, Role.FOLLOWER)
        assert not stage.take(RequestVote)
        stage.receive(3, PreVoteGrant(1))
        await stage.until(lambda: stage.role() is Role.CANDIDATE)
        assert stage.engine.status.term == 1


async def test_one_of_two_simultaneous_candidates_gives_way(tmp_path: Path) -> None:
    """Member 1 has the lowest id, but wins with a longer log."""
    async with Stage(tmp_path) as stage:
        await ask(stage)
        stage.receive(3, PreVote(1, 1, 0))
        stage.receive(2, PreVoteGrant(1))
        await stage.settle()
        assert stage.take(PreVoteGrant, 3) == [PreVoteGrant(1)]
        assert stage.engine.status.term == 0, "it withdrew"
        stage.append(2, 1, (1, 0), 1, (1, b"a"))
        await stage.settle()
        stage.disconnect(2)
        await ask(stage)
        stage.receive(3, PreVote(2, 1, 0))
        stage.receive(3, PreVoteGrant(2))
        await stage.until(lambda: stage.role() is Role.CANDIDATE)
        assert not stage.take(PreVoteGrant)


async def test_a_candidate_grants_pre_votes_again_after_a_while(
    tmp_path: Path,
) -> None:
    async with Stage(tmp_path) as stage:
        await ask(stage)
        elections = stage.engine.replica.elections
        assert elections._asked_at is not None
        elections._asked_at -= elections._race_s
        stage.receive(3, PreVote(1, 1, 0))
        stage.receive(2, PreVoteGrant(1))
        await stage.until(lambda: stage.role() is Role.CANDIDATE)
        assert stage.take(PreVoteGrant, 3) == [PreVoteGrant(1)]


async def test_a_heartbeat_ends_a_round_of_pre_votes(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await ask(stage)
        stage.append(2, 3, (1, 0), 1)
        stage.receive(3, PreVoteGrant(1))
        stage.receive(3, PreVoteGrant(4))
        await stage.settle()
        assert (stage.engine.status.term, stage.engine.status.leader) == (3, 2)
        assert not stage.take(RequestVote)


async def test_a_member_that_connects_later_is_also_asked_for_a_pre_vote(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.disconnect(3)
        await ask(stage)
        stage.connect(3)
        await stage.settle()
        assert stage.take(PreVote, 3) == [PreVote(1, 1, 0)]


def timeout_left_s(stage: Stage) -> float:
    """Returns the rest of the election timeout."""
    core = stage.engine.replica.core
    return core._SyncObj__raftElectionDeadline - core.now()


async def test_members_that_start_together_soon_elect_a_leader(tmp_path: Path) -> None:
    heartbeat_s = 10
    async with Stage(tmp_path) as stage:
        soon = timeout_left_s(stage)
        assert START_HEARTBEATS_MIN * heartbeat_s - 5 < soon <= START_HEARTBEATS_MAX * heartbeat_s


async def test_a_member_that_can_not_reach_all_others_waits_longer(tmp_path: Path) -> None:
    """The leader may be the one that it can't reach yet."""
    stage = Stage(tmp_path)
    try:
        await stage.engine.start()
        for _ in range(2):
            stage.connect(2)
            assert timeout_left_s(stage) > 50
            stage.disconnect(2)
        stage.connect(3)
        assert timeout_left_s(stage) > 50
        stage.connect(2)
        assert timeout_left_s(stage) <= 25
    finally:
        await stage.stop()


@contextlib.asynccontextmanager
async def starting(folder: Path, *, new: bool = False) -> AsyncIterator[Stage]:
    """Runs a member that has no connection yet. It starts in term 1, or in term 0 if the cluster is `new`."""
    disk = FaultDisk()
    if not new:
        async with Stage(folder, disk=disk) as earlier:
            earlier.receive(2, RequestVote(1, 1, 0))
            await earlier.until(lambda: bool(earlier.kept(Vote)))
    stage = Stage(folder, disk=disk)
    try:
        await stage.engine.start()
        yield stage
    finally:
        await stage.stop()


async def test_an_early_election_needs_the_pre_votes_of_all_that_run(tmp_path: Path) -> None:
    """Member 3 may be a leader whose first heartbeat has not arrived yet."""
    async with starting(tmp_path) as stage:
        stage.connect(2)
        stage.engine.peer_absent(3)
        await stage.until(lambda: bool(stage.kept(PreVote)))
        stage.connect(3)
        stage.receive(2, PreVoteGrant(2))
        await stage.settle()
        assert stage.engine.status.term == 1
        stage.receive(3, PreVoteGrant(2))
        await stage.until(lambda: stage.role() is Role.CANDIDATE)


async def test_an_early_election_goes_on_without_an_absent_member(tmp_path: Path) -> None:
    async with starting(tmp_path) as stage:
        stage.connect(2)
        await stage.settle()
        assert not stage.kept(PreVote), "nothing is known about member 3"
        stage.engine.peer_absent(3)
        await stage.until(lambda: bool(stage.kept(PreVote)))
        stage.receive(2, PreVoteGrant(2))
        await stage.until(lambda: stage.role() is Role.CANDIDATE)


async def test_a_new_cluster_has_no_early_election_without_all_members(tmp_path: Path) -> None:
    async with starting(tmp_path, new=True) as stage:
        stage.connect(2)
        stage.engine.peer_absent(3)
        await stage.settle()
        assert not stage.kept(PreVote)
        stage.connect(3)
        await stage.until(lambda: bool(stage.kept(PreVote)))


async def test_a_majority_is_enough_once_the_election_timeout_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Member 3 connects late and grants nothing, as if it had lost entries."""
    async with starting(tmp_path) as stage:
        stage.connect(2)
        stage.engine.peer_absent(3)
        await stage.until(lambda: bool(stage.kept(PreVote)))
        stage.connect(3)
        stage.receive(2, PreVoteGrant(2))
        later_s = syncobj.monotonicTime() + START_HEARTBEATS_MAX * 10
        monkeypatch.setattr(syncobj, "monotonicTime", lambda: later_s)
        await stage.settle()
        assert stage.engine.status.term == 1, (
            "member 2 may have heard from a leader since its grant"
        )
        stage.receive(2, PreVoteGrant(2))
        await stage.until(lambda: stage.role() is Role.CANDIDATE)


async def test_early_pre_votes_do_not_count_for_a_later_term(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Member 3 may have won, and lead the others, although this member never hears from it again."""
    async with starting(tmp_path) as stage:
        for member in (2, 3):
            stage.connect(member)
        await stage.until(lambda: len(stage.kept(PreVote)) >= 2)
        stage.receive(2, PreVoteGrant(2))
        stage.receive(3, RequestVote(2, 1, 0))
        await stage.until(lambda: bool(stage.kept(Vote)))
        later_s = syncobj.monotonicTime() + timeout_left_s(stage) + 1
        monkeypatch.setattr(syncobj, "monotonicTime", lambda: later_s)
        stage.engine.replica.scheduler.request_pass()
        await stage.settle()
        assert stage.engine.status.term == 2
        assert stage.kept(PreVote)[-1].term == 3


async def test_an_early_request_is_not_repeated_for_a_later_term(tmp_path: Path) -> None:
    """The candidate of that term may be just about to win."""
    async with starting(tmp_path) as stage:
        for member in (2, 3):
            stage.connect(member)
        await stage.until(lambda: len(stage.kept(PreVote)) >= 2)
        stage.receive(2, TermNotice(2))
        await stage.settle()
        assert timeout_left_s(stage) > 10


async def test_a_member_that_heard_from_a_leader_waits_for_the_whole_timeout(
    tmp_path: Path,
) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1)
        await stage.settle()
        stage.disconnect(3)
        stage.connect(3)
        assert timeout_left_s(stage) > 50


async def test_the_only_voter_leads_at_once(tmp_path: Path) -> None:
    async with Stage(tmp_path, 1) as stage:
        await stage.until(lambda: stage.role() is Role.LEADER)


async def test_a_leader_whose_connection_broke_is_suspected_soon(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1)
        await stage.settle()
        core = stage.engine.replica.core
        left_s = core._SyncObj__raftElectionDeadline - core.now()
        stage.disconnect(3)
        assert core._SyncObj__raftElectionDeadline - core.now() > 0.9 * left_s
        stage.disconnect(2)
        soon = stage.settings.election_timeout_ms_min / 1_000 * SUSPICION_SHARE_MAX
        assert core._SyncObj__raftElectionDeadline - core.now() <= soon
        stage.connect(2)
        waits = core._SyncObj__raftElectionDeadline - core.now()
        assert waits > 0.9 * stage.settings.election_timeout_ms_min / 1_000, "it is back"


async def test_a_leader_that_refuses_connections_counts_as_gone(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1)
        await stage.settle()
        core, elections = stage.engine.replica.core, stage.engine.replica.elections
        stage.refuse(2)
        stage.refuse(3)
        assert elections.has_leader(), "its connection to this member never broke"
        stage.disconnect(2)
        assert elections.has_leader()
        stage.refuse(3)
        assert elections.has_leader()
        stage.refuse(2)
        assert not elections.has_leader()
        assert core._SyncObj__raftElectionDeadline - core.now() <= REFUSED_S_MAX
        await stage.until(lambda: len(stage.kept(PreVote)) >= 2)
        stage.append(2, 1, (1, 0), 1)  # another member has its address and works
        await stage.settle()
        assert elections.has_leader()


async def test_a_leader_that_does_not_reconnect_soon_counts_as_gone(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1)
        await stage.settle()
        elections = stage.engine.replica.elections
        stage.disconnect(2)
        assert elections.has_leader()
        elections._gone_at = stage.engine.replica.core.now()
        assert not elections.has_leader()
        stage.connect(2)
        assert elections.has_leader()


async def test_requests_for_pre_votes_are_repeated_soon(tmp_path: Path) -> None:
    async with Stage(tmp_path, 5) as stage:
        question = await ask(stage)
        stage.receive(3, PreVoteGrant(1))
        stage.clear()
        await stage.until(lambda: len(stage.kept(PreVote)) >= 3)
        assert stage.take(PreVote, 2) == [question] and not stage.take(PreVote, 3)
        stage.receive(4, PreVoteGrant(1))  # together with the earlier grant, this is a majority
        await stage.until(lambda: stage.role() is Role.CANDIDATE)


async def test_a_timeout_now_starts_an_election_at_once(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1)
        await stage.settle()
        stage.receive(3, TimeoutNow(1))
        stage.receive(2, TimeoutNow(0))
        await stage.settle()
        assert stage.engine.status.term == 1, "neither is the leader of this term"
        stage.receive(2, TimeoutNow(1))
        stage.append(2, 1, (1, 0), 1)  # a heartbeat that arrives with it
        await stage.until(lambda: len(stage.kept(RequestVote)) == 2)
        assert stage.take(RequestVote) == [RequestVote(2, 1, 0, True)] * 2


async def test_a_learner_never_starts_an_election(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        this, *others = make_peers(3)
        learner = Peer(this.id, this.name, this.address, voter=False)
        content = MEMBERS + encode_member_set(member_set_of((learner, *others)))
        stage.receive(2, Append(1, 1, 0, 2, ((1, content),)))
        await stage.settle()
        assert stage.role() is Role.LEARNER
        stage.disconnect(2)
        stage.engine.replica.core.shorten_election_timeout(0)
        stage.engine.replica.scheduler.run()
        for member in (2, 3):
            stage.receive(member, PreVoteGrant(2))
        await stage.settle()
        assert not stage.kept(PreVote) and not stage.kept(RequestVote)


async def stand(stage: Stage) -> None:
    """Appends an uncommitted entry that removes this member, then starts an election."""
    members = member_set_of(stage.settings.peers)
    content = MEMBERS + encode_member_set(without(members, 1))
    stage.receive(2, Append(1, 1, 0, 1, ((1, content),)))
    await stage.settle()
    assert not stage.engine.replica.core.voting
    stage.disconnect(2)
    stage.connect(2)
    stage.clear()
    await ask(stage)


async def test_a_member_with_an_uncommitted_removal_can_be_elected_without_its_own_vote(
    tmp_path: Path,
) -> None:
    """It may be the only one with the entry, and the others can't elect a member with a shorter log."""
    async with Stage(tmp_path, 3) as stage:
        await stand(stage)
        stage.receive(2, PreVoteGrant(2))
        await stage.settle()
        assert stage.engine.status.term == 1, "one of two"
        stage.receive(3, PreVoteGrant(2))
        await stage.until(lambda: stage.engine.status.term == 2)
        stage.receive(2, Vote(2))
        stage.receive(2, Vote(2))
        await stage.settle()
        assert stage.role() is not Role.LEADER, "one of two"
        stage.receive(3, Vote(2))
        await stage.until(lambda: stage.role() is Role.LEADER)
        await stage.settle()
        assert stage.engine.status.last_index == 3
        stage.receive(2, AppendAck(2, False, 0, 3))
        await stage.settle()
        assert stage.engine.status.commit_index == 1, (
            "it is on one voter's disk of two; its own does not count"
        )
        assert not await stage.engine.read_barrier(0.02)
        stage.receive(3, AppendAck(2, False, 0, 3))
        await stage.until(lambda: bool(stage.failures))
        assert isinstance(stage.failures[0], MemberRemoved)


async def test_the_last_remaining_voter_can_elect_a_member_that_is_being_removed(
    tmp_path: Path,
) -> None:
    async with Stage(tmp_path, 2) as stage:
        await stand(stage)
        stage.receive(2, PreVoteGrant(2))
        await stage.until(lambda: stage.engine.status.term == 2)
        assert stage.role() is not Role.LEADER
        stage.receive(2, Vote(2))
        await stage.until(lambda: stage.role() is Role.LEADER)
        stage.receive(2, AppendAck(2, False, 0, 3))
        await stage.until(lambda: bool(stage.failures))
        assert isinstance(stage.failures[0], MemberRemoved)


async def test_a_leader_that_is_being_removed_steps_down_without_a_quorum(tmp_path: Path) -> None:
    """Otherwise its follower would hear from it for ever, and elect no other leader."""
    async with Stage(tmp_path, 3) as stage:
        await stand(stage)
        for member in (2, 3):
            stage.receive(member, PreVoteGrant(2))
        await stage.until(lambda: stage.engine.status.term == 2)
        for member in (2, 3):
            stage.receive(member, Vote(2))
        await stage.until(lambda: stage.role() is Role.LEADER)
        core = stage.engine.replica.core
        core.conf.leaderFallbackTimeout = 0.1

        def given_up() -> bool:
            core.note_answer(2)
            stage.engine.replica.scheduler.run()
            return stage.role() is not Role.LEADER

        await stage.until(given_up)
        assert core.leader is None


async def test_a_synced_vote_has_as_long_to_arrive_as_its_sync_took(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A pre-vote that is granted earlier would let a rival depose the candidate that the vote is about to elect."""
    async with Stage(tmp_path, 5) as stage:

        async def grants_pre_vote() -> bool:
            stage.receive(3, PreVote(2, 1, 0))
            await stage.settle()
            return bool(stage.take(PreVoteGrant))

        now_s = syncobj.monotonicTime()
        monkeypatch.setattr(syncobj, "monotonicTime", lambda: now_s)
        monkeypatch.setattr(DiskLatency, "observe", lambda latency, _: latency.probed(5.0))
        stage.receive(2, RequestVote(1, 1, 0))
        await stage.until(lambda: bool(stage.kept(Vote)))
        now_s += 4.9
        assert not await grants_pre_vote()
        now_s += 0.2
        assert await grants_pre_vote()
