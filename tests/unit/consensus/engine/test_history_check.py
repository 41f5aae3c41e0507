import asyncio
from pathlib import Path

import pytest

from coordinator.consensus.codec import (
    Append,
    AppendAck,
    PreVote,
    PreVoteGrant,
    ReadReply,
    ReadRequest,
    RequestVote,
    Vote,
)
from coordinator.consensus.engine.history_check import CLONE_S
from coordinator.consensus.interface import AddLearner, Role
from coordinator.consensus.journal import REGULAR
from coordinator.consensus.log_checksums import Fingerprint, fingerprint
from coordinator.consensus.notices import (
    Forked,
    Greeting,
    LogCheck,
    LogDiffers,
    Notice,
    encode_notice,
)
from coordinator.consensus.segments import PREFIX
from coordinator.errors import HistoryForked
from coordinator.node.messages import KeepAliveReply, decode_message
from tests.unit.consensus.stage import Stage


def incidents(stage: Stage) -> list[tuple[str, int]]:
    return [(each.kind, each.member) for each in stage.engine.condition.incidents]


def notices(stage: Stage) -> list[tuple[int, Notice]]:
    return [each for each in stage.transport.notices if not isinstance(each[1], Greeting)]


async def lead_with_entries(stage: Stage) -> int:
    """Entry 2 is the no-op; 3 to 5 are committed."""
    term = await stage.lead()
    for content in (b"a", b"b", b"c"):
        stage.engine.propose(content)
    await stage.settle()
    stage.acknowledge(2, 5)
    await stage.settle()
    return term


def test_earlier_releases_read_a_notice_as_a_reply_to_nothing() -> None:
    assert decode_message(encode_notice(Forked(7)).content) == KeepAliveReply(-1, None)


async def test_a_follower_describes_its_log_once_for_each_connection(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 4, (1, b"a"), (1, b"b"), (1, b"c"))
        stage.disconnect(2)
        stage.transport.notices.clear()
        stage.connect(2)
        last = fingerprint(4, 1, REGULAR + b"c")
        first = fingerprint(2, 1, REGULAR + b"a"), fingerprint(3, 1, REGULAR + b"b")
        committed = (last, Fingerprint(1, 0, None), *first)
        assert notices(stage)[-1] == (2, LogCheck(1, 4, committed, False))
        stage.transport.notices.clear()
        stage.append(2, 1, (4, 1), 4)
        assert notices(stage) == []


@pytest.mark.parametrize("compacted", [False, True])
@pytest.mark.parametrize(
    ("theirs", "differs"),
    [
        (fingerprint(3, 1, REGULAR + b"a"), False),
        (Fingerprint(4, 1, None), False),
        (fingerprint(3, 1, REGULAR + b"x"), True),
        (Fingerprint(4, 0, None), True),
        (Fingerprint(6, 1, None), True),
    ],
)
async def test_a_leader_compares_committed_entries(
    tmp_path: Path, theirs: Fingerprint, differs: bool, compacted: bool
) -> None:
    async with Stage(tmp_path) as stage:
        term = await lead_with_entries(stage)
        if compacted:
            stage.engine.replica.journal.forget_before(5)
        stage.receive(3, encode_notice(LogCheck(term, 6, (theirs,), False)))
        assert notices(stage) == [(3, LogDiffers(theirs.index))] * differs
        assert incidents(stage) == [("forked-history", 3)] * differs


async def test_a_deposed_leader_does_not_judge_a_newer_log(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        term = await lead_with_entries(stage)
        stage.receive(3, encode_notice(LogCheck(term + 1, 9, (Fingerprint(9, 2, None),), False)))
        assert not notices(stage) and not incidents(stage)


@pytest.mark.parametrize("told", [False, True])
async def test_a_follower_with_another_history_stops_for_good(tmp_path: Path, told: bool) -> None:
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 3, (1, b"a"), (1, b"b"))
        await stage.settle()
        if told:
            stage.receive(3, encode_notice(LogDiffers(3)))
        else:
            stage.append(3, 1, (2, 1), 4, (1, b"other"), (1, b"more"))
        assert isinstance(stage.failures[0], HistoryForked)
        assert stage.log()[1:] == [(1, b"a"), (1, b"b")]
        assert notices(stage)[-2:] == [(2, Forked(3)), (3, Forked(3))]
    with pytest.raises(HistoryForked, match="lacks entry 3"):
        await Stage(tmp_path, disk=stage.disk).start()


@pytest.mark.parametrize("catching_up", [False, True])
async def test_entries_that_a_follower_has_lost_count_no_more(
    tmp_path: Path, catching_up: bool
) -> None:
    async with Stage(tmp_path) as stage:
        term = await lead_with_entries(stage)
        stage.disconnect(2)
        stage.connect(2)
        stage.receive(2, encode_notice(LogCheck(term, 3, (), catching_up)))
        stage.receive(2, AppendAck(term, True, 5, 4))
        assert stage.engine.replica.core.match_index(2) == 0
        assert incidents(stage) == [("shrunk-log", 2)] * (not catching_up)


async def test_a_process_that_returns_after_another_one_shows_a_clone(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        for process in (10, 10, 11, 12, 12):
            stage.receive(2, encode_notice(Greeting(process)))
        assert not incidents(stage)
        stage.receive(2, encode_notice(Greeting(11)))
        assert incidents(stage) == [("clone", 2)]
        asyncio.get_running_loop().jump(CLONE_S + 1)
        assert not incidents(stage)


@pytest.mark.parametrize(
    ("members", "rebooted", "term", "position", "granted"),
    [
        (3, False, 4, (2, 5), True),
        (3, False, 4, (3, 3), True),
        (3, False, 4, (2, 4), False),
        (3, False, 4, (1, 9), False),
        (3, False, 1, (2, 5), False),
        (3, True, 4, (3, 9), False),
        (2, True, 4, (2, 5), True),
        (2, True, 4, (2, 3), True),
        (2, False, 4, (2, 3), True),
        (2, False, 4, (2, 2), False),
    ],
)
async def test_votes_after_a_loss(
    tmp_path: Path, members, rebooted, term, position, granted
) -> None:
    """The member had entries of term 2 up to 5, of which 3 was committed, and has lost the last one."""
    async with Stage(tmp_path, members) as earlier:
        earlier.append(2, 2, (1, 0), 1, (2, b"a"), (2, b"b"), (2, b"c"))
        await earlier.settle()
        earlier.append(2, 2, (4, 2), 3, (2, b"the last"))
        await earlier.settle()
    disk = earlier.disk
    name = max(n for n in disk.names() if n.startswith(PREFIX))
    disk.truncate(name, disk.read(name).rindex(b"the last"))
    disk.boots += rebooted
    async with Stage(tmp_path, members, disk=disk) as stage:
        stage.receive(2, PreVote(term, *reversed(position)))
        stage.receive(2, RequestVote(term, *reversed(position)))
        await stage.settle()
        assert len(stage.kept(PreVoteGrant)) == len(stage.kept(Vote)) == granted


async def test_a_member_that_has_lost_only_its_vote_needs_no_leader(tmp_path: Path) -> None:
    async with Stage(tmp_path) as earlier:
        earlier.receive(2, RequestVote(5, 1, 0))
        await earlier.settle()
    name = max(n for n in earlier.disk.names() if n.startswith(PREFIX))
    earlier.disk.truncate(name, earlier.disk.size(name) - 1)
    async with Stage(tmp_path, disk=earlier.disk) as stage:
        assert stage.engine.replica.storage.recovery.lost is not None
        stage.receive(3, RequestVote(5, 1, 0))
        await stage.until(lambda: stage.engine.replica.core.may_lead)
        assert not stage.kept(Vote)


@pytest.mark.parametrize("last", ["read", "entries"])
async def test_catching_up_needs_the_lost_entries_and_a_read(tmp_path: Path, last: str) -> None:
    async with Stage(tmp_path) as earlier:
        earlier.append(2, 1, (1, 0), 1, (1, b"a"), (1, b"b"))
        await earlier.settle()
    earlier.disk.truncate(max(n for n in earlier.disk.names() if n.startswith(PREFIX)), 0)
    earlier.disk.boots += 1
    async with Stage(tmp_path, disk=earlier.disk) as stage:
        stage.receive(3, PreVote(2, 9, 1))
        stage.receive(3, RequestVote(2, 9, 1))
        await stage.settle()
        assert not stage.kept(PreVoteGrant) and not stage.kept(Vote)
        stage.append(2, 1, (1, 0), 2, (1, b"a"))
        await stage.settle()
        steps = {
            "read": lambda: stage.receive(2, ReadReply(stage.kept(ReadRequest)[0].round, 2)),
            "entries": lambda: stage.append(2, 1, (2, 1), 2, (1, b"b")),
        }
        final = steps.pop(last)
        steps.popitem()[1]()
        for _ in range(3):
            stage.engine.replica.scheduler.request_pass()
            await stage.settle()
        assert stage.engine.condition.catching_up and not stage.engine.replica.core.may_lead
        assert not stage.engine.replica.catching_up._ending  # The end itself waits for a thread.
        assert stage.engine.confirming_term == 0
        final()
        await stage.until(lambda: not stage.engine.condition.catching_up)
        assert stage.engine.confirming_term == 1
        assert stage.engine.replica.core.may_lead


async def test_the_only_voter_sends_no_entry_before_its_term_is_on_disk(tmp_path: Path) -> None:
    """After a crash it would use the term again, and its learner would take that for a fork."""
    async with Stage(tmp_path, 1) as before:
        await before.until(lambda: before.engine.status.applied_index >= 2)
        learner = AddLearner(2, "n2", "127.0.0.1:2")
        await before.engine.change_members(learner, force=False, timeout_s=10)
    stage = Stage(tmp_path, 1, before.disk)
    await stage.engine.start()
    try:
        stage.disk.hold_syncs()
        stage.connect(2)
        await stage.until(lambda: stage.role() is Role.LEADER)
        stage.engine.propose(b"a")
        await stage.settle()
        assert not any(each.entries for each in stage.take(Append))
        stage.disk.release_syncs()
        await stage.until(lambda: any(each.entries for each in stage.kept(Append)))
    finally:
        await stage.stop()
